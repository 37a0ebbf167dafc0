"""Decides how many instances a service with a table `scale` has. Pure. (Kubernetes: HorizontalPodAutoscaler)

- A reading *needs* its number divided by `per_copy`, rounded up, from `min` to `max`.
- The service goes up to that at once.
- It goes down to the most that any reading has needed within `down_after`.
- A reading that lacks some tasks is a lower bound: it can add instances, but remove none.
- A time without complete readings counts as if all instances had been needed. So a restart needs no stored window.
- A service that has filled all capacity could never be updated. It has one instance fewer than fit, until the update is
  over.
- A service whose successor is preempted holds more than its share, and gives up an instance.
  At its minimum the service cannot do that, so its next successor does not yield (desired.py: `firm_tasks`).
- Capacity for an update is freed even if the reading has failed, since the update may be what mends the metric.
"""

import math
from collections import deque
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec

from mesos_actor.features.jobs.service.desired import DesiredService
from mesos_actor.features.jobs.specs.scale import ScaleTable
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.jobs import ScaleDecision, Scaling

DECISION = "scale-decision"
"""The record key of the autoscaler's latest decision."""
GAP_INTERVALS = 3
"""The longest gap between complete readings, in intervals. A longer gap begins `down_after` anew."""
LOAD_STEPS = 10
"""The number of steps of `per_copy` in which loads are compared, so that noise does not undo the spread over hosts."""
STARVED_US = 10_000_000
"""The time without a launched replacement after which an update counts as lacking capacity, if instances wait for a
host.
"""


class Reading(msgspec.Struct, frozen=True):
    """One reading of a service's load: the combined value of the tasks that have answered, and why another has not."""

    value_milli: int | None
    error: str = ""
    loads_milli: dict[TaskId, int] = {}
    """The load of each task that has answered, if those are the service's own instances."""


class _Need(NamedTuple):
    at_us: int
    instances: int


