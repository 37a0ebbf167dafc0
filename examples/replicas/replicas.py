"""Keeps two replicas of a command on different hosts: python3 replicas.py ROLE STATE_DIR COMMAND...

Each replica has reserved cpus and memory, and a volume, so it restarts in place even on a full cluster. When a host is
to be vacated, a replica starts elsewhere, and only then is the old one stopped. No volume is ever destroyed here: only
the application knows when a new replica has caught up. `mesos-actor volume list` shows the unused ones.
"""

import json
import sys
from collections.abc import Sequence

import mesos_actor
from mesos_actor import (
    Framework,
    InverseOffer,
    Launch,
    Offer,
    ResourceOperation,
    Resources,
    Status,
    TaskState,
    command_task,
    create_volume,
    is_lost,
    is_terminal,
    reserve,
    unreserve,
)

EACH = Resources.of(cpus=1, mem=64)
DISK = Resources.of(disk=100)
PATIENCE_S = 120
"""A replica that is down for so long is replaced on another host."""


class Replicas(Framework):
    """Needs a role of its own, such as `ads/store`, because it takes all of the role's reservations for its own."""

    failover_timeout_s = 7 * 86_400
    handles_drains = True

    def __init__(self, role: str, command: Sequence[str], size: int = 2) -> None:
        self.roles = (role,)
        self.command = command
        self.size = size
        self.homes: dict[str, str] = {}
        """The agent of each replica -> its live task, or an empty text."""
        self.leaving: set[str] = set()
        self.seen_up_s: dict[str, float] = {}

    def on_start(self) -> None:
        self.homes = json.loads(self.kept.get("homes", b"{}"))
        self.set_timer("look", 5)

    def save(self) -> None:
        self.persist("homes", json.dumps(self.homes).encode())

    def on_registered(self, framework_id: str) -> None:
        self.seen_up_s.clear()  # our own absence says nothing about the replicas
        self.reconcile({task_id: agent for agent, task_id in self.homes.items() if task_id})

    def on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        self.leaving = {offer.agent_id for offer in offers}
        for offer in offers:
            self.answer_inverse_offer(offer, accept=True)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.accept(offer, operations=self.plan(offer))

    def plan(self, offer: Offer) -> list[Launch | ResourceOperation]:
        volume = offer.resources.volumes("replica")
        reserved = offer.resources.reserved(offer.role).take(EACH)
        is_home = offer.agent_id in self.homes
        is_short = len(self.homes.keys() - self.leaving) < self.size
        if not is_home and (not is_short or offer.unavailability):
            return [unreserve(reserved)] if reserved else []
        if self.homes.get(offer.agent_id):
            return []

        # Any operation can be lost, so the offer says which ones are still needed.
        steps = []
        free = offer.resources.unreserved()
        if not reserved and free.contains(EACH):
            steps.append(reserve(EACH, offer.role))
            reserved = steps[-1].result
        disk = offer.resources.reserved(offer.role).take(DISK)
        if not volume and not disk and free.contains(DISK):
            steps.append(reserve(DISK, offer.role))
            disk = steps[-1].result
        if not volume and disk:
            steps.append(create_volume(disk, "replica", path="data"))
            volume = steps[-1].result
        if not reserved or not volume:
            return []

        task = command_task(f"replica.{self.rng.getrandbits(48):x}", self.command, reserved + volume)
        self.homes[offer.agent_id] = task.task_id
        self.save()
        return [*steps, Launch((task,))]

    def on_update(self, status: Status) -> None:
        agent = next((agent for agent, task_id in self.homes.items() if task_id == status.task_id), None)
        if agent is None and status.state is TaskState.RUNNING:  # it was replaced while its host was away
            self.kill(status.task_id, status.agent_id)
        elif agent is not None and (is_terminal(status.state) or is_lost(status.state)):
            self.homes[agent] = ""
            self.save()

    def up(self) -> set[str]:
        """Return the agents whose replicas run."""
        running = {task_id for task_id, task in self.tasks.items() if task.state is TaskState.RUNNING}
        return {agent for agent, task_id in self.homes.items() if task_id in running}

    def on_timer(self, name: str) -> None:
        self.set_timer("look", 5)
        if not self.connected:
            return
        for agent, task_id in list(self.homes.items()):
            if agent in self.up() or agent not in self.seen_up_s:
                self.seen_up_s[agent] = self.now_s
            is_replaced = len(self.up() - self.leaving - {agent}) >= self.size
            if is_replaced or self.now_s - self.seen_up_s[agent] > PATIENCE_S:
                del self.homes[agent], self.seen_up_s[agent]
                self.save()
                if task_id:
                    self.kill(task_id, agent)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    mesos_actor.run(Replicas(sys.argv[1], sys.argv[3:]), state_dir=sys.argv[2])
