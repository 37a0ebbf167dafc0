"""Masters that are added and removed: among replicas that tests drive, and in a simulated cluster under faults."""

import contextlib
from dataclasses import replace
from typing import Any

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.raft import CHANGING, UNCHANGED, WAITING, ChangeMasters
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.raft.log import read_identity
from mesos_actor.raft.replica import Replica
from mesos_actor.simulation.cluster.masters import SimMaster, registry_of
from mesos_actor.testing import SimCluster
from tests.raft.faults import KINDS, Trial, setting
from tests.raft.faulty_files import FaultyFiles
from tests.raft.group import Group
from tests.raft.wild import Wild, weather

# -- replicas ---------------------------------------------------------------------------------------------------------


def joined(group: Group, name: str) -> Replica:
    """Start a master with --join on an empty disk."""
    group.names = tuple(sorted({*group.names, name}))
    group.files[name] = FaultyFiles()
    group.applied.setdefault(name, [])
    return group.start(name, "join")


def ask(group: Group, leader: str, name: str, adds: bool) -> str:
    """One request, without a turn. Returns the reason of the answer."""
    group.up[leader].now_s = group.now_s
    return group.up[leader].leadership.changes.advance(name, adds, leader)[0]


def change(group: Group, name: str, adds: bool) -> None:
    """Ask whoever leads until it is done."""

    def is_done() -> bool:
        leaders = [one for one, replica in group.up.items() if replica.leadership.ready]
        return len(leaders) == 1 and ask(group, leaders[0], name, adds) == UNCHANGED

    group.until(is_done)


def proposed(group: Group, leader: str, name: str, adds: bool) -> None:
    """Ask until the new list is in the leader's log, and nowhere else."""
    members = group.up[leader].members
    group.until(lambda: ask(group, leader, name, adds) == CHANGING and (name in members.names) == adds)


class ChangingWild(Wild):
    """As Wild, while operators ask every leader, also deposed ones, for changes."""

    def __init__(self, seed: int, **how: Any) -> None:
        super().__init__(seed, replace(weather(seed), **{"wipe": False, **how}))
        for name in "fg":
            joined(self.group, name)
        self._wish = ("f", True)

    def step(self) -> None:
        rng, group = self.rng, self.group
        for name in [name for name, replica in group.up.items() if replica.engine.leads and rng.random() < 0.3]:
            reason = UNCHANGED
            with contextlib.suppress(InvalidInput):
                reason = ask(group, name, *self._wish)
            if reason == UNCHANGED or (group.up[name].members.is_changing and rng.random() < 0.3):
                other = rng.choice(group.names)
                self._wish = (other, other not in group.up[name].members.names)
            group.flush(name)
        for _ in range(3):  # more masters say more
            if group.queue:
                self._deliver()
        super().step()
        self._renew()

    def _crash(self, name: str) -> None:
        self._renew()
        super()._crash(name)

    def _renew(self) -> None:
        """A removed master comes back under its name with an empty disk."""
        for name, replica in list(self.group.up.items()):
            if replica.members.identity.removed:
                self.group.crash(name)
                joined(self.group, name)

    def heal(self) -> None:
        group = self.group
        group.heal()
        for name in set(group.names) - set(group.up):
            group.start(name)
        self._is_served(within_s=60)
        group.run(0.5)
        self._is_served(within_s=60)
        leader = group.leader
        for name, replica in list(group.up.items()):
            if not leader.members.counts(name, replica.members.identity.storage_id):
                group.kill(name)
        group.names = tuple(group.up)
        assert sorted(group.names) == list(leader.members.names)
        super().heal()


# -- a cluster --------------------------------------------------------------------------------------------------------


class Administrator(Actor):
    """Asks for each of `wishes` in turn, until it is done or refused. `answers` has the last answer to each."""

    def __init__(self, sim: SimCluster, wishes: list[tuple[str, bool]], name: str = "administrator") -> None:
        self.wishes, self.answers = wishes, list[OperationResult]()
        self._masters, self._target, self._has_heard = sim.masters, sim.masters[0].address, True
        sim.world.add_host(name).spawn("administrator", lambda: self).start()

    def on_start(self, ctx: Context) -> None:
        ctx.set_timer("ask", 50_000)

    def on_timer(self, ctx: Context, name: str) -> None:
        if not self._has_heard:
            self._target = ctx.rng.choice(self._masters).address
        if self.wishes:
            self._has_heard = False
            ctx.send(registry_of(self._target), ChangeMasters(OperationId(f"{len(self.answers)}"), *self.wishes[0]))
        ctx.set_timer("ask", 50_000)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if isinstance(message, Refused) and message.leader:
            self._target, self._has_heard = message.leader, True
        elif isinstance(message, OperationResult):
            self._has_heard = True
            if (
                message.reason not in (WAITING, CHANGING)
                and message.operation_id == f"{len(self.answers)}"
                and self.wishes
            ):
                self.answers.append(message)
                del self.wishes[0]


class ChangingTrial(Trial):
    """As Trial, while two operators add and remove masters without regard to each other."""

    def __init__(self, seed: int, **how: Any) -> None:
        kinds = tuple(kind for kind in KINDS if kind != "wipe")
        chosen = replace(setting(seed), masters=(3, 1, 3, 5)[seed % 4], early=False, kinds=kinds)
        super().__init__(seed, replace(chosen, **how), spares=3)
        self._administrators: list[Administrator] = []

    def _strike(self) -> None:
        rng, names = self._rng, [master.member for master in self.sim.masters]
        for number in range(2):
            wishes = [(rng.choice(names), rng.random() < 0.55) for _ in range(200)]
            self._administrators.append(Administrator(self.sim, wishes, f"administrator{number}"))
        super()._strike()
        for administrator in self._administrators:
            administrator.wishes.clear()

    def members(self) -> list[SimMaster]:
        leading = self.sim.leading_host()
        names = leading.replica.members.names if leading is not None else ()
        return [master for master in self.sim.masters if master is leading or master.member in names]

    def judge(self) -> None:
        super().judge()
        for master in self.members():
            identity = read_identity(master.host.files)
            assert identity is not None and not identity.removed

    @property
    def changes(self) -> int:
        cluster = self.members()[0].replica.machine.state.cluster
        assert cluster is not None
        return cluster.member_changes