class Autoscaler:
    """The controller that turns load readings into the number of instances of the service `state`."""

    def __init__(self, state: DesiredService, kept: Mapping[str, bytes], persist: Callable[[str, bytes], None]) -> None:
        self._state = state
        self._persist = persist
        self._decision: ScaleDecision | None = None
        if DECISION in kept:
            self._decision = msgspec.msgpack.decode(kept[DECISION], type=ScaleDecision)
        self._reset()

    def _reset(self) -> None:
        self._table = self._state.spec.scale
        self._state.loads = {}
        self.ask_at_us = 0
        #: The id of the request that has no answer yet.
        self.awaited = ""
        self.error = ""
        self._value_milli: int | None = None
        self._read_us = 0
        #: The most instances during this update.
        self._ceiling: int | None = None
        #: The empty slots that the ceiling has left. It comes down again only if more become empty.
        self._empty_at_ceiling = 0
        self._stalled_since_us: int | None = None
        self._complete_us: int | None = None
        #: Fewer instances with each entry, so the first is the window's maximum.
        self._needs: deque[_Need] = deque()

    def current_table(self) -> ScaleTable | None:
        """Return the service's table. If that has changed, forget the readings, which may mean something else now."""
        if self._table != self._state.spec.scale:
            self._reset()
        return None if self._state.removing else self._table

    def apply_reading(self, table: ScaleTable, reading: Reading, now_us: int) -> None:
        """Scale the service if the reading calls for it."""
        self.awaited = ""
        self.error = reading.error
        step_milli = self._per_copy_milli(table) / LOAD_STEPS
        self._state.loads = {task_id: math.ceil(load / step_milli) for task_id, load in reading.loads_milli.items()}
        self._free_capacity_for_update(table, now_us)
        if reading.value_milli is None:
            return

        self._value_milli = reading.value_milli
        self._read_us = now_us

        present = self._state.spec.instances
        needed = table.bounded(math.ceil(reading.value_milli / self._per_copy_milli(table)))
        self._note_need(needed, now_us)

        retained = present
        if not reading.error:
            retained = min(present, self._most_needed(table, now_us))

        wanted = table.bounded(max(needed, retained))
        if self._ceiling is not None:
            wanted = min(wanted, self._ceiling)
        if wanted != present:
            self._state.set_instances(wanted)
            self._decision = ScaleDecision(now_us, present, wanted, reading.value_milli)
            self._persist(DECISION, msgspec.msgpack.encode(self._decision))

    def _free_capacity_for_update(self, table: ScaleTable, now_us: int) -> None:
        state = self._state
        if not self._is_update_stalled():
            self._stalled_since_us = None
        elif self._stalled_since_us is None:
            self._stalled_since_us = now_us

        if not self._is_update_running():
            self._ceiling = None
            self._empty_at_ceiling = 0
            return
        if any(state.instances[index].ending for index in state.surplus):  # their capacity is not free yet
            return

        empty_count = len(state.empty_slots(now_us))
        preempted = state.preempted_successors()
        is_starved = self._stalled_since_us is not None and now_us - self._stalled_since_us >= STARVED_US
        lacks_capacity = is_starved and empty_count > self._empty_at_ceiling
        if not (lacks_capacity or preempted):
            return

        placed = state.spec.instances - empty_count - sum(successor.is_alone for successor in preempted)
        given_up = max(1, self._count_waiting_canaries()) if state.behind else 0
        self._ceiling = table.bounded(max(state.fewest_for_update, placed - given_up))
        if self._ceiling < state.spec.instances:
            state.set_instances(self._ceiling)
            state.forget_preemptions()
        self._empty_at_ceiling = len(state.empty_slots(now_us))

    def _is_update_running(self) -> bool:
        """Whether an update is under way. An update lasts until all wanted instances are healthy, so wanting more than
        fit would make a good one fail.
        """
        state = self._state
        awaits_last_instances = state.is_updating and state.former is not None
        return (bool(state.behind) or awaits_last_instances) and not state.trial.stopped

    def _is_update_stalled(self) -> bool:
        """Whether an update should be launching a task, and is not."""
        state = self._state
        trial = state.trial
        if not self._is_update_running():
            return False
        if any(successor.task_id for successor in state.successors()) and not self._count_waiting_canaries():
            return False
        if trial.is_rollback:  # it has no deadline, and goes on after any number of failures
            return not trial.is_paused
        return trial.since_us > 0 and not trial.failures

    def _count_waiting_canaries(self) -> int:
        """Count the canaries that are not launched yet. Canaries hold their capacity until they are promoted, so they
        cannot use the same capacity in turn.
        """
        if not self._state.trial.needs_promotion:
            return 0
        return sum(not (successor.task_id or successor.is_alone) for successor in self._state.successors())

    def _per_copy_milli(self, table: ScaleTable) -> int:
        return max(1, table.per_copy_milli(self._state.spec.resources("service").millicpus()))

    def _note_need(self, instances: int, now_us: int) -> None:
        while self._needs and self._needs[-1].instances <= instances:
            self._needs.pop()
        self._needs.append(_Need(now_us, instances))

    def _most_needed(self, table: ScaleTable, now_us: int) -> int:
        """Move the window on to a complete reading, and return its maximum."""
        gap_us = (GAP_INTERVALS * table.interval_ms + table.to_gauge().check.timeout_ms) * 1_000
        if self._complete_us is None or now_us - self._complete_us > gap_us:
            self._note_need(self._state.spec.instances, now_us)
        self._complete_us = now_us

        while self._needs[0].at_us < now_us - table.down_after_ms * 1_000:
            self._needs.popleft()
        return self._needs[0].instances

    def report(self) -> Scaling | None:
        """What `show` and the page say; None without a table."""
        table = self._table
        if table is None:
            return None
        return Scaling(
            min_copies=table.min,
            max_copies=table.max,
            per_copy_milli=self._per_copy_milli(table),
            down_after_ms=table.down_after_ms,
            value_milli=self._value_milli,
            read_us=self._read_us,
            decision=self._decision,
        )
