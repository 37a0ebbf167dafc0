"""The state of one batch: its waiting, running and completed instances. Pure, so a test can step through it.

An instance goes `waiting -> ready -> launched -> done`, back to `ready` if its task was lost or may be retried, or to
`failed`. order.py says what a failure stops. An instance's record is persisted before its launch is sent. All other
state is derived from these records and the spec.

In a chain of short tasks, an instance goes from `waiting` to `launched`: it is queued behind its dependency, and its
agent starts it only after that has finished. If it is dropped, it is `waiting` again.

An attempt whose host is unreachable is **away**. It stays the instance's attempt, and its record does not change, so
the host can return with it, or with its end. Meanwhile the instance is also `ready`, and the attempt counts as lost
only when the next one is launched. A gang is given up when there is capacity for the ranks that are away. If no attempt
can follow, or other ranks run on in vain, the engine waits only for `Status.patience_ms`.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from heapq import heappush, merge
from itertools import islice, takewhile
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import (
    REFUSED,
    REQUEUE_LABEL,
    InstanceRecord,
    after_end,
    end_of,
    end_of_gang,
    failure_text,
    with_refusal,
    with_time_run,
)
from mesos_actor.features.jobs.batch.checkpoints import SOURCE_LABEL, Lineage, head_of
from mesos_actor.features.jobs.batch.group import TRIAL_INSTANCES, BatchGroup
from mesos_actor.features.jobs.batch.handed import empty_folder, path_of
from mesos_actor.features.jobs.batch.order import FAILURE, OVER, STOPPED, BatchOrder
from mesos_actor.features.jobs.batch.output_names import output_files, result_pattern
from mesos_actor.features.jobs.batch.pending import PendingQueue
from mesos_actor.features.jobs.batch.records import END, LEFTOVERS, Instance
from mesos_actor.features.jobs.ends import AttemptEnd, counts_as_loss
from mesos_actor.features.jobs.lost_hosts import without_host
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.sidecars import launches
from mesos_actor.features.jobs.summary import instance_of
from mesos_actor.protocol import arrays
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES, MAX_TASKS_PER_ACCEPT, task_bytes, too_long
from mesos_actor.protocol.messages.values import Launch, Offer, OutputFile, Status, Task
from mesos_actor.protocol.messages.values.commands import Checkpoint, HandedFolder
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState, is_terminal
from mesos_actor.protocol.validation.task_queue import MAX_QUEUED_INDEXES, MAX_SLOTS, is_queue_drop, patterns_error

_STILL_AWAY = frozenset({TaskState.UNREACHABLE, TaskState.UNKNOWN, TaskState.GONE_BY_OPERATOR})
"""States of a task whose agent has not returned."""

MAX_LOST = 10_000
"""Limit on tasks remembered in case their lost agents return; beyond it the oldest is evicted."""
MAX_UNCONFIRMED = 2_000
"""The launch window: the most tasks that were launched to start at once, and have had no status update yet. Further
ones wait, so a batch starts tasks no faster than the leader and its scheduler follow them. A gang is launched whole.
"""


def remember[T](lost: dict[TaskId, T], task_id: TaskId, place: T) -> None:
    """Add a task whose agent was lost; at most MAX_LOST are kept."""
    if len(lost) >= MAX_LOST:
        del lost[next(iter(lost))]
    lost[task_id] = place


class GroupProgress(NamedTuple):
    """The counts of ended, running and all instances of one group of a batch."""

    name: str
    ended: int
    running: int
    instances: int


class NewerAttempt(NamedTuple):
    """An attempt that a batch's restored log lacks, because it was launched after the backup."""

    group: BatchGroup
    indexes: Sequence[int]
    """Its instance, or all ranks of its gang."""
    number: int
    replaced: list[TaskId]
    """The earlier attempts of those that the log still has as running."""


