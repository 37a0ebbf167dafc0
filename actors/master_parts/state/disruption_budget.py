"""Disruption budgets, which say which instances of a service the cluster may stop without breaking the service's
minimum. (Kubernetes: PodDisruptionBudget)
"""

from collections.abc import Container

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.protocol.ids import AgentId, TaskId, is_sidecar
from mesos_actor.protocol.labels import MINIMUM_LABEL, number_in
from mesos_actor.protocol.task_state import TaskState


def is_ready(cluster: ClusterState, task: TaskEntry) -> bool:
    """Whether clients may use the task. A task of a disconnected agent counts: tasks outlive an agent's restart."""
    if task.state is not TaskState.RUNNING or task.healthy is False or task.summary.sidecar:
        return False
    return (task.framework_id, task.task_id) not in cluster.agents[task.agent_id].kills


def instance_index_of(task_id: TaskId) -> str:
    """Return the number in a service's task id `NAME.INSTANCE.GENERATION`; empty for a sidecar."""
    return "" if is_sidecar(task_id) else task_id.rpartition(".")[0].rpartition(".")[2]


def minimum_of(cluster: ClusterState, framework: FrameworkEntry) -> int:
    """Return the value of MINIMUM_LABEL. It is 0 for all but submitted services, since anybody can set a label."""
    if framework.framework_id not in cluster.services:
        return 0
    return number_in(framework.info.labels, MINIMUM_LABEL) or 0


class DisruptionBudget:
    """The disruption budget of one service. It counts the instances that can be relied on now: those with a ready task
    on a connected host, which nobody is about to stop. The tasks on `silent` hosts are left out too.
    """

    def __init__(
        self, cluster: ClusterState, service: FrameworkEntry, now_us: int, silent: Container[AgentId] = ()
    ) -> None:
        unreliable: set[str] = {task_id for task_id, until_us in service.stop_permits.items() if until_us > now_us}
        unreliable.update(task.task_id.partition(":")[0] for task in service.tasks.values() if task.healthy is False)

        #: The number of an instance -> its tasks. An instance that is being replaced has two.
        self._ready: dict[str, set[TaskId]] = {}
        for task in service.tasks.values():
            instance = instance_index_of(task.task_id)
            is_heard = cluster.agents[task.agent_id].connected and task.agent_id not in silent
            if instance.isdecimal() and is_heard and is_ready(cluster, task) and task.task_id not in unreliable:
                self._ready.setdefault(instance, set()).add(task.task_id)
        self._reliable = {task_id for tasks in self._ready.values() for task_id in tasks}

    @property
    def ready(self) -> int:
        """How many instances can be relied on."""
        return len(self._ready)

    def ready_without(self, task_id: TaskId) -> int:
        """Return how many instances would be ready if this task stopped."""
        return len(self._ready) - (self._ready.get(instance_index_of(task_id)) == {task_id})

    def allows(self, task_id: TaskId, minimum: int) -> bool:
        """Whether the task may stop: another task serves as its instance, or `minimum` instances stay ready."""
        is_replaced = bool(self._ready.get(instance_index_of(task_id), set()) - {task_id})
        return is_replaced or self.ready_without(task_id) >= minimum

    def remove(self, task_id: TaskId) -> None:
        """Count the task as stopped in later answers."""
        instance = instance_index_of(task_id)
        others = self._ready.pop(instance, set()) - {task_id}
        if others:
            self._ready[instance] = others

    def restore(self, task_id: TaskId) -> None:
        """Undo `remove`."""
        if task_id in self._reliable:
            self._ready.setdefault(instance_index_of(task_id), set()).add(task_id)
