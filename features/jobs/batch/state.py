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

from ....protocol.ids import AgentId, TaskId
from ....protocol.message_sizes import MAX_TASKS_BYTES, MAX_TASKS_PER_ACCEPT, task_bytes, too_long
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.ownership import EVICTORS
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import Reason, TaskState, is_terminal
from ....protocol.validation.network import taken_port
from ....protocol.validation.task_queue import is_queue_drop
from ..scoring import Sites, has_zone
from ..specs.jobs import BatchSpec
from .order import DECODER, END, FAILURE, OVER, BatchOrder, Group, Kept
from .output_names import output_files

LOST = frozenset(
    {
        TaskState.DROPPED,
        TaskState.GONE,
        TaskState.GONE_BY_OPERATOR,
        TaskState.UNKNOWN,
        TaskState.UNREACHABLE,
    }
)
"""States that are not the task's fault: it is retried without counting a failure. KILLED is treated the same way,
because a running batch does not request it: the kill was external, to drain a host or by mistake."""


def is_lost(status: Status) -> bool:
    """Whether a task has ended or is unreachable, with no evidence that it was at fault."""
    return status.state in LOST or status.reason is Reason.EXIT_STATUS_UNKNOWN


_STILL_AWAY = frozenset({TaskState.UNREACHABLE, TaskState.UNKNOWN, TaskState.GONE_BY_OPERATOR})
"""States of a task whose agent has not returned."""

MAX_LOSSES = 50
"""Limit on consecutive losses of one instance; more fail the batch. Retrying does not fix such a problem, and a batch
that never ends would hide it."""


MAX_AWAY = 10_000
"""Limit on tasks remembered in case their lost agents return; beyond it the oldest is evicted."""
T = TypeVar("T")


def remember(away: dict[TaskId, T], task_id: TaskId, place: T) -> None:
    """Add a task whose agent was lost; at most MAX_AWAY are kept."""
    if len(away) >= MAX_AWAY:
        del away[next(iter(away))]
    away[task_id] = place


