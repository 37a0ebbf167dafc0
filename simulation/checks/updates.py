"""The invariant that a service's rolling update stops ready instances only when that is safe."""

from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.service.state import ServiceState, part_of
from mesos_actor.features.jobs.service.version import MAIN
from mesos_actor.protocol.ids import AgentId, FrameworkId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import InverseOffers
from mesos_actor.protocol.messages.scheduler import Acknowledge, Kill, Subscribe, Update
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.checks.base import ClusterInvariant, TaskKey
from mesos_actor.simulation.cluster.cluster import SimCluster


class UpdatesMakeNothingWorse(ClusterInvariant):
    """Invariant: an update stops no ready instance while one that it has already replaced is unready, sidecars
    included, and none below the minimum without a replacement.

    What a scheduler knew when it decided is read from the wire: it sends its acknowledgements and kills in order.
    """

    name = "updates-make-nothing-worse"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: main task -> name of a part -> (whether its latest update says ready, that update's id until acknowledged)
        self._parts: dict[TaskKey, dict[str, tuple[bool, str | None]]] = {}
        self._seen: set[tuple[TaskKey, str]] = set()
        #: Tasks that have been ready, and tasks whose kill was decided earlier or by a drain.
        self._served: set[TaskKey] = set()
        self._judged: set[TaskKey] = set()
        self._drained: set[AgentId] = set()
        for kind in (Update, Acknowledge, InverseOffers, Subscribe, Kill):
            sim.world.listen(kind, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        if isinstance(message, Update) and self.sim.is_master(host):
            status = message.status
            task_id, part = part_of(status.task_id)
            key = (message.framework_id, task_id)
            if not status.update_id or (key, status.update_id) not in self._seen:
                self._seen.add((key, status.update_id))
                is_ready = status.state is TaskState.RUNNING and status.healthy is not False
                parts = self._parts.setdefault(key, {})
                if status.update_id or part not in parts or parts[part][0] != is_ready:
                    parts[part] = (is_ready or (bool(part) and status.state is TaskState.FINISHED), status.update_id)
        elif isinstance(message, Acknowledge):
            task_id, part = part_of(message.task_id)
            key = (message.framework_id, task_id)
            if (known := self._parts.get(key, {}).get(part)) and known[1] == message.update_id:
                self._parts[key][part] = (known[0], None)
                if self._is_up(key):
                    self._served.add(key)
        elif isinstance(message, InverseOffers):
            self._drained.update(offer.agent_id for offer in message.offers)
        elif isinstance(message, Subscribe | Kill) and (state := self._state_of(host, message.framework_id)):
            if isinstance(message, Subscribe):  # these kills are repeated, not decided
                alone = (instance for instance in state.watched() if instance.successor and instance.successor.is_alone)
                self._judged.update((message.framework_id, instance.task_id) for instance in alone)
                self._judged.update((message.framework_id, task_id) for task_id in state.leaving)
            elif (key := (message.framework_id, message.task_id)) not in self._judged:
                self._judged.add(key)
                if self._is_up(key) and message.agent_id not in self._drained:
                    self._judge(state, *key)

    def _is_up(self, key: TaskKey) -> bool:
        """While its init step runs, an instance has no update of its main task yet."""
        parts = self._parts.get(key, {})
        return MAIN in parts and set(parts.values()) == {(True, None)}

    def _is_down(self, key: TaskKey) -> bool:
        return (False, None) in self._parts.get(key, {}).values()

    def _state_of(self, host: str, framework_id: FrameworkId) -> ServiceState | None:
        authors = (scheduler.driver.author for scheduler in self.schedulers() if scheduler.host == host)
        services = (author for author in authors if isinstance(author, Service))
        return next((service.state for service in services if service.framework_id in ("", framework_id)), None)

    def _judge(self, state: ServiceState, framework_id: FrameworkId, task_id: TaskId) -> None:
        own = next((place for place in state.slots() if task_id.startswith(f"{state.spec.name}.{place.index}.")), None)
        if own is None:
            return
        is_swapped = task_id in state.leaving and _generation(own.task_id) > _generation(task_id)
        is_emptied = own.task_id == task_id and own.successor is not None and own.successor.is_alone
        if not (is_swapped or is_emptied):
            return
        others = [place for place in state.slots() if place is not own]
        for other in others:
            key = (framework_id, other.task_id)
            is_replaced = not state.is_behind(other) and other.index not in state.trial.excused
            if is_replaced and state.is_updating and key in self._served and self._is_down(key):
                self.fail_later(f"{task_id} is ready and is stopped, although the updated {other.task_id} is not ready")
        left = sum(self._may_serve(framework_id, other) for other in others)
        if is_emptied and left < state.spec.minimum:
            self.fail_later(
                f"{task_id} is stopped with {left} ready instances left; the minimum is {state.spec.minimum}"
            )

    def _may_serve(self, framework_id: FrameworkId, instance: ServiceInstance) -> bool:
        keys = [
            (framework_id, member.task_id)
            for member in (instance, instance.successor, instance.predecessor)
            if member and member.task_id
        ]
        return any(key not in self._judged and not self._is_down(key) for key in keys)


def _generation(task_id: TaskId) -> int:
    return int(task_id.rpartition(".")[2] or 0)
