"""Invariants of pools, judged by the instances that the simulated provider really has."""

from mesos_actor.protocol.messages.hosts import CallProvider
from mesos_actor.protocol.messages.registry import Committed, PoolRecord
from mesos_actor.simulation.checks.base import ClusterInvariant
from mesos_actor.simulation.cluster.cloud import THROTTLED
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event

FEW_REFUSALS = 5
"""The number of throttled launches after which a pool must not have given up yet."""


class PoolsAreSafe(ClusterInvariant):
    """Invariant: no launch takes a pool above its `max`. A host is in the registry from before its cloud instance
    exists until that instance has ended. No instance of another cluster is terminated. A few launches that the
    provider turns away for now are no failure.
    """

    name = "pools-are-safe"
    looks_at = (Committed,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._recorded: dict[str, set[str]] = {}
        self._index = 0
        sim.cloud.listeners.append(self._judge_call)

    def look(self, event: Event) -> None:
        committed = event.message
        if not isinstance(committed, Committed) or committed.index < self._index:
            return

        self._index = committed.index
        for record in committed.records:
            if isinstance(record, PoolRecord):
                names = {host.name for host in record.state.hosts}
                forgotten = (self._recorded.get(record.name, set()) - names) & self.sim.cloud.running.keys()
                self._recorded[record.name] = names
                if forgotten:
                    self.fail(f"{min(forgotten)} is forgotten while its instance runs")
                if record.state.error == THROTTLED and self.sim.cloud.throttled_launches <= FEW_REFUSALS:
                    self.fail(f"pool {record.name} takes a throttled launch for a failed one")

    def _judge_call(self, call: CallProvider) -> None:
        running = self.sim.cloud.running
        if call.action == "terminate":
            if call.host in running and running[call.host].cluster_id != call.cluster_id:
                self.fail_later(f"{call.host} of another cluster is terminated")
            return

        own = [instance for instance in running.values() if instance.cluster_id == call.cluster_id]
        if sum(instance.pool.name == call.pool.name for instance in own) >= call.pool.max_hosts:
            self.fail_later(f"{call.host} is one more than the pool's max of {call.pool.max_hosts}")
        elif call.host not in self._recorded.get(call.pool.name, ()) or call.host in running:
            self.fail_later(f"{call.host} is launched without a record of its own")
