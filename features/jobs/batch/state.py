"""The state of one batch: its waiting, running and completed instances. Pure, so a test can step through it.

An instance goes `waiting -> ready -> launched -> done`, back to `ready` if its task was lost or may be retried, or to
`failed`. Exceeding `max_failures` aborts the batch: running tasks are killed, and only groups that wait for a failure
or for any end can still start. An instance's record is persisted before its launch is sent. All other state is derived
from these records and the spec.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from heapq import heappush
from itertools import groupby, islice, product, takewhile
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from ....actors.allocator.demand import MAX_SHAPES_PER_ROLE
from ....actors.constraints import Site
from ....protocol import arrays
from ....protocol.ids import AgentId, TaskId
from ....protocol.message_sizes import MAX_TASKS_BYTES, MAX_TASKS_PER_ACCEPT, task_bytes, too_long
from ....protocol.messages.values import Launch, Offer, Status, Task
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import TaskState, is_terminal
from ....protocol.validation.task_queue import MAX_SLOTS, is_queue_drop
from ..scoring import Sites, has_zone
from ..specs.jobs import BatchSpec
from ..specs.sidecars import launches
from .attempts import End, InstanceRecord, after_end, end_of, end_of_gang, failure_text, is_lost
from .order import FAILURE, OVER, BatchOrder, Group, PendingQueue, attempt_id
from .output_names import output_files
from .records import END, Instance

_STILL_AWAY = frozenset({TaskState.UNREACHABLE, TaskState.UNKNOWN, TaskState.GONE_BY_OPERATOR})
"""States of a task whose agent has not returned."""

MAX_AWAY = 10_000
"""Limit on tasks remembered in case their lost agents return; beyond it the oldest is evicted."""
T = TypeVar("T")


def remember(away: dict[TaskId, T], task_id: TaskId, place: T) -> None:
    """Add a task whose agent was lost; at most MAX_AWAY are kept."""
    if len(away) >= MAX_AWAY:
        del away[next(iter(away))]
    away[task_id] = place


class BatchState(BatchOrder):
    """The whole state of one batch."""

    def __init__(self, spec: BatchSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept or {})
        #: For the names of output files; the scheduler sets it at its registration.
        self.framework_id = ""
        #: Attempt whose agent was lost -> its instance. The loss does not count if the agent returns with the attempt.
        self.away: dict[TaskId, Instance] = {}
        #: Whether the last `place` stopped at a limit of its own, so that the rest of the offer is still useful.
        self.cut_short = False
        #: Those of its tasks that travel as ranges.
        self._arrays: list[Launch] = []
        #: What is left of the message that `place` fills.
        self._room_bytes = 0
        #: Whether a hold or a start time keeps the batch from launching; the scheduler sets it.
        self.is_paused = False
        self.sites = Sites(kept or {})
        self._leave_out()
        self._restore(kept or {})
        self.settle()

    def _leave_out(self) -> None:
        """Mark the instances that the spec does not select as done."""
        for name, group in self.groups.items():
            if group.spec.indexes is None:
                continue
            indexes = group.spec.all_indexes()
            start = 0
            for index in (*group.spec.chosen(), indexes[-1] + 1):
                end = start if start == len(indexes) or indexes[start] == index else bisect_left(indexes, index)
                if start < end and self.instances.get((name, indexes[start])) is None:
                    self.instances.put((name, indexes[start]), InstanceRecord("done", 0, 0), end - start)
                start = end + 1

    def _restore(self, kept: Mapping[str, bytes]) -> None:
        for key, data in kept.items():
            kind, _, rest = key.partition("/")
            if kind == END:
                self.ends[rest] = data.decode()
        for name, group in self.groups.items():
            for indexes, record in self.instances.ranges(name):
                if record is not None:
                    self._restore_range(group, indexes, record)
        self.failure = kept[FAILURE].decode() if FAILURE in kept else self.failure
        for group in self.groups.values():
            if group.failed > group.spec.max_failures:
                self.give_up(group)

    def _restore_range(self, group: Group, indexes: Sequence[int], record: InstanceRecord) -> None:
        name = group.spec.name
        if record.state in OVER:
            self.count(group, record, len(indexes))
        elif record.end is not None:
            group.ends |= dict.fromkeys(indexes, record.end)
        elif not record.awaits_retry:
            for index in indexes:
                task_id = attempt_id((name, index), record.attempt)
                self.running[task_id] = (name, index)
                group.placement.add(task_id, self.sites[record.agent_id])
                group.running += 1
                self.unwanted += [task_id] * (record.state != "launched")
        if record.state == "failed":
            self.failure = self.failure or f"failed: {name}[{indexes[0]}] failed before"

    # -- launching -------------------------------------------------------------------------------------------------

    def place(self, offer: Offer, shares: Mapping[PendingQueue, int] | None = None) -> list[Task]:
        """Return the tasks to launch on this offer, and mark them launched. Each line gets at most its share; without
        `shares`, as much as fits. All tasks fit in one message."""
        tasks: list[Task] = []
        self._arrays = []
        available = offer.resources
        self._room_bytes = MAX_TASKS_BYTES
        lines = self.waiting()
        self.cut_short = len(self.lines) > MAX_SHAPES_PER_ROLE
        for line in lines:
            if shares is None and (line.head.spec.gang or line.head.refusal(offer) is not None):
                continue
            most = line.count if shares is None else min(line.count, shares.get(line, 0))
            bundles, available = line.head.fill(available, most)
            if bundles and not self._launch(line, offer, bundles, tasks):
                self.cut_short = True
                break
        return tasks

    def _launch(self, line: PendingQueue, offer: Offer, bundles: Sequence[Resources], tasks: list[Task]) -> bool:
        """Add to `tasks` an instance on each bundle, and those queued behind it. Returns whether more may follow."""
        if line.head.placement.relations or has_zone(offer):
            self.sites.note(offer)
        site = self.sites[offer.agent_id]
        indexes = self._array_indexes(line.head, offer, bundles)
        queued = line.head.queues.size(offer, len(bundles), line.count) if line.head.queues and not indexes else 0
        for bundle, place in product(bundles, range(1 + queued)):
            group = line.head
            instance = (group.spec.name, group.ready[0])
            record = self._next_attempt(instance, offer.agent_id)
            task = self._task(group, instance, record, bundle, queued=place > 0)
            size = task_bytes(task)
            if size > MAX_TASKS_BYTES:
                self._never_fits(instance, record, size)
                return False
            if size > self._room_bytes or len(tasks) >= MAX_TASKS_PER_ACCEPT:
                return False
            self._room_bytes -= size
            self._add_task(group, task, record, site)
            self.lines.update(group)
            tasks.append(task)
        if indexes:
            group = line.head
            record = InstanceRecord("launched", 0, 0, offer.agent_id)
            template = tasks[-1]
            self._arrays.append(
                Launch(tuple(tasks[-len(bundles) :][-MAX_SLOTS:]), queued_indexes=arrays.ranges_of(indexes))
            )
            for index in indexes:
                tasks.append(arrays.instance(template, index))
                self._add_task(group, tasks[-1], record, site)
            self.lines.update(group)
        return True

    def _add_task(self, group: Group, task: Task, record: InstanceRecord, site: Site) -> None:
        """Mark the group's first ready instance as launched."""
        instance = self.running[task.task_id] = (group.spec.name, group.ready.popleft())
        self.keep(instance, record)
        group.placement.add(task.task_id, site)
        group.running += 1

    def _array_indexes(self, group: Group, offer: Offer, bundles: Sequence[Resources]) -> list[int]:
        """The instances to queue as an array behind one on each bundle: first attempts that differ only in their index
        from the last of those."""
        spec = group.spec
        slots = len(bundles)
        is_alike = not (spec.each or self.spec.output_marker) and attempt_id((spec.name, 1), 0) == f"{spec.name}.1"
        if group.queues is None or not is_alike or bundles.count(bundles[0]) < slots:
            return []
        count = group.queues.array_size(offer, min(slots, MAX_SLOTS), len(group.ready) - max(0, slots - MAX_SLOTS))
        following = islice(group.ready, slots - 1, slots + count)
        return list(takewhile(lambda index: self.instances.get((spec.name, index)) is None, following))[1:]

    def operations(self, tasks: Sequence[Task]) -> list[Launch]:
        """Return the operations that launch the result of the last `place`."""
        in_arrays = {task_id for launch in self._arrays for task_id in arrays.task_ids(launch)}
        return [*launches([task for task in tasks if task.task_id not in in_arrays]), *self._arrays]

    def shares(self, offers: Sequence[Offer]) -> Sequence[Mapping[PendingQueue, int] | None]:
        """For each offer, how many instances of each line to launch there. None: as many as fit."""
        lines = self.waiting()
        if len(offers) == 1 and not any(line.head.placement.relations for line in lines):
            return [None]
        shares: list[dict[PendingQueue, int]] = [{} for _ in offers]
        free = [offer.resources for offer in offers]
        for line in (line for line in lines if not line.head.spec.gang):
            for at, count in enumerate(line.head.distribute(offers, free, line.count)):
                shares[at][line] = count
                _, free[at] = line.head.fill(free[at], count)
        return shares

    def gang_shares(self, offers: Sequence[Offer]) -> list[dict[PendingQueue, int]] | None:
        """Like `shares`, for the whole of the waiting gang and nothing else; None if the offers do not hold it."""
        line = self.waiting()[0]
        return [{line: count} for count in line.head.distribute_gang(offers)] or None

    def refusal(self, offer: Offer) -> str:
        """Why the waiting instances cannot use the offer; empty if it is only too small, or none are waiting."""
        problems = (line.head.refusal(offer) for line in self.lines.first())
        return next((problem for problem in problems if problem is not None), "")

    def _next_attempt(self, instance: Instance, agent_id: AgentId) -> InstanceRecord:
        before = self.instances.get(instance)
        if before is None:
            return InstanceRecord("launched", 0, 0, agent_id)
        return replace(before, attempt=before.attempt + 1, agent_id=agent_id, awaits_retry=False)

    def _never_fits(self, instance: Instance, record: InstanceRecord, size: int) -> None:
        self.groups[instance[0]].ready.popleft()
        self.lines.update(self.groups[instance[0]])
        record = InstanceRecord("failed", record.attempt, record.failures + 1)
        self.keep(instance, record)
        self.over(instance, record, f"{self.named(instance)} ERROR: {too_long('its task', size)}")
        self.settle()

    def _task(
        self, group: Group, instance: Instance, record: InstanceRecord, resources: Resources, queued: bool
    ) -> Task:
        task_id = attempt_id(instance, record.attempt)
        spec = group.spec
        index = instance[1]
        task = group.task(
            task_id, f"{self.spec.name}/{spec.name}{spec.which(index)}", resources, index, queued, record.restarts
        )
        if not self.spec.output_marker or task.command is None:
            return task
        values = spec.name_values(index, self.framework_id, task_id)
        files = output_files(spec.stdout, spec.stderr, self.spec.output_marker, values, record.failures)
        return msgspec.structs.replace(task, command=msgspec.structs.replace(task.command, output_files=files))

    # -- news ------------------------------------------------------------------------------------------------------

    def note_launch(self, tasks: Sequence[Task]) -> None:
        """Start to time the result of `place`. Tasks are queued only once some have been timed."""
        for queues, some in groupby(tasks, lambda task: self.groups[self.running[task.task_id][0]].queues):
            if queues is not None:
                queues.launched(list(some))

    def note(self, status: Status) -> bool:
        """Process an update. Returns False if the task is not a current attempt of this batch and should not run."""
        instance = self.running.get(status.task_id)
        if instance is None:
            self._on_returned(status)
            return False
        group = self.groups[instance[0]]
        # After a restart, only the reason says that the task was queued.
        was_queued = is_queue_drop(status.state, status.reason) or (
            group.queues is not None and status.task_id in group.queues.queued
        )
        if group.queues is not None:
            group.queues.note(status)
        if is_terminal(status.state) or is_lost(status):
            self.on_ended(status, instance, end_of(status, group.spec, was_queued))
        if self.unsettled:
            self.settle()
        return True

    def on_ended(self, status: Status, instance: Instance, end: End) -> None:
        """Release what an attempt has held, and conclude it; a rank's, once its whole gang has ended."""
        record = self.instances[instance]
        group = self.groups[instance[0]]
        del self.running[status.task_id]
        group.running -= 1
        group.placement.remove(status.task_id)
        if group.given_up and not group.running:
            heappush(self.unsettled, group.rank)
        if group.ready and group.spec.max_running:
            self.returned += 1  # there is room for another one
            self.lines.update(group)
        if status.state is TaskState.UNREACHABLE:
            remember(self.away, status.task_id, instance)
        end = End.EVICTED if record.state == "requeueing" else end
        why = self.describe(status)
        if record.state == "cancelling" and (group.spec.gang or end is not End.FINISHED):
            self.conclude(instance, InstanceRecord("cancelled", record.attempt, record.failures))
        elif not group.spec.gang:
            self.conclude(instance, after_end(record, end, group.spec), why)
        else:
            self.keep(instance, replace(record, end=end, why="" if end in group.ends.values() else why))
            group.ends[instance[1]] = end
            if not group.running:
                self._end_gang(group)

    def describe(self, status: Status) -> str:
        """Return how an attempt has ended, as `conclude` gets it."""
        return f"{status.state}: {status.message or status.reason}"

    def _end_gang(self, group: Group) -> None:
        """Give all ranks the fate of the first that ended in the decisive way. If that fails, the rest are skipped."""
        end = end_of_gang(group.ends.values())
        name = group.spec.name
        records = {index: self.instances[name, index] for index in group.ends}
        first = next(index for index, record in records.items() if record.end is end and record.why)
        fate = after_end(records[first], end, group.spec)
        group.ends.clear()
        for index in sorted(records, key=lambda one: one != first):
            self.conclude((name, index), fate, records[first].why)

    def conclude(self, instance: Instance, record: InstanceRecord, why: str = "") -> None:
        """Store the record that follows an attempt, which ended as `why` says."""
        group = self.groups[instance[0]]
        if (self.outcome or group.given_up) and record.state not in ("done", "cancelled"):
            record = InstanceRecord("skipped", record.attempt, record.failures)
        self.keep(instance, record)
        if record.state in OVER:
            self.over(
                instance, record, failure_text(self.named(instance), record, why) if record.state == "failed" else ""
            )
        else:
            group.ready.append(instance[1])
            self.returned += 1
            self.lines.update(group)

    def _on_returned(self, status: Status) -> None:
        """A lost agent reports an earlier attempt, or that it never had it. So that attempt did not crash the agent."""
        instance = self.away.pop(status.task_id, None) if status.state not in _STILL_AWAY else None
        if instance is None:
            return
        name = instance[0]
        spec = self.groups[instance[0]].spec
        for index in spec.chosen() if spec.gang else instance[1:]:
            if (record := self.instances[name, index]).agent_losses:
                self.keep((name, index), replace(record, agent_losses=record.agent_losses - 1))

    def named(self, instance: Instance) -> str:
        """`GROUP[INDEX]`, followed by the instance's item."""
        name, index = instance
        return f"{name}[{index}]{self.groups[name].spec.which(index)}"

    # -- questions -------------------------------------------------------------------------------------------------

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks believed to be running, which a restarted scheduler reconciles."""
        return [(task_id, self.instances[instance].agent_id) for task_id, instance in self.running.items()]

    def waiting(self) -> tuple[PendingQueue, ...]:
        """The lines with instances that could be launched now; none when the batch is over or paused."""
        return () if self.outcome or self.is_paused else self.lines.first()

    def started(self) -> Counter[str]:
        """For each group, how many tasks are believed to be running, and are not queued behind another."""
        tasks = ((task_id, name, self.groups[name].queues) for task_id, (name, _) in self.running.items())
        return Counter(name for task_id, name, queues in tasks if queues is None or task_id not in queues.queued)

    def progress(self) -> list[tuple[str, int, int, int]]:
        """(group, done, running, instances) for each group, in the order of the spec."""
        started = self.started()
        return [
            (one.name, one.instances - self.groups[one.name].remaining, started[one.name], one.instances)
            for one in self.spec.task
        ]
