"""Moves a service's instances off draining agents without falling below its minimum. Pure.

A task on a draining agent leaves its slot and keeps running as the slot's predecessor. The slot is refilled like any
empty one, with the same version, so a drain is independent of updates. The predecessor is killed once the new task is
healthy. (Kubernetes: PodDisruptionBudget; Nomad: migrate)

With `stop-first`, an instance is stopped only when an offer has shown that it has somewhere to go, or at the deadline.
With `every_host`, nothing moves: an agent counts as draining once its other tasks have ended, and its instance then
stops.
"""

from collections.abc import Mapping

from mesos_actor.features.jobs.ends import is_over
from mesos_actor.features.jobs.service.instances import OwnCapacity, ServiceInstance, add_away_task, is_ready, move_task
from mesos_actor.features.jobs.service.state import Missing, ServiceState, part_of
from mesos_actor.features.jobs.service.version import MAIN
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.scheduler import VoluntaryStop
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState

PLACEMENT_US = 5_000_000
"""How long an instance above the minimum waits for its replacement to be placed before it is stopped without one."""


class MovableService(ServiceState):
    """The layer of a service's state that moves instances off draining agents."""

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept)
        #: The `stop-first` task for which an offer had free capacity.
        self.task_with_capacity = TaskId("")
        #: a predecessor's task -> the predecessor
        self.moving = {
            instance.predecessor.task_id: instance.predecessor
            for instance in self.instances.values()
            if instance.predecessor
        }

    @property
    def finished(self) -> bool:
        return super().finished and not self.moving

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        return [
            *super().launched(),
            *((predecessor.task_id, predecessor.agent_id) for predecessor in self.moving.values()),
        ]

    def stranded(self) -> list[ServiceInstance]:
        """The tasks on draining agents for which no replacement has been placed."""
        if not self.draining or self.spec.every_host:
            return []

        holders = [
            instance if instance.task_id else instance.predecessor for instance in self.slots() if not instance.ending
        ]
        return [holder for holder in holders if holder is not None and holder.agent_id in self.draining]

    def count_excused(self) -> int:
        """How many instances are down because of a drain, as far as the minimum allows and one instance remains."""
        empty = (instance for instance in self.watched() if not instance.task_id and instance.predecessor is None)
        drained = sum(instance.room is not None and instance.room.was_drained for instance in empty)
        drained += sum(instance.ending and instance.agent_id in self.draining for instance in self.watched())
        return max(0, min(drained, self.spec.instances - max(1, self.spec.drain_minimum)))

    def seeking_capacity(self) -> list[Missing]:
        """The next `stop-first` instance to move. It is only tried on offers, not launched."""
        if self.replaces_first() or self.spec.uses_volumes:
            return []

        seekers = [
            instance
            for instance in self.stranded()
            if instance.task_id in self.by_task and not self.draining[instance.agent_id]
        ]
        if not seekers or any(instance.task_id == self.task_with_capacity for instance in seekers):
            return []
        return [Missing(self.version_for(seekers[0]), seekers[:1], self._launch)]

    def note_capacity(self, instance: ServiceInstance, agent_id: AgentId) -> None:
        """Record that an offer has shown capacity for a `stop-first` instance. That capacity is kept while the instance
        stops.
        """
        self.task_with_capacity = instance.task_id
        instance.room = OwnCapacity(agent_id)
        self._persist(instance)

    def _step(self, now_us: int) -> None:
        super()._step(now_us)
        if self.draining and self.spec.every_host and not self.moving:
            self._leave_drained_hosts()
        elif self.draining or self.moving:
            for predecessor in list(self.moving.values()):
                self._settle_predecessor(predecessor, now_us)
            for instance in self.slots():
                if instance.successor is not None and instance.successor.agent_id in self.draining and instance.task_id:
                    self._drop_successor(instance)  # a canary would never leave
                if instance.agent_id in self.draining and not instance.ending:
                    self._vacate(instance, now_us)
            self._stop_above_minimum(now_us)

    def _leave_drained_hosts(self) -> None:
        """Give up the slots on these hosts, and stop their instances. A slot may remain for a host that lacks its
        instance."""
        if not self.hosts.isdisjoint(self.draining):
            self.cover({agent_id: agent_id not in self.closed_hosts for agent_id in self.hosts})

        for instance in self.instances.values():
            if instance.agent_id in self.draining:
                self._kill_task(instance)

    def _settle_predecessor(self, predecessor: ServiceInstance, now_us: int) -> None:
        """Kill a predecessor that is no longer needed, or return it to its slot if the drain was cancelled."""
        instance = self.instances[predecessor.index]
        is_useless = predecessor.index not in self.members or not predecessor.running_since_us
        if is_useless or (self._works(instance, now_us) and self._may_evict(predecessor)):
            self._kill_predecessor(predecessor)
        elif predecessor.agent_id not in self.draining and not instance.task_id:
            self._forget_predecessor(predecessor)
            move_task(predecessor, instance)
            instance.away = None
            self.by_task[instance.task_id] = instance
            self._persist(instance)

    def _vacate(self, instance: ServiceInstance, now_us: int) -> None:
        if not is_ready(instance):
            if self.replaces_first() or (self._must_go(instance) and self._may_evict(instance)):
                self._kill_task(instance)
        elif instance.predecessor is None and self.replaces_first():
            predecessor = ServiceInstance(instance.index, not_before_us=now_us + PLACEMENT_US)
            instance.predecessor = predecessor
            instance.room = OwnCapacity(was_drained=True)
            instance.failures = self.failures(instance, now_us)
            move_task(instance, predecessor)
            del self.by_task[predecessor.task_id]
            self.moving[predecessor.task_id] = predecessor
            self._persist(instance)

    def _stop_above_minimum(self, now_us: int) -> None:
        """Stop instances that have no replacement, as far as the minimum allows."""
        slots = self.slots()
        healthy = sum(self._works(instance.predecessor or instance, now_us) for instance in slots)
        for instance in slots:
            leaver = instance.predecessor or instance
            if leaver is instance:  # stop-first: two tasks of an instance never overlap
                is_due = self._must_go(instance) and is_ready(instance)
            else:
                is_overdue = self.draining.get(leaver.agent_id, False)
                is_due = is_overdue and not instance.task_id and now_us >= leaver.not_before_us
            if not is_due or not self._has_spare(leaver.task_id, healthy, self.spec.drain_minimum):
                continue

            healthy -= 1
            if not self._may_evict(leaver):
                continue
            if leaver is instance:
                self._kill_task(instance)
            else:
                self._kill_predecessor(leaver)

    def _may_evict(self, instance: ServiceInstance) -> bool:
        return self._is_down(instance) or self.may_stop(VoluntaryStop(instance.task_id, self.spec.drain_minimum))

    def _must_go(self, instance: ServiceInstance) -> bool:
        return instance.agent_id in self.draining and (
            self.draining[instance.agent_id] or instance.task_id == self.task_with_capacity
        )

    def _kill_predecessor(self, predecessor: ServiceInstance) -> None:
        self._forget_predecessor(predecessor)
        self._remove_and_kill(self.instances[predecessor.index], predecessor.task_id, predecessor.agent_id)

    def _forget_predecessor(self, predecessor: ServiceInstance) -> None:
        del self.moving[predecessor.task_id]
        self.instances[predecessor.index].predecessor = None
        self._persist(self.instances[predecessor.index])

    def next_wake_us(self, now_us: int) -> int:
        times = [super().next_wake_us(now_us)]
        if self.draining or self.moving:
            times += (predecessor.not_before_us for predecessor in self.moving.values())
            times += (
                instance.running_since_us + self.healthy_us for instance in (*self.slots(), *self.moving.values())
            )
        return min((time for time in times if time > now_us), default=0)

    def apply_status(self, status: Status, now_us: int) -> bool:
        task_id, part = part_of(status.task_id)
        predecessor = self.moving.get(task_id)
        if predecessor is None:
            return super().apply_status(status, now_us)

        self.unconfirmed.discard(status.task_id)
        if part == MAIN and is_over(status):
            self.unready.pop(task_id, None)
            instance = self.instances[predecessor.index]
            if status.state is TaskState.UNREACHABLE and not self._has_started(instance):
                add_away_task(instance, predecessor)
            self._forget_predecessor(predecessor)
        else:
            self._update_readiness(predecessor, predecessor, status, now_us)
        return True

    def _has_started(self, instance: ServiceInstance) -> bool:
        """Whether the slot has a task that runs, ready or not."""
        return bool(instance.task_id) and (MAIN not in instance.unready_parts or instance.task_id in self.unready)
