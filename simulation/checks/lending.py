"""Invariants of oversubscription: what an agent lends, and when it takes that back."""

from __future__ import annotations

from collections import Counter

from ...actors.agent_parts.workload import TaskRun
from ...actors.master import Master
from ...actors.master_parts.tables.offer_table import Outstanding
from ...protocol.messages.containers import ContainerUsage, Usage
from ...protocol.priorities import REVOCABLE_LABEL
from ...protocol.resources.bundle import MIB, MILLI, total
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant
from .sharing import OffersInvariant


class OnlySpareResourcesAreLent(OffersInvariant):
    """Revocable resources are offered only to frameworks that ask for them, and only as far as the agent reported."""

    name = "only-spare-resources-are-lent"

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        for one in (one for one in new if one.offer.resources.revocable()):
            info, agent = master.cluster.frameworks[one.framework_id].info, master.cluster.agents[one.offer.agent_id]
            if REVOCABLE_LABEL not in info.labels and "REVOCABLE_RESOURCES" not in (info.capabilities or ()):
                self.fail(f"{one.framework_id} is offered {one.offer.resources}, and takes nothing revocable")
            offered = [other.offer.resources for other in master.offers.all() if other.offer.agent_id == agent.agent_id]
            lent = total((*offered, master.cluster.in_use(agent))).revocable()
            if any(
                lent.scalar(name) > agent.revocable.scalar(name) for name in one.offer.resources.revocable().names()
            ):
                self.fail(f"agent {agent.agent_id} can lend {agent.revocable}; used and offered are {lent}")


class LentResourcesReturn(ClusterInvariant):
    """While revocable tasks run that are not being killed, the memory and CPU time of an agent's containers do not stay
    above its budget for three measurements."""

    name = "lent-resources-return"
    looks_at = (ContainerUsage,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent -> (its process, the measurements above the budget in a row, the last one)
        self._above: dict[str, tuple[int, int, dict[str, Usage]]] = {}

    def look(self, event: Event) -> None:
        machine, message = self.agent_on(event.host), event.message
        if machine is None or not (machine.up and machine.settings.oversubscription_permille):
            return
        assert isinstance(message, ContainerUsage)
        process, count, before = self._above.get(machine.name, (0, 0, {}))
        used, borrowed = Counter[str](), Counter[str]()
        for usage in message.usages:
            owner, last = (
                machine.actor.workload.containers.get(usage.container_id),
                before.get(usage.container_id, usage),
            )
            millicpus = (usage.cpu_time_ms - last.cpu_time_ms) * 10**6 // max(1, usage.timestamp_us - last.timestamp_us)
            load = Counter(cpus=millicpus, mem=usage.rss_bytes * MILLI // MIB)
            if not (isinstance(owner, TaskRun) and owner.task.resources.revocable()):
                used += load
            elif owner.kill_grace_ms is None:
                borrowed += load & Counter(owner.task.resources.scalars())
        budget = {
            name: machine.settings.resources.scalar(name) * machine.settings.oversubscription_permille
            for name in borrowed
        }
        is_above = any((used[name] + borrowed[name]) * 1_000 > budget[name] for name in borrowed)
        count = count + 1 if is_above and process == machine.host.incarnation else 0
        self._above[machine.name] = (machine.host.incarnation, count, {one.container_id: one for one in message.usages})
        if count >= 3:
            self.fail(f"{machine.name} uses {dict(used)}, and still lends {dict(borrowed)}")


LENDING: tuple[type[ClusterInvariant], ...] = (
    OnlySpareResourcesAreLent,
    LentResourcesReturn,
)