def agents_lost(name: str, count: int, status: Status) -> str:
    """The message that explains why `name` is not relaunched; `status` reports the last agent loss."""
    return (
        f"{name} is not launched again: {count} agents in a row were lost while they ran it, last {status.agent_id}; "
        "see what it does to its host, or raise max_agent_losses"
    )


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
            elif record.awaits_retry:
                group.retries.append(instance[1])
            else:
                task_id = self._task_id(instance, record.attempt)
                self.running[task_id] = instance
                group.placement.add(task_id, self.sites[record.agent_id])
                group.running += 1
                self.unwanted += [task_id] * (record.state == "cancelling")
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
        for group in self.groups.values():
            if group.spec.gang and group.spec.name not in shares:
                continue
            if not group.ready or (group.spec.name not in shares and group.refusal(offer) is not None):
                continue
            most = len(group.ready) if group.spec.gang else group.launchable()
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
        return Kept("launched", before.attempt + 1, before.failures, agent_id, before.losses, before.agent_losses)

    def _never_fits(self, instance: tuple[str, int], record: Kept, size: int) -> None:
        self.groups[instance[0]].ready.popleft()
        record = Kept("failed", record.attempt, record.failures + 1)
        self.keep(instance, record)
        self.over(instance, record, f"{self.named(instance)} ERROR: {too_long('its task', size)}")
        self.settle()

    def _task(self, group: Group, instance: tuple[str, int], record: Kept, resources: Resources, queued: bool) -> Task:
        task_id, spec, index = self._task_id(instance, record.attempt), group.spec, instance[1]
        task = group.task(task_id, f"{self.spec.name}/{spec.name}{spec.which(index)}", resources, index, queued)
        if not self.spec.output_marker or task.command is None:
            return task
        values = spec.name_values(index, self.framework_id, task_id)
        files = output_files(spec.stdout, spec.stderr, self.spec.output_marker, values, record.failures)
        return msgspec.structs.replace(task, command=msgspec.structs.replace(task.command, output_files=files))

    @staticmethod
    def _task_id(instance: tuple[str, int], attempt: int) -> TaskId:
        name, index = instance
        return TaskId(f"{name}.{index}" if attempt == 0 else f"{name}.{index}.{attempt}")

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
        record, group = self.instances[instance], self.groups[instance[0]]
        # After a restart, only the reason says that the task was queued.
        was_queued = is_queue_drop(status.state, status.reason) or (
            group.queues is not None and status.task_id in group.queues.queued
        )
        if group.queues is not None:
            group.queues.note(status, now_s)
        if status.state is TaskState.FINISHED:
            self._ended(status.task_id, instance, Kept("done", record.attempt, record.failures))
        elif record.state == "cancelling" and (is_lost(status) or is_terminal(status.state)):
            self._ended(status.task_id, instance, Kept("cancelled", record.attempt, record.failures))
        elif (self.outcome or group.given_up) and (is_lost(status) or is_terminal(status.state)):
            self._ended(status.task_id, instance, Kept("skipped", record.attempt, record.failures))
        elif status.state is TaskState.DROPPED and (
            was_queued or status.reason is Reason.TASK_UNAUTHORIZED or taken_port(status)
        ):
            self._ended(status.task_id, instance, record)  # not a loss; its principal may have too many tasks
            self._again(instance)
        elif group.spec.gang and status.state is TaskState.KILLED and not (status.killed_by or status.healthy is False):
            self._killed_with_gang(status, instance, record)
        elif is_lost(status):
            self._lost(status, instance, record)
        elif status.state is TaskState.KILLED and (status.killed_by in EVICTORS or not status.is_killed_as_unhealthy):
            self._ended(status.task_id, instance, record)
            self._again(instance)
        elif status.state in (TaskState.FAILED, TaskState.KILLED, TaskState.ERROR):
            self._failed(status, instance, record)
        if self.unsettled:
            self.settle()
        return True

    def _killed_with_gang(self, status: Status, instance: tuple[str, int], record: Kept) -> None:
        """Run again an instance that the driver killed. If it is the first of its gang to end, the gang did not start
        in time, which counts as a loss."""
        if self.groups[instance[0]].ready:
            self._ended(status.task_id, instance, record)
            self._again(instance)
        else:
            self._lost(status, instance, record)

    def _lost(self, status: Status, instance: tuple[str, int], record: Kept) -> None:
        # If a host goes down and returns quickly, the only sign is the unknown exit status of its tasks.
        losses, is_away = record.losses + 1, status.state is TaskState.UNREACHABLE
        with_agent = is_away or status.reason is Reason.EXIT_STATUS_UNKNOWN
        agent_losses, most = record.agent_losses + with_agent, self.groups[instance[0]].spec.max_agent_losses
        if losses <= MAX_LOSSES and not (most and agent_losses >= most):
            lost = msgspec.structs.replace(record, losses=losses, agent_losses=agent_losses)
            self._ended(status.task_id, instance, lost)
            if is_away:
                remember(self.away, status.task_id, instance)
            self._again(instance)
            return
        name = self.named(instance)
        why = f"{name} was lost {losses} times in a row; last {status.state}: {status.message or status.reason}"
        if losses <= MAX_LOSSES:
            why = agents_lost(name, agent_losses, status)
        self._ended(status.task_id, instance, Kept("failed", record.attempt, record.failures), why)

    def _on_returned(self, status: Status) -> None:
        """A lost agent reports an earlier attempt, or that it never had it. So that attempt did not crash the agent."""
        instance = self.away.pop(status.task_id, None) if status.state not in _STILL_AWAY else None
        if instance is not None and (record := self.instances[instance]).agent_losses:
            self.keep(instance, msgspec.structs.replace(record, agent_losses=record.agent_losses - 1))

    def _failed(self, status: Status, instance: tuple[str, int], record: Kept) -> None:
        group = self.groups[instance[0]]
        failures = record.failures + 1
        if failures <= group.spec.retries and status.state is not TaskState.ERROR:
            self._ended(status.task_id, instance, Kept("launched", record.attempt, failures))
            self._again(instance)
            return
        why = f"{self.named(instance)} {status.state}: {status.message or status.reason}"
        self._ended(status.task_id, instance, Kept("failed", record.attempt, failures), why)

    def _ended(self, task_id: TaskId, instance: tuple[str, int], record: Kept, why: str = "") -> None:
        """Store an instance's `record` after its task has ended. `why` is the reason for a permanent failure."""
        del self.running[task_id]
        group = self.groups[instance[0]]
        group.running -= 1
        group.placement.remove(task_id)
        self.unsettled = self.unsettled or (group.given_up and not group.running)
        if group.ready and group.spec.max_running:
            self.returned += 1  # there is room for another one
        self.keep(instance, record if record.state in OVER else msgspec.structs.replace(record, awaits_retry=True))
        if record.state in OVER:
            self.over(instance, record, why)

    def _again(self, instance: tuple[str, int]) -> None:
        self.groups[instance[0]].ready.append(instance[1])
        self.returned += 1

    def named(self, instance: tuple[str, int]) -> str:
        """`GROUP[INDEX]`, followed by the instance's item."""
        name, index = instance
        return f"{name}[{index}]{self.groups[name].spec.which(index)}"

    # -- questions -------------------------------------------------------------------------------------------------

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks believed to be running, which a restarted scheduler reconciles."""
        return [(task_id, self.instances[instance].agent_id) for task_id, instance in self.running.items()]

    def waiting(self) -> tuple[str, ...]:
        """The names of the groups with instances that could be launched now; none when the batch is over. A gang waits
        alone, and goes first."""
        names = () if self.outcome else tuple(name for name, group in self.groups.items() if group.launchable())
        return next(((name,) for name in names if self.groups[name].spec.gang), names)

    def progress(self) -> list[tuple[str, int, int, int]]:
        """(group, done, running, instances) for each group, in the order of the spec."""
        return [
            (spec.name, spec.instances - group.remaining, group.started, spec.instances)
            for spec, group in ((spec, self.groups[spec.name]) for spec in self.spec.task)
        ]
