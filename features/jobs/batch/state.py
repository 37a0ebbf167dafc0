"""The state of one batch: its waiting, running and completed instances. Pure, so a test can step through it.

An instance goes `waiting -> ready -> launched -> done`, back to `ready` if its task was lost or may be retried, or to
`failed`. Exceeding `max_failures` aborts the batch: running tasks are killed, and only groups that wait for a failure
or for any end can still start. One small record per instance is persisted, before its launch is sent. All other state
is derived from these records and the spec.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby, product
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from ....protocol.ids import AgentId, TaskId
from ....protocol.message_sizes import MAX_TASKS_BYTES, MAX_TASKS_PER_ACCEPT, task_bytes, too_long
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import TaskState, is_terminal
from ....protocol.validation.task_queue import is_queue_drop
from ..scoring import Sites, has_zone
from ..specs.jobs import BatchSpec
from ..summary import task_id_of
from .attempts import End, Kept, after_end, end_of, end_of_gang, failure_text, is_lost
from .order import DECODER, END, FAILURE, OVER, BatchOrder, Group
from .output_names import output_files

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
        super().__init__(spec)
        #: For the names of output files; the scheduler sets it at its registration.
        self.framework_id = ""
        #: Attempt whose agent was lost -> its instance. The loss does not count if the agent returns with the attempt.
        self.away: dict[TaskId, tuple[str, int]] = {}
        #: Whether the last `place` stopped at the message size limit, so that the rest of the offer is still useful.
        self.cut_short = False
        #: Whether a hold or a start time keeps the batch from launching; the scheduler sets it.
        self.is_paused = False
        self.sites = Sites(kept or {})
        self._leave_out()
        self._restore(kept or {})
        self.settle()

    def _leave_out(self) -> None:
        """Mark the instances that the spec does not select as done."""
        for name, group in self.groups.items():
            for index in set(group.spec.all_indexes()).difference(group.spec.chosen()):
                self.instances[name, index] = Kept("done", 0, 0)
                self.count(group, self.instances[name, index])

    def _restore(self, kept: Mapping[str, bytes]) -> None:
        for key, data in kept.items():
            kind, _, rest = key.partition("/")
            if kind == END:
                self.ends[rest] = data.decode()
            name, _, index = rest.rpartition("/")
            group = self.groups.get(name)
            if kind != "instance" or group is None:
                continue
            instance = (name, int(index))
            record = DECODER.decode(data)
            self.instances[instance] = record
            if record.state in OVER:
                self.count(group, record)
            elif record.end is not None:
                group.ends[instance[1]] = record.end
            elif record.awaits_retry:
                group.retries.append(instance[1])
            else:
                task_id = self._task_id(instance, record.attempt)
                self.running[task_id] = instance
                group.placement.add(task_id, self.sites[record.agent_id])
                group.running += 1
                self.unwanted += [task_id] * (record.state != "launched")
            if record.state == "failed":
                self.failure = self.failure or f"failed: {name}[{index}] failed before"
        self.failure = kept[FAILURE].decode() if FAILURE in kept else self.failure
        if any(group.failed > group.spec.max_failures for group in self.groups.values()):
            self.give_up()

    # -- launching -------------------------------------------------------------------------------------------------

    def place(self, offer: Offer, shares: Mapping[str, int] | None = None) -> list[Task]:
        """Return the tasks to launch on this offer, and mark them launched. Each group gets at most its share, and all
        tasks fit in one message."""
        shares = shares or {}
        tasks: list[Task] = []
        available, room = offer.resources, MAX_TASKS_BYTES
        self.cut_short = False
        for group in map(self.groups.__getitem__, self.waiting()):
            if group.spec.gang and group.spec.name not in shares:
                continue
            if not group.ready or (group.spec.name not in shares and group.refusal(offer) is not None):
                continue
            most = group.launchable()
            bundles, available = group.fill(available, min(most, shares.get(group.spec.name, most)))
            if bundles and (group.placement.relations or has_zone(offer)):
                self.sites.note(offer)
            site = self.sites[offer.agent_id]
            queued = group.queues.size(offer, len(bundles), most) if group.queues else 0
            for bundle, place in product(bundles, range(1 + queued)):
                instance = (group.spec.name, group.ready[0])
                record = self._next_attempt(instance, offer.agent_id)
                task = self._task(group, instance, record, bundle, queued=place > 0)
                size = task_bytes(task)
                if size > MAX_TASKS_BYTES:
                    self._never_fits(instance, record, size)
                    if self.outcome or group.given_up:
                        return tasks
                    continue
                if size > room or len(tasks) >= MAX_TASKS_PER_ACCEPT:
                    self.cut_short = True
                    return tasks
                room -= size
                group.ready.popleft()
                self.keep(instance, record)
                self.running[task.task_id] = instance
                group.placement.add(task.task_id, site)
                group.running += 1
                tasks.append(task)
        return tasks

    def shares(self, offers: Sequence[Offer]) -> list[dict[str, int]]:
        """For each offer, how many instances of each group to launch there. No entry: as many as fit."""
        if len(offers) == 1 and not any(group.placement.relations for group in self.groups.values()):
            return [{}]
        shares = [dict.fromkeys(self.groups, 0) for _ in offers]
        free = [offer.resources for offer in offers]
        for name in self.waiting():
            group = self.groups[name]
            if group.spec.gang:
                continue
            for at, count in enumerate(group.distribute(offers, free)):
                shares[at][name] = count
                _, free[at] = group.fill(free[at], count)
        return shares

    def gang_shares(self, offers: Sequence[Offer]) -> list[dict[str, int]] | None:
        """Like `shares`, for the whole of the waiting gang and nothing else; None if the offers do not hold it."""
        group = self.groups[self.waiting()[0]]
        if not (counts := group.distribute_gang(offers)):
            return None
        return [dict.fromkeys(self.groups, 0) | {group.spec.name: count} for count in counts]

    def refusal(self, offer: Offer) -> str:
        """Why the waiting instances cannot use the offer; empty if it is only too small, or none are waiting."""
        problems = (group.refusal(offer) for group in self.groups.values() if group.ready)
        return next((problem for problem in problems if problem is not None), "")

    def _next_attempt(self, instance: tuple[str, int], agent_id: AgentId) -> Kept:
        before = self.instances.get(instance)
        if before is None:
            return Kept("launched", 0, 0, agent_id)
        return replace(before, attempt=before.attempt + 1, agent_id=agent_id, awaits_retry=False)

    def _never_fits(self, instance: tuple[str, int], record: Kept, size: int) -> None:
        self.groups[instance[0]].ready.popleft()
        record = Kept("failed", record.attempt, record.failures + 1)
        self.keep(instance, record)
        self.over(instance, record, f"{self.named(instance)} ERROR: {too_long('its task', size)}")
        self.settle()

    def _task(self, group: Group, instance: tuple[str, int], record: Kept, resources: Resources, queued: bool) -> Task:
        task_id, spec, index = self._task_id(instance, record.attempt), group.spec, instance[1]
        task = group.task(
            task_id, f"{self.spec.name}/{spec.name}{spec.which(index)}", resources, index, queued, record.restarts
        )
        if not self.spec.output_marker or task.command is None:
            return task
        values = spec.name_values(index, self.framework_id, task_id)
        files = output_files(spec.stdout, spec.stderr, self.spec.output_marker, values, record.failures)
        return msgspec.structs.replace(task, command=msgspec.structs.replace(task.command, output_files=files))

    @staticmethod
    def _task_id(instance: tuple[str, int], attempt: int) -> TaskId:
        name, index = instance
        return TaskId(task_id_of(f"{name}.{index}", attempt))

    # -- news ------------------------------------------------------------------------------------------------------

    def note_launch(self, tasks: Sequence[Task], now_s: float) -> None:
        """Start to time the result of `place`. Tasks are queued only once some have been timed."""
        for name, some in groupby(tasks, lambda task: self.running[task.task_id][0]):
            if queues := self.groups[name].queues:
                queues.launched(list(some), now_s)

    def note(self, status: Status, now_s: float = 0.0) -> bool:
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
            group.queues.note(status, now_s)
        if is_terminal(status.state) or is_lost(status):
            self._on_ended(status, instance, end_of(status, group.spec, was_queued))
        if self.unsettled:
            self.settle()
        return True

    def _on_ended(self, status: Status, instance: tuple[str, int], end: End) -> None:
        record, group = self.instances[instance], self.groups[instance[0]]
        del self.running[status.task_id]
        group.running -= 1
        group.placement.remove(status.task_id)
        self.unsettled = self.unsettled or (group.given_up and not group.running)
        if group.ready and group.spec.max_running:
            self.returned += 1  # there is room for another one
        if status.state is TaskState.UNREACHABLE:
            remember(self.away, status.task_id, instance)
        end, why = (
            End.EVICTED if record.state == "requeueing" else end,
            f"{status.state}: {status.message or status.reason}",
        )
        if record.state == "cancelling" and (group.spec.gang or end is not End.FINISHED):
            self._conclude(instance, Kept("cancelled", record.attempt, record.failures))
        elif not group.spec.gang:
            self._conclude(instance, after_end(record, end, group.spec), why)
        else:
            self.keep(instance, replace(record, end=end, why="" if end in group.ends.values() else why))
            group.ends[instance[1]] = end
            if not group.running:
                self._end_gang(group)

    def _end_gang(self, group: Group) -> None:
        """Give all ranks the fate of the first that ended in the decisive way. If that fails, the rest are skipped."""
        end, name = end_of_gang(group.ends.values()), group.spec.name
        records = {index: self.instances[name, index] for index in group.ends}
        first = next(index for index, record in records.items() if record.end is end and record.why)
        fate = after_end(records[first], end, group.spec)
        group.ends.clear()
        for index in sorted(records, key=lambda one: one != first):
            self._conclude((name, index), fate, records[first].why)

    def _conclude(self, instance: tuple[str, int], record: Kept, why: str = "") -> None:
        """Store the record that follows an attempt, which ended as `why` says."""
        group = self.groups[instance[0]]
        if (self.outcome or group.given_up) and record.state not in ("done", "cancelled"):
            record = Kept("skipped", record.attempt, record.failures)
        self.keep(instance, record)
        if record.state in OVER:
            self.over(
                instance, record, failure_text(self.named(instance), record, why) if record.state == "failed" else ""
            )
        else:
            group.ready.append(instance[1])
            self.returned += 1

    def _on_returned(self, status: Status) -> None:
        """A lost agent reports an earlier attempt, or that it never had it. So that attempt did not crash the agent."""
        instance = self.away.pop(status.task_id, None) if status.state not in _STILL_AWAY else None
        if instance is None:
            return
        name, spec = instance[0], self.groups[instance[0]].spec
        for index in spec.chosen() if spec.gang else instance[1:]:
            if (record := self.instances[name, index]).agent_losses:
                self.keep((name, index), replace(record, agent_losses=record.agent_losses - 1))

    def named(self, instance: tuple[str, int]) -> str:
        """`GROUP[INDEX]`, followed by the instance's item."""
        name, index = instance
        return f"{name}[{index}]{self.groups[name].spec.which(index)}"

    # -- questions -------------------------------------------------------------------------------------------------

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks believed to be running, which a restarted scheduler reconciles."""
        return [(task_id, self.instances[instance].agent_id) for task_id, instance in self.running.items()]

    def waiting(self) -> tuple[str, ...]:
        """The names of the groups with instances that could be launched now; none when the batch is over or paused. A
        gang waits alone and goes first, and so does a group that needs whole hosts."""
        groups = () if self.outcome or self.is_paused else self.groups.values()
        specs = [group.spec for group in groups if group.launchable()]
        return next(((one.name,) for one in specs if one.gang or one.exclusive), tuple(one.name for one in specs))

    def progress(self) -> list[tuple[str, int, int, int]]:
        """(group, done, running, instances) for each group, in the order of the spec."""
        return [
            (spec.name, spec.instances - group.remaining, group.started, spec.instances)
            for spec, group in ((spec, self.groups[spec.name]) for spec in self.spec.task)
        ]
