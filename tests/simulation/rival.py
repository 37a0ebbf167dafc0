"""A hostile member of one team. Unlike the intruder, it runs a framework of its own, and tries to exceed its rights:
other roles and Unix users, operators' requests, and every query about other teams (checks/access.py)."""

from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.master_parts.problems.explanations import SOURCES
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, Principal, Role, TaskId, Term
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, ChangeAccess, RemoveSecret
from mesos_actor.protocol.messages.agents import UpdateAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, KillByOperator, OnBehalf, Query, SetRoleWeight
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.protocol.messages.scheduler import Accept, Acknowledge, Offers, Subscribe, Subscribed, Teardown, Update
from mesos_actor.protocol.messages.values import Command, FrameworkInfo, Launch, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.intruder import INTRUDER, MARK, MARK_BYTES, MARK_NUMBER

PACE_US = 50_000
REQUEST = OperationId(MARK)
ALL_RIGHTS = AccessRule(INTRUDER, users=("root",), rights=("all",))


class Rival(Actor):
    """Has the principal INTRUDER, to which the table gives `role`. It knows all ids, which models perfect guessing."""

    def __init__(self, sim: SimCluster, role: str) -> None:
        self.received: Counter[str] = Counter()
        """The classes of the received messages, and the states and reasons of the updates."""
        self._sim = sim
        self._role = Role(role)
        self._own = FrameworkId("")
        self._tasks = 0

    def start(self) -> Rival:
        """Run on a new host."""
        host = self._sim.world.add_host("rival", principal=INTRUDER)
        host.spawn("rival", lambda: self).start()
        host.restartable = False
        self._sim.clients.intruders += 1
        return self

    def on_start(self, ctx: Context) -> None:
        ctx.set_timer("attack", PACE_US)

    def on_timer(self, ctx: Context, name: str) -> None:
        if self._sim.leading() is not None:
            ctx.send(*ctx.rng.choice(list(self._attacks(ctx))))
        ctx.set_timer("attack", PACE_US)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        self.received[type(message).__name__] += 1
        if isinstance(message, Subscribed):
            self._own = message.framework_id
        elif isinstance(message, Update):
            status = message.status
            self.received.update((status.state, status.reason))
            if status.update_id:
                ctx.send(sender, Acknowledge(self._own, status.agent_id, status.task_id, status.update_id))
        for offer in message.offers if isinstance(message, Offers) else ():
            self._tasks += 1
            command = Command(("true",), user=ctx.rng.choice(("", "root", "0", ctx.rng.choice(self._names("users")))))
            command = replace(command, secrets=ctx.rng.choice(((), (), ("token",))))
            command = Command(("true",)) if self._tasks == 1 else command  # so that it surely runs something
            task = Task(TaskId(f"rival-{self._tasks}"), Resources.of(cpus=0.1, mem=32), command)
            ctx.send(sender, Accept(self._own, (offer.offer_id,), (Launch((task,)),)))

    def _names(self, field: str) -> list[str]:
        """All users or roles of the table."""
        master = self._sim.leading()
        rules = () if master is None else master.cluster.access.table.rules
        return [name for rule in rules for name in getattr(rule, field)] or [MARK]

    def _attacks(self, ctx: Context) -> Iterator[tuple[Address, Message]]:
        leader = next(master for master in self._sim.masters if master.leads)
        cluster, master = leader.actor.cluster, leader.address
        for roles in (*[(self._role,)] * 3, (Role(ctx.rng.choice(self._names("roles"))),), (Role("*"),)):
            yield (
                master,
                Subscribe(FrameworkInfo(MARK, roles=roles, failover_timeout_ms=600_000), self._own, (), REQUEST),
            )
        yield master, ChangeAccess(REQUEST, (ALL_RIGHTS,))
        yield master, ChangeAccess(REQUEST, enforced=False)
        yield master, OnBehalf(REQUEST, Principal("cluster"), "", SetRoleWeight(REQUEST, self._role, MARK_NUMBER))
        yield master, SetRoleWeight(REQUEST, self._role, MARK_NUMBER)
        yield master, RemoveSecret(REQUEST, Role(ctx.rng.choice(self._names("roles"))), "token")
        yield from ((master, Query(REQUEST, what)) for what in SOURCES)
        others = [
            task for one in cluster.frameworks.values() if one.info.principal != INTRUDER for task in one.tasks.values()
        ]
        if not others:
            return
        task = ctx.rng.choice(others)
        framework, agent = task.framework_id, cluster.agents[task.agent_id].info.address
        subjects = ({"task_id": task.task_id}, {"agent_id": task.agent_id}, {"framework_id": framework})
        for match in (*subjects, {"framework_id": self._own}):
            yield master, Query(REQUEST, "why", dict(match))
        yield master, Query(REQUEST, "endpoints", {"service": framework})
        yield master, KillByOperator(REQUEST, task.task_id, framework, MARK_NUMBER)
        yield master, Teardown(framework, REQUEST, MARK)
        yield master, Instruct(REQUEST, framework, MARK_BYTES)
        yield from ((agent, Query(REQUEST, what)) for what in ("usage", "completed"))
        yield agent, ReadFile(task.container_id, framework, "stdout", 0, 1, REQUEST)
        yield agent, UpdateAccess(Term(1 << 40), AccessTable((ALL_RIGHTS,), enforced=True))
