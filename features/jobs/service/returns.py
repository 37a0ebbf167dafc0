"""Takes a service's instances back when their unreachable host returns. Pure.

When a host becomes unreachable, its instances leave their slots, and the slots ask for capacity elsewhere. But each
slot keeps its last task as `away` until another has started. If the host returns before that, the task is the slot's
own again.
"""

from collections.abc import Iterator, Mapping

from mesos_actor.actors.constraints import Site, is_too_near
from mesos_actor.features.jobs.lost_hosts import without_host
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.service.instances import ServiceInstance, Successor, away_tasks, holder_of, move_task
from mesos_actor.features.jobs.service.state import part_of
from mesos_actor.features.jobs.service.version import MAIN
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState, must_be_killed


class ReturningService(MovableService):
    """The layer of a service's state that tracks the instances on unreachable hosts, and takes them back."""

    def away(self) -> Iterator[ServiceInstance | Successor]:
        """Yield the tasks whose hosts are unreachable, and which nothing has replaced."""
        for instance in self.instances.values():
            yield from _away_from(instance)

    def on_ephemeral_hosts(self) -> list[TaskId]:
        """The tasks that run on ephemeral hosts, or may still run there."""
        present = (holder_of(instance, task_id) for task_id, instance in self.by_task.items())
        holders = (*present, *self.moving.values(), *self.away())
        return [holder.task_id for holder in holders if holder.is_host_ephemeral]

    def doubt_all(self) -> dict[TaskId, AgentId]:
        """Also doubt that the instances are still away. Their slots launch nothing until the leader has said so."""
        away = {holder.task_id: holder.agent_id for holder in self.away()}
        tasks = super().doubt_all() | away
        self.unconfirmed.update(away)
        return tasks

    def empty_slots(self, now_us: int) -> list[ServiceInstance]:
        return [instance for instance in super().empty_slots(now_us) if self._may_fill(instance)]

    def _may_fill(self, instance: ServiceInstance) -> bool:
        if instance.away is None:
            return True
        return not self.spec.every_host and all(away.task_id not in self.unconfirmed for away in away_tasks(instance))

    def slot_awaiting(self, task_id: TaskId) -> ServiceInstance | None:
        """Return the slot from which this task, or the main task of this sidecar, is away."""
        main_id, _ = part_of(task_id)
        index = main_id.removeprefix(f"{self.spec.name}.").partition(".")[0]
        instance = self.instances.get(int(index)) if index.isdecimal() else None
        if instance is not None and any(holder.task_id == main_id for holder in _away_from(instance)):
            return instance
        return None

    def apply_status(self, status: Status, now_us: int) -> bool:
        """Also give up the task that is away from a slot whose new task has started."""
        instance = self.by_task.get(status.task_id)
        has_started = status.state is TaskState.RUNNING
        if has_started and instance is not None and instance.task_id == status.task_id and instance.away is not None:
            instance.away = None
            self._persist(instance)
        return super().apply_status(status, now_us)

    def is_far_enough(self, instance: ServiceInstance, agent_id: AgentId, homes: Mapping[int, AgentId]) -> bool:
        """Whether a task of this slot on the agent would keep its distances to the other slots, which count at their
        tasks or else at their volumes' `homes`."""
        version = self.version_for(instance)
        peers: list[Site] = []
        for other in self.slots() if version.has_relations else ():
            agents = set()
            if other is not instance and self.version_for(other).constraints == version.constraints:
                agents.add(other.agent_id or homes.get(other.index))
            if other is not instance and other.successor and self.wanted.constraints == version.constraints:
                agents.add(other.successor.agent_id)
            peers += (self.sites[agent] for agent in agents if agent)
        return not any(is_too_near(constraint, self.sites[agent_id], peers) for constraint in version.constraints)

    def apply_return(self, instance: ServiceInstance, status: Status, is_welcome: bool) -> None:
        """Process the news of a task that is away from this slot, before `apply_status`.

        A task that still runs gets its place back, if the service wants that place and the task `is_welcome` on its
        host. Otherwise the slot forgets the task, which is then killed like any other without a slot.
        """
        task_id, part = part_of(status.task_id)
        is_alive = must_be_killed(status.state)
        if status.state is TaskState.UNREACHABLE or (part != MAIN and not is_alive):
            return

        is_wanted = is_alive and is_welcome and not self.removing
        if away := next((away for away in away_tasks(instance) if away.task_id == task_id), None):
            if instance.task_id and (status.state is not TaskState.RUNNING or status.healthy is False):
                is_wanted = False  # the replacement that is on its way promises more
            self._return_instance(instance, away, is_wanted)
        elif instance.successor is not None and instance.successor.away is not None:
            self._return_successor(instance, instance.successor, instance.successor.away, is_wanted)
        self._persist(instance)

    def _return_instance(self, instance: ServiceInstance, away: ServiceInstance, is_wanted: bool) -> None:
        other = next((other for other in away_tasks(instance) if other is not away), None)
        instance.away = other
        if other is not None:
            other.away = None

        is_emptied = instance.successor is not None and instance.successor.is_alone
        if not is_wanted or is_emptied or not (instance.index in self.members or self.spec.every_host):
            return

        if instance.task_id:
            self._remove_and_kill(instance, instance.task_id, instance.agent_id)
            instance.ending = False
        self.lost.pop(away.task_id, None)
        move_task(away, instance)
        instance.failures = away.failures
        instance.lost_hosts = without_host(instance.lost_hosts, instance.agent_id)
        instance.given_up = ""
        self.by_task[instance.task_id] = instance
        if self.spec.every_host:
            self._cover_returned_host(instance)

    def _cover_returned_host(self, instance: ServiceInstance) -> None:
        """Give a returned host its slot back. The service scaled down when the host left the list of agents."""
        self.hosts.add(instance.agent_id)
        if instance.index not in self.members:
            self.members.add(instance.index)
            self.set_instances(len(self.members))

    def _return_successor(
        self, instance: ServiceInstance, waiting: Successor, away: Successor, is_wanted: bool
    ) -> None:
        waiting.away = None
        if not is_wanted:
            return

        instance.successor = away
        self.by_task[away.task_id] = instance
        self.trial.failures = max(0, self.trial.failures - 1)  # the loss was not the new version's fault
        self._persist_trial()


def _away_from(instance: ServiceInstance) -> Iterator[ServiceInstance | Successor]:
    yield from away_tasks(instance)
    if instance.successor is not None and instance.successor.away is not None:
        yield instance.successor.away
