"""Keeps the capacity of a service's instance from the moment it ends (scheduling/kept_capacity.py).

The service's scheduler decides what capacity is kept, and stores that in its log. But the master would offer an
instance's resources to the queue before the scheduler has heard of the instance's end. So the master keeps the capacity
of every ended task of a service, until the scheduler has acknowledged that end and said what it wants.

Nothing here is persisted. An agent reports every end that is not acknowledged, so a new leader keeps that capacity too,
also after a reboot of the whole cluster.
"""

from collections.abc import Sequence

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import FrameworkId, TaskId, is_sidecar
from mesos_actor.protocol.messages.scheduler import InstanceCapacity
from mesos_actor.protocol.ownership import DRAIN, PREEMPTION
from mesos_actor.protocol.task_state import TaskState

CHECK_US = SECOND_US
"""The interval between checks of the capacity that is kept for services' ended instances."""
ANSWER_CHECKS = 2
"""The number of checks within which a connected scheduler that has acknowledged an end must say what capacity
it wants.
"""
MAX_CHECKS = 120
"""The most checks for which the capacity of an ended task is kept, if its scheduler is away or stuck."""


class _End(msgspec.Struct):
    capacity: InstanceCapacity
    checks: int = 0
    checks_since_heard: int = 0


class _Service(msgspec.Struct):
    declared: Sequence[InstanceCapacity] = ()
    declared_ends: set[TaskId] = set()
    ends: dict[TaskEntry, _End] = {}
    moving: Sequence[InstanceCapacity] = ()


class EndedInstances(TermPart):
    """The leader's part that keeps the capacity of a service's ended instance until the service's scheduler has
    responded. It has a timer only while a scheduler has not.
    """

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        super().__init__(tables)
        self._offers = offers
        self._services: dict[FrameworkId, _Service] = {}
        self._has_ends = False

    @on_event("instance_ended")
    def keep_capacity_of(self, task: TaskEntry) -> None:
        """Keep the capacity of a task that has just ended, unless the cluster itself has taken that capacity away."""
        has_done_its_part = is_sidecar(task.task_id) and task.state is TaskState.FINISHED
        if has_done_its_part or task.killed_by in (PREEMPTION, DRAIN):
            return

        service = self._services.setdefault(task.framework_id, _Service())
        if _main_task_of(task) in service.declared_ends:
            return

        capacity = InstanceCapacity(task.agent_id, task.held_capacity())
        service.ends[task] = _End(capacity)
        self._has_ends = True
        self.scheduling.keep_further_capacity(task.framework_id, capacity)

    @on_event("kept_capacity_declared")
    def use_declared_capacity(
        self, _ctx: Context, framework: FrameworkEntry, capacities: Sequence[InstanceCapacity]
    ) -> None:
        """Keep the capacity that the scheduler has declared, in place of that of the ends that it has acknowledged."""
        service = self._services.setdefault(framework.framework_id, _Service())
        service.declared = [capacity for capacity in capacities if not capacity.resources.error()]
        service.declared_ends = {capacity.ended_task for capacity in service.declared}
        for task in list(service.ends):
            if _main_task_of(task) in service.declared_ends or _is_heard(framework, task):
                del service.ends[task]
        self._apply(framework.framework_id, service)

    def keep_for_moves(self, ctx: Context, framework_id: FrameworkId, capacities: Sequence[InstanceCapacity]) -> None:
        """Keep this capacity too, on the hosts to which the service's volumes are moving."""
        service = self._services.setdefault(framework_id, _Service())
        service.moving = capacities
        self._apply(framework_id, service)
        self._offers.schedule_allocation(ctx)

    def _apply(self, framework_id: FrameworkId, service: _Service) -> None:
        self.cluster.flush()
        capacities = [*service.declared, *service.moving, *(end.capacity for end in service.ends.values())]
        self.scheduling.keep_capacity(framework_id, capacities)
        if not capacities:
            del self._services[framework_id]

    @on_event("allocated")
    def _schedule_check(self, ctx: Context) -> None:
        if self._has_ends:
            self.timers.arm(ctx, "ended-instances", CHECK_US)

    @timer("ended-instances")
    def check(self, ctx: Context, _rest: str) -> None:
        """Give up the kept capacity that the schedulers have not confirmed in time."""
        for framework_id, service in list(self._services.items()):
            framework = self.cluster.frameworks.get(framework_id)
            if framework is None:
                del self._services[framework_id]
                continue

            expired = [task for task, end in service.ends.items() if _has_expired(framework, task, end)]
            for task in expired:
                del service.ends[task]
            if expired:
                self._apply(framework_id, service)
                self._offers.schedule_allocation(ctx)

        self._has_ends = any(service.ends for service in self._services.values())
        self._schedule_check(ctx)


def _has_expired(framework: FrameworkEntry, task: TaskEntry, end: _End) -> bool:
    """Count one check, and return whether the ended task's capacity is to be given up."""
    end.checks += 1
    if framework.connected and _is_heard(framework, task):
        end.checks_since_heard += 1
    return end.checks >= MAX_CHECKS or end.checks_since_heard >= ANSWER_CHECKS


def _is_heard(framework: FrameworkEntry, task: TaskEntry) -> bool:
    """Whether the scheduler has acknowledged the end of the task's instance. A sidecar may end before its main task."""
    if framework.tasks.get(task.task_id) is task:
        return False
    return not is_sidecar(task.task_id) or _main_task_of(task) not in framework.tasks


def _main_task_of(task: TaskEntry) -> TaskId:
    return TaskId(task.task_id.partition(":")[0])