class BatchState(BatchOrder):
    """The whole state of one batch: places its instances on offers, and applies their status updates."""

    def __init__(self, spec: BatchSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept or {})
        #: For the names of output files; the scheduler sets it at its registration.
        self.framework_id = ""
        #: Whether an earlier attempt of the job may have written the output files, which are then set aside.
        self.is_rerun = LEFTOVERS in (kept or {})
        #: Attempt that was given up with its agent -> its instance. The loss does not count if the agent returns.
        self.lost: dict[TaskId, Instance] = {}
        #: The attempts in `running` that the batch is killing. It does not wait for their hosts.
        self.killed: set[TaskId] = set()
        #: The attempts that count towards MAX_UNCONFIRMED.
        self._unconfirmed: set[TaskId] = set()
        #: Whether the last `place` stopped at a limit of its own, so that the rest of the offer is still useful.
        self.cut_short = False
        #: Whether the last `place` has left the leader with a wrong idea of what waits.
        self.departs_from_offer = False
        #: Those of its tasks that travel as ranges.
        self._arrays: list[Launch] = []
        #: What is left of the message that `place` fills.
        self._free_bytes = 0
        #: Whether a hold or a start time keeps the batch from launching; the scheduler sets it.
        self.is_paused = False
        #: The scheduler sets it before it places tasks.
        self.now_s = 0.0

        for group in self.groups.values():
            if group.spec.indexes is not None:
                self._mark_unselected_done(group)
        self._restore(kept or {})
        self._end_leftovers()
        self.settle()

    def _mark_unselected_done(self, group: BatchGroup) -> None:
        """Give one record to each gap between the indexes that the spec selects and the leftovers."""
        indexes = group.spec.all_indexes()
        gap_start = 0
        for selected in (*merge(group.spec.chosen(), sorted(group.leftovers)), indexes[-1] + 1):
            gap_end = gap_start
            if gap_start < len(indexes) and indexes[gap_start] != selected:
                gap_end = bisect_left(indexes, selected)
                first = (group.spec.name, indexes[gap_start])
                if self.instances.get(first) is None:
                    self.instances.put(first, InstanceRecord("done", attempt=0, failures=0), gap_end - gap_start)
            gap_start = gap_end + 1

    def _restore(self, kept: Mapping[str, bytes]) -> None:
        for key, data in kept.items():
            kind, _, name = key.partition("/")
            if kind == END:
                self.ends[name] = data.decode()
            elif kind == STOPPED:
                self.stop_reasons[name] = data.decode()

        for name, group in self.groups.items():
            for indexes, record in self.instances.ranges(name):
                if record is not None:
                    self._restore_range(group, indexes, record)

        if FAILURE in kept:
            self.failure = kept[FAILURE].decode()
        for group in self.groups.values():
            if group.spec.name in self.stop_reasons or self.has_too_many_failures(group):
                self.give_up(group)

    def _restore_range(self, group: BatchGroup, indexes: Sequence[int], record: InstanceRecord) -> None:
        if record.state in OVER:
            self._count_ended(group, record.state, len(indexes))
        elif record.end is not None:
            group.rank_ends |= dict.fromkeys(indexes, record.end)
        elif not record.awaits_retry:
            for index in indexes:
                task_id = group.task_id(index, record.attempt)
                self._count_running(group, index, task_id)
                if record.state != "launched":  # its kill may not have been sent
                    self.unwanted.append(task_id)

        if record.state == "failed" and not self.failure:
            self.failure = f"failed: {group.spec.name}.{indexes[0]} failed before"

    # -- launching -------------------------------------------------------------------------------------------------

    def refusal(self, offer: Offer) -> str:
        """Why the waiting instances cannot use the offer; empty if it is only too small, or none are waiting."""
        for queue in self.pending.first():
            refusal = queue.head.refusal(offer)
            if refusal is not None:
                return refusal
        return ""

    def shares(self, offer: Offer) -> dict[PendingQueue, int]:
        """Return how many waiting instances of each queue the offer is for. An offer that names no tasks, as for a
        stored demand without keys, is for as many as fit."""
        assigned = dict(offer.assigned)
        shares = {}
        available = offer.resources
        for queue in self.waiting():
            most = min(queue.count, assigned.get(queue.name, 0) if assigned else MAX_UNCONFIRMED)
            if most and queue.head.refusal(offer) is None:
                bundles, available = queue.head.fill(available, most)
                shares[queue] = len(bundles)
        return shares

    def place(self, offer: Offer) -> list[Task]:
        """Return the tasks to launch on this offer, and mark them launched. All tasks fit in one message."""
        self._arrays = []
        self._free_bytes = MAX_TASKS_BYTES
        self.cut_short = self.pending.has_unserved()

        tasks: list[Task] = []
        available = offer.resources
        shares = self.shares(offer)
        has_homes = any(queue.head.homes for queue in shares)
        for queue, most in shares.items():
            if most > self.launch_window() and not queue.head.spec.gang:
                most = self.launch_window()

            bundles, available = queue.head.fill(available, most)
            if bundles and not self._place_queue(queue, offer, bundles, tasks):
                self.cut_short = True
                break

        self.cut_short |= not self.launch_window()
        is_short = sum(shares.values()) != sum(count for _, count in offer.assigned)
        self.departs_from_offer = self.cut_short or is_short or has_homes
        return tasks

    def launch_window(self) -> int:
        """How many more tasks may be launched before some are confirmed; see MAX_UNCONFIRMED."""
        return MAX_UNCONFIRMED - len(self._unconfirmed)

    def _place_queue(self, queue: PendingQueue, offer: Offer, bundles: Sequence[Resources], tasks: list[Task]) -> bool:
        """Add to `tasks` an instance on each bundle, and those queued behind it. Returns whether more may follow."""
        head = queue.head
        before = len(tasks)
        has_capacity = self._fill_slots(queue, offer, bundles, tasks)

        # The sizer comes first, since it tells how many of the tasks count towards `max_running`.
        if head.sizer is not None and len(tasks) > before:
            head.sizer.launched(tasks[before:])
        self.pending.update(head)
        return has_capacity

    def _fill_slots(self, queue: PendingQueue, offer: Offer, bundles: Sequence[Resources], tasks: list[Task]) -> bool:
        """Add the tasks for these bundles to `tasks`. Short tasks wait at the agent: as an array if they can, and
        otherwise each behind another.
        """
        head = queue.head
        array_indexes = self._array_indexes(head, offer, bundles)
        behind_each = 0
        chain_length = 0
        if head.sizer is not None and not array_indexes:
            waiting = max(queue.count, len(head.ready))  # `max_running` limits only the former
            behind_each = head.sizer.size(offer, len(bundles), waiting)
            chain_length = head.sizer.chain_size(offer, len(bundles)) - behind_each

        for bundle in bundles:
            for position in range(1 + behind_each):
                # Until the sizer knows of this launch, the launch's queued tasks count towards `max_running`. So `head`
                # may have left the queue although it still has instances to place.
                group = head if head.ready else queue.head
                if not self._place_next(group, offer, bundle, tasks, queued=position > 0):
                    return False
            self._place_chain(offer, bundle, tasks, chain_length)

        if array_indexes:
            tasks += self._place_array(head, offer, tasks[-len(bundles) :], array_indexes)
        return True

    def _place_next(
        self, group: BatchGroup, offer: Offer, bundle: Resources, tasks: list[Task], *, queued: bool
    ) -> bool:
        """Add the group's first ready instance to `tasks`. Returns False if that could not be done."""
        if group.homes:
            group.bring_forward(offer.agent_id)
        index = group.ready[0]
        if index in group.away and not self._give_way(group, index):
            return False
        record = self._next_attempt((group.spec.name, index), offer.agent_id)
        task = self._make_task(group, index, record, bundle, queued=queued)

        size_bytes = task_bytes(task)
        if size_bytes > MAX_TASKS_BYTES:
            self._fail_oversized(group, record, size_bytes)
            return False
        if not self._add_to_message(tasks, task, size_bytes):
            return False

        self._mark_launched(group, group.ready.popleft(), task, record)
        if not (queued or group.spec.gang):
            self._unconfirmed.add(task.task_id)
        if not group.ready:  # the next group of a shared queue becomes its head
            self.pending.update(group)
        return True

    def _add_to_message(self, tasks: list[Task], task: Task, size_bytes: int) -> bool:
        """Append a task to the launch message. Returns False if there is no space for the task."""
        if size_bytes > self._free_bytes or len(tasks) >= MAX_TASKS_PER_ACCEPT:
            return False
        self._free_bytes -= size_bytes
        tasks.append(task)
        return True

    def _place_chain(self, offer: Offer, bundle: Resources, tasks: list[Task], most: int) -> None:
        """Queue up to `most` groups behind the last of `tasks`, each of which depends on the one before it."""
        for _ in range(most):
            awaited = tasks[-1].task_id
            dependency = self.group_of(awaited)
            group = dependency.next_in_chain()
            if group is None:
                return

            (index,) = group.spec.all_indexes()
            record = replace(self._next_attempt((group.spec.name, index), offer.agent_id), is_chained=True)
            task = replace(self._make_task(group, index, record, bundle, queued=True), queued_after=awaited)
            if not self._add_to_message(tasks, task, task_bytes(task)):
                return

            group.sizer = dependency.sizer
            self._mark_launched(group, index, task, record)

    def _place_array(self, group: BatchGroup, offer: Offer, slots: list[Task], indexes: list[int]) -> list[Task]:
        """Queue these instances behind the tasks `slots`, of which the last is their template."""
        template = slots[-1]
        if self.spec.output_marker and template.command is not None:
            _, index = self.running[template.task_id]
            command = replace(template.command, output_files=self._array_files(group, index))
            template = replace(template, command=command)

            extra_bytes = task_bytes(template) - task_bytes(slots[-1])
            if extra_bytes > self._free_bytes:
                return []
            self._free_bytes -= extra_bytes
        self._arrays.append(Launch((*slots[-MAX_SLOTS:-1], template), queued_indexes=arrays.ranges_of(indexes)))

        record = InstanceRecord("launched", attempt=0, failures=0, agent_id=offer.agent_id)
        tasks = [arrays.instance(template, index) for index in indexes]
        for task in tasks:
            self._mark_launched(group, group.ready.popleft(), task, record)
        return tasks

    def _array_files(self, group: BatchGroup, index: int) -> tuple[OutputFile, ...]:
        spec = group.spec
        values = spec.name_values(index, self.framework_id, group.task_id(index, attempt=0))
        return output_files(spec.stdout, spec.stderr, self.spec.output_marker, values, for_array=True)

    def _mark_launched(self, group: BatchGroup, index: int, task: Task, record: InstanceRecord) -> None:
        self.instances.put((group.spec.name, index), record)
        self._count_running(group, index, task.task_id)
        group.homes.pop(index, None)
        if group.spec.checkpoint and task.command is not None and task.command.checkpoint is not None:
            self.lineages.note_launch(head_of(group, index), task.command.checkpoint, record.attempt, record.agent_id)

    def _count_running(self, group: BatchGroup, index: int, task_id: TaskId) -> None:
        self.running[task_id] = (group.spec.name, index)
        group.running += 1

    def _array_indexes(self, group: BatchGroup, offer: Offer, bundles: Sequence[Resources]) -> list[int]:
        """The instances to queue as an array behind one on each bundle: first attempts that differ only in their index
        from the last of those."""
        spec = group.spec
        slots = len(bundles)
        if group.sizer is None or spec.sweep or bundles.count(bundles[0]) < slots:
            return []
        if group.task_id(1, attempt=0) != f"{spec.name}.1":  # the agent derives ids of that form
            return []

        slots_without_array = max(0, slots - MAX_SLOTS)
        count = group.sizer.array_size(offer, slots - slots_without_array, len(group.ready) - slots_without_array)

        if count and self.spec.output_marker:
            files = self._array_files(group, group.ready[0])
            if self.is_rerun or patterns_error(files):  # an array cannot set earlier files aside
                return []

        # The template must be a first attempt too, so the search begins with it.
        candidates = islice(group.ready, slots - 1, slots + count)
        first_attempts = list(takewhile(lambda index: self.instances.get((spec.name, index)) is None, candidates))
        return first_attempts[1:]

    def operations(self, tasks: Sequence[Task]) -> list[Launch]:
        """Return the operations that launch the result of the last `place`."""
        in_arrays = {task_id for launch in self._arrays for task_id in arrays.task_ids(launch)}
        others = [task for task in tasks if task.task_id not in in_arrays]
        return [*launches(others), *self._arrays]

    def _next_attempt(self, instance: Instance, agent_id: AgentId) -> InstanceRecord:
        previous = self.instances.get(instance)
        if previous is None:
            return InstanceRecord("launched", attempt=0, failures=0, agent_id=agent_id)
        return replace(previous, attempt=previous.attempt + 1, agent_id=agent_id, awaits_retry=False)

    def _fail_oversized(self, group: BatchGroup, record: InstanceRecord, size_bytes: int) -> None:
        instance = (group.spec.name, group.ready.popleft())
        self.pending.update(group)

        why = f"{self.named(instance)} error: {too_long('its task', size_bytes)}"
        failed = InstanceRecord("failed", record.attempt, record.failures + 1, why=f"{REFUSED}the task is too large")
        self._end_instance(instance, failed, why)
        self.settle()

    def _make_task(
        self, group: BatchGroup, index: int, record: InstanceRecord, bundle: Resources, *, queued: bool
    ) -> Task:
        spec = group.spec
        task_id = group.task_id(index, record.attempt)
        name = f"{self.spec.name}/{spec.name}{spec.which(index)}"
        task = group.task(task_id, name, bundle, index, queued, record.restarts)
        if group.sizer is not None:
            task = replace(task, tolerated_failures=self.tolerated_failures(group, record))
        if record.requeues < spec.requeues:
            task = replace(task, labels=task.labels | {REQUEUE_LABEL: "true"})
        if spec.has_folders:
            task = self._with_folders(task, group, index, record.attempt)
        if spec.mounts and task.command is not None:
            task = replace(task, command=replace(task.command, mounts=spec.volume_mounts(self.spec.role)))
        if not (self.spec.output_marker or spec.output_files) or task.command is None:
            return task

        values = spec.name_values(index, self.framework_id, task_id)
        results = [result_pattern(source, values) for source, _ in spec.fetched_files()]
        files = task.command.output_files
        if self.spec.output_marker:
            files = output_files(
                spec.stdout,
                spec.stderr,
                self.spec.output_marker,
                values,
                is_repeated=record.restarts > 0,
                is_rerun=self.is_rerun,
            )
            results += (stream for file in files for stream in file.streams)
        return replace(task, command=replace(task.command, output_files=files, results=tuple(results)))

    def _with_folders(self, task: Task, group: BatchGroup, index: int, attempt: int) -> Task:
        spec = group.spec
        command = task.command
        assert command is not None
        if spec.checkpoint:
            command = replace(command, checkpoint=group.gang_checkpoint or self.next_checkpoint(group, index))
            task = replace(task, labels=task.labels | {SOURCE_LABEL: self.lineages.source_of(head_of(group, index))})
        elif spec.hand_on:
            command = replace(
                command, checkpoint=empty_folder(spec.hand_on, self.framework_id, (spec.name, index), attempt)
            )
        if spec.files_from:
            command = replace(command, handed=tuple(self.handed.made[other] for other in self.needs_of(group, [index])))
        return replace(task, command=command)

    def next_checkpoint(self, group: BatchGroup, index: int, host_count: int = 1) -> Checkpoint:
        """`Command.checkpoint` of the instance's next attempt."""
        return self.lineages.next_checkpoint(group, index, self.framework_id, self.now_s, host_count)

    def tolerated_failures(self, group: BatchGroup, record: InstanceRecord) -> int:
        """`Task.tolerated_failures` of an attempt: a queue stops once its own failures could stop the group."""
        if record.failures < group.spec.retries:
            return MAX_QUEUED_INDEXES
        if group.spec.max_failures is not None:
            return min(MAX_QUEUED_INDEXES, group.spec.max_failures - group.failed)
        return MAX_QUEUED_INDEXES if group.has_success else TRIAL_INSTANCES - 1

    # -- updates ---------------------------------------------------------------------------------------------------

    def apply_status(self, status: Status) -> bool:
        """Process an update. Returns False if the task is not a current attempt of this batch and should not run."""
        instance = self.running.get(status.task_id)
        if instance is None:
            self._forgive_agent_loss(status)
            return False

        self._unconfirmed.discard(status.task_id)
        record = self.instances[instance]
        if record.lost_hosts and (forgiven := with_time_run(record, status)) != record:
            self.instances.put(instance, forgiven)

        group = self.group_of(status.task_id)
        if group.spec.checkpoint:
            self.lineages.note_status(head_of(group, instance[1]), record.agent_id, status)
        if status.state is TaskState.UNREACHABLE and self._may_await(group, status):
            self._mark_away(group, status)
            return True

        self.take_back(status.task_id)
        self._apply_to_attempt(group, instance, status)
        return True

    def _apply_to_attempt(self, group: BatchGroup, instance: Instance, status: Status) -> None:
        # After a restart, only the reason says that the task was queued.
        was_queued = is_queue_drop(status.state, status.reason) or group.is_queued(status.task_id)
        if group.sizer is not None:
            group.sizer.apply_status(status)

        if is_terminal(status.state) or counts_as_loss(status):
            end = self.observer.attempt_ended(instance, status, end_of(status, group.spec, was_queued))
            self.end_attempt(status, instance, end)
        if self.unsettled:
            self.settle()

    def end_attempt(self, status: Status, instance: Instance, end: AttemptEnd) -> None:
        """Release what an attempt has held, and conclude it; a rank's, once its whole gang has ended."""
        name, index = instance
        group = self.groups[name]
        self._release(group, status, end)

        record = self.instances[instance]
        if record.state == "requeueing":
            end = AttemptEnd.EVICTED
        elif record.is_chained and end is AttemptEnd.INVALID:  # it must not fail the batch before its turn
            end = AttemptEnd.DROPPED

        if record.state == "cancelling" and (group.spec.gang or end is not AttemptEnd.FINISHED):
            self.conclude(instance, InstanceRecord("cancelled", record.attempt, record.failures))
        elif group.spec.gang:
            self._end_rank(group, index, end, self.describe(status))
        else:
            self.conclude(instance, self._record_after(group, index, end), self.describe(status))

    def _record_after(self, group: BatchGroup, index: int, end: AttemptEnd) -> InstanceRecord:
        instance = (group.spec.name, index)
        record = after_end(self.instances[instance], end, group.spec)
        if record.awaits_retry and not group.given_up and not self.observer.may_run_again(instance, end):
            return replace(record, state="failed", awaits_retry=False)
        return record

    def _release(self, group: BatchGroup, status: Status, end: AttemptEnd) -> None:
        task_id = status.task_id
        instance = self.running.pop(task_id)
        if status.state is TaskState.UNREACHABLE and end is not AttemptEnd.EVICTED:
            remember(self.lost, task_id, instance)

        self.killed.discard(task_id)
        self._unconfirmed.discard(task_id)
        group.running -= 1

        if (group.given_up or not group.opened) and not group.running:
            heappush(self.unsettled, group.rank)
        if group.ready and group.spec.max_running:
            self.returned += 1  # another one may start
            self.pending.update(group)

    def describe(self, status: Status) -> str:
        """Return how an attempt has ended, as `conclude` gets it."""
        return f"{status.state.lower()}: {status.message or status.reason}"

    def _end_rank(self, group: BatchGroup, index: int, end: AttemptEnd, why: str) -> None:
        # Only the first rank that ends in a way keeps its text, so the log tells which one that was.
        if end in group.rank_ends.values():
            why = ""
        instance = (group.spec.name, index)
        self.instances.put(instance, replace(self.instances[instance], end=end, why=why))
        group.rank_ends[index] = end

        if end is not AttemptEnd.FINISHED:
            self.unwanted += [status.task_id for status in group.away.values()]
        if not group.running:
            self._end_gang(group)

    def _end_gang(self, group: BatchGroup) -> None:
        """Give all ranks the fate of the first that ended in the decisive way. If that fails, the rest are skipped."""
        name = group.spec.name
        end = end_of_gang(group.rank_ends.values())
        records = {index: self.instances[name, index] for index in group.rank_ends}
        group.rank_ends.clear()

        first = next(index for index, record in records.items() if record.end is end and record.why)
        decisive = records.pop(first)
        fate = self._record_after(group, first, end)
        for index in (first, *records):
            self.conclude((name, index), fate, decisive.why)

    def conclude(self, instance: Instance, record: InstanceRecord, why: str = "") -> None:
        """Store the record that follows an attempt, which ended as `why` says."""
        name, index = instance
        group = self.groups[name]
        if (self.outcome or group.given_up) and record.state not in ("done", "cancelled"):
            record = InstanceRecord("skipped", record.attempt, record.failures)

        if record.state == "done" and group.spec.hand_on:
            self._note_folder(group, instance)

        if record.state == "failed":
            record = with_refusal(record, group.task_id(index, record.attempt), why)
            self._end_instance(instance, record, failure_text(self.named(instance), record, why))
        elif record.state in OVER:
            self._end_instance(instance, record)
        else:
            self.instances.put(instance, record)
            if group.opened:  # otherwise it was chained, or its dependency runs again
                self.handed.confirmed.difference_update(self.needs_of(group, [index]))
                self._make_ready(group, index)
            self.observer.instance_requeued(instance)

    def _note_folder(self, group: BatchGroup, instance: Instance) -> None:
        """Record the folder of the attempt that has just finished."""
        launched = self.instances[instance]
        line: Lineage | Checkpoint = empty_folder(
            group.spec.hand_on or "", self.framework_id, instance, launched.attempt
        )
        if group.spec.checkpoint:
            line = self.lineages[instance]
        self.handed.note_made(instance, HandedFolder(path_of(instance), line.line, line.number, launched.agent_id))

    def _forgive_agent_loss(self, status: Status) -> None:
        """Stop counting the loss of an agent that has returned and reports on an earlier attempt, which therefore did
        not crash it.
        """
        if status.state in _STILL_AWAY or status.task_id not in self.lost:
            return

        name, returned_index = self.lost.pop(status.task_id)
        if name not in self.groups:  # an open batch has forgotten it
            return
        for index in self.groups[name].indexes_sharing_fate(returned_index):
            record = self.instances[name, index]
            if status.agent_id in record.lost_hosts:
                lost_hosts = without_host(record.lost_hosts, status.agent_id)
                self.instances.put((name, index), replace(record, lost_hosts=lost_hosts))

    # -- attempts that a restored log lacks -------------------------------------------------------------------------

    def find_newer_attempt(self, task_id: TaskId) -> NewerAttempt | None:
        """Return the attempt that the task is, if the log lacks that attempt and its instance is still to be run."""
        instance = instance_of(task_id)
        name, _, digits = instance.rpartition(".")
        number = task_id[len(instance) + 1 :] or "0"
        group = self.groups.get(name)
        if group is None or group.result or group.given_up or not (digits.isdecimal() and number.isdecimal()):
            return None

        index = int(digits)
        if index not in group.spec.all_indexes() or task_id != group.task_id(index, int(number)):
            return None

        attempt = NewerAttempt(group, group.indexes_sharing_fate(index), int(number), [])
        for sharing in attempt.indexes:
            record = self.instances.get((name, sharing))
            if record is None:
                continue
            if record.state not in ("launched", "requeueing") or record.attempt >= attempt.number:
                return None
            if group.task_id(sharing, record.attempt) in self.running:
                attempt.replaced.append(group.task_id(sharing, record.attempt))
        return attempt

    def adopt(self, attempt: NewerAttempt) -> None:
        """Count the attempt as launched, also if what it depends on is not known to have ended. Its tasks have no
        agent until `locate` is called."""
        group = attempt.group
        for task_id in attempt.replaced:
            self.take_back(task_id)
            self._release(group, Status(task_id, TaskState.GONE, Source.MASTER), AttemptEnd.LOST)
        group.rank_ends.clear()
        if group.spec.checkpoint:
            self.lineages.note_adoption(group, attempt.indexes[0], self.framework_id)

        for index in attempt.indexes:
            instance = (group.spec.name, index)
            record = self._next_attempt(instance, AgentId(""))
            self._stop_waiting(group, index)
            self.instances.put(instance, replace(record, state="launched", attempt=attempt.number, end=None, why=""))
            self._count_running(group, index, group.task_id(index, attempt.number))
        if group.opened:
            self.pending.update(group)

    def _stop_waiting(self, group: BatchGroup, index: int) -> None:
        # `ready` is sorted except for retries, and searching a large array once for each of its ends would take long.
        at = bisect_left(group.ready, index)
        if at < len(group.ready) and group.ready[at] == index and not group.homes:
            del group.ready[at]
        else:
            group.withdraw(index)

    def locate(self, task_id: TaskId, agent_id: AgentId) -> None:
        """Store the agent of an adopted task."""
        self.take_back(task_id)
        instance = self.running[task_id]
        self.instances.put(instance, replace(self.instances[instance], agent_id=agent_id))

    # -- attempts that are away ------------------------------------------------------------------------------------

    def _may_await(self, group: BatchGroup, status: Status) -> bool:
        """Whether the batch still wants an attempt whose host is unreachable."""
        instance = self.running[status.task_id]
        _, index = instance
        is_gang_broken = any(end is not AttemptEnd.FINISHED for end in group.rank_ends.values())
        if status.task_id in self.killed or self.instances[instance].state != "launched":
            return False
        if self.outcome or group.given_up or is_gang_broken:
            return False
        return status.patience_ms > 0 or self.is_replaceable(group, index, status)

    def _mark_away(self, group: BatchGroup, status: Status) -> None:
        instance = self.running[status.task_id]
        _, index = instance
        known = group.away.get(index)
        if known is not None and (known.killed_by or not status.killed_by):
            return

        self.take_back(status.task_id)  # a drain that follows the loss can make the attempt replaceable
        group.away[index] = status
        if group.sizer is not None:
            group.sizer.apply_status(status)
        self.observer.attempt_away(instance)
        if not group.opened:  # it is chained, and its dependency may have failed
            heappush(self.unsettled, group.rank)
            self.settle()
        elif self.is_replaceable(group, index, status):
            self._make_ready(group, index)

    def is_away(self, task_id: TaskId) -> bool:
        """Whether the task is a present attempt whose host is unreachable."""
        if task_id not in self.running:
            return False
        name, index = self.running[task_id]
        return index in self.groups[name].away

    def take_back(self, task_id: TaskId) -> bool:
        """Count an attempt as running again, and seek no replacement for it. Returns whether it was away."""
        name, index = self.running[task_id]
        group = self.groups[name]
        if group.away.pop(index, None) is None:
            return False

        group.withdraw(index)
        self.pending.update(group)
        return True

    def note_kill(self, task_id: TaskId) -> None:
        """Call this when a task is killed. If its host is unreachable, the master's answer then ends the attempt."""
        if task_id in self.running:
            self.killed.add(task_id)
            self.take_back(task_id)

    def is_waiting_costly(self, group: BatchGroup, index: int) -> bool:
        """Whether the wait for an attempt that is away must have an end: nothing will replace the attempt, or the other
        ranks of its gang hold their capacity in vain."""
        has_idle_ranks = group.spec.gang and group.running > len(group.away)
        return has_idle_ranks or not self.is_replaceable(group, index, group.away[index])

    def give_up_away(self, group: BatchGroup, index: int) -> None:
        """Count an attempt that is away as lost; with a rank, its whole gang."""
        indexes = list(group.away) if group.spec.gang else [index]
        statuses = [group.away[index] for index in indexes]
        for status in statuses:
            self.take_back(status.task_id)
        for status in statuses:
            self._apply_to_attempt(group, self.running[status.task_id], status)

        if group.spec.gang:
            self.unwanted += [task_id for task_id, (name, _) in self.running.items() if name == group.spec.name]

    def _give_way(self, group: BatchGroup, index: int) -> bool:
        """Count an attempt that is away as lost, because the next one is about to be launched. The instance keeps its
        place in `ready`. Returns False if it may not run again after all, and has ended."""
        instance = (group.spec.name, index)
        status = group.away.pop(index)
        end = self.observer.attempt_ended(instance, status, end_of(status, group.spec))
        self._release(group, status, end)

        record = self._record_after(group, index, end)
        if record.awaits_retry:
            self.instances.put(instance, record)
            self.observer.instance_requeued(instance)
            return True

        group.withdraw(index)
        self.pending.update(group)
        self.conclude(instance, record, self.describe(status))
        self.settle()
        return False

    # -- questions -------------------------------------------------------------------------------------------------

    def named(self, instance: Instance) -> str:
        """`GROUP.INDEX`, followed by the instance's item."""
        name, index = instance
        return f"{name}.{index}{self.groups[name].spec.which(index)}"

    def group_of(self, task_id: TaskId) -> BatchGroup:
        """The group of a task that is believed to be running."""
        name, _ = self.running[task_id]
        return self.groups[name]

    def agent_of(self, task_id: TaskId) -> AgentId:
        """The agent of a task that is believed to be running; otherwise empty."""
        if task_id not in self.running:
            return AgentId("")
        return self.instances[self.running[task_id]].agent_id

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks believed to be running, which a restarted scheduler reconciles."""
        return [(task_id, self.agent_of(task_id)) for task_id in self.running]

    def waiting(self) -> tuple[PendingQueue, ...]:
        """The queues with instances that could be launched now; none when the batch is over or paused."""
        if self.outcome or self.is_paused:
            return ()
        return self.pending.first()

    def started(self) -> Counter[str]:
        """For each group, how many tasks are believed to be running, and are neither away nor queued behind another."""
        started = Counter[str]()
        for task_id, (name, index) in self.running.items():
            group = self.groups[name]
            if index not in group.away and not group.is_queued(task_id):
                started[name] += 1
        return started

    def progress(self) -> list[GroupProgress]:
        """The counts of each group, in the order of the spec."""
        started = self.started()
        rows = []
        for spec in self.spec.task:
            ended = spec.instances - self.groups[spec.name].remaining
            rows.append(GroupProgress(spec.name, ended, started[spec.name], spec.instances))
        return rows
