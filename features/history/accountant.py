"""An agent's accountant: records its tasks and their usage, and reports them until the masters have stored them.

A task's row is persisted in the transaction of its end. The usage counters take the new rows in one later transaction,
together with the number of the last one, so a crash neither loses a task nor counts it twice. The counters are sent as
totals, and only after they are on disk.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.launches import TaskOutcome
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.features.history.usage import MAX_DAYS, UsageCounters, UsageKey, by_wall_clock, instance_row, task_row
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.agents import Registered, RunTasks
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.history import (
    DAY_US,
    MAX_ROWS,
    AccountingState,
    HistoryConfirmed,
    HistoryRows,
    ReportHistory,
    TaskHistory,
    UsageHistory,
)
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.senders import Sender

KEY = "accounting"
"""The record key of the accountant's state, and the prefix of all its other keys."""
TASK_PREFIX = "accounting/task/"
"""The prefix of the record keys of ended tasks."""
USAGE_PREFIX = "accounting/usage/"
"""The prefix of the record keys of usage counters."""
REPORT_TIMER = "accounting-report"
"""The timer that sends the next report to the leader."""
ACCRUE_TIMER = "accounting-accrue"
"""The timer that charges the usage of live tasks."""
COLLECT_US = 100_000
"""The least time for which changes are collected before a report."""
RETRY_US = 10 * SECOND_US
"""The pause before an unconfirmed report is repeated."""
ACCRUE_US = 60 * SECOND_US
"""Interval at which live tasks are charged."""
MAX_UNCONFIRMED = 50_000
"""Limit on ended tasks that wait for confirmation. The rows of the shortest are then dropped, because the masters
are least likely to list those as running. Their usage is still counted."""


class _Sent(NamedTuple):
    """A report that waits for its confirmation, and the keys of its rows."""

    message: ReportHistory
    ended: list[int]
    usage: list[UsageKey]


class Accountant:
    """The extension of an agent that records its tasks and their usage for the history. It does nothing until a leader
    has said that it keeps a history.
    """

    def __init__(self, agent: Agent) -> None:
        self._settings = agent.settings
        self._registration = agent.registration
        self._workload = agent.workload
        self._reports = agent.reports
        self._state = AccountingState()
        self.enabled = False
        self.usage = UsageCounters()
        #: The unconfirmed ended tasks by number, oldest first.
        self.ended: dict[int, TaskHistory] = {}
        #: The numbers that have a record. It holds the rows since the number before.
        self._stored: set[int] = set()
        self.dropped = 0
        """Rows dropped since the agent started."""
        self._newest = 0
        self._unreported_runs: dict[TaskRun, None] = {}
        self._unconfirmed_usage: dict[UsageKey, None] = {}
        self._sent: _Sent | None = None
        self._report_is_due = self._accrual_is_due = False
        self._pause_until_us = 0

    @property
    def is_settled(self) -> bool:
        """Whether the masters have confirmed everything."""
        return not (self.ended or self._unreported_runs or self._unconfirmed_usage or self._sent)

    @on_event("recovered")
    def load(self, ctx: Context, records: Mapping[str, Record]) -> None:
        """Restore the records."""
        for key, record in sorted(pair for pair in records.items() if pair[0].startswith(KEY)):
            assert isinstance(record, UserRecord)
            if key.startswith(TASK_PREFIX):
                last = int(key.removeprefix(TASK_PREFIX))
                rows = msgpack.decode(record.data, type=list[TaskHistory])
                self.ended.update(enumerate(rows, last + 1 - len(rows)))
                self._stored.add(last)
            elif key.startswith(USAGE_PREFIX):
                row = msgpack.decode(record.data, type=UsageHistory)
                self.usage.rows[row.day, row.principal, row.role] = row
            elif key == KEY:
                self._state = msgpack.decode(record.data, type=AccountingState)
        self.enabled = self._state.enabled
        self._newest = max(self._state.counted, max(self.ended, default=0))
        self._unconfirmed_usage = dict.fromkeys(self.usage.rows)
        if self.enabled and self._state.boot_id != self._settings.boot_id:
            self._count(ctx, accrued_us=ctx.now_us)  # the tasks ended with the host, at an unknown time
        self._watch_live_tasks(ctx)

    @on_event("registered")
    def on_registered(self, ctx: Context, message: Registered) -> None:
        """Follow the leader's setting, and repeat an unconfirmed report."""
        if message.keeps_history != self.enabled:
            self.enabled = message.keeps_history
            self._count(ctx, accrued_us=ctx.now_us)
            self._watch_live_tasks(ctx)
        self._report_is_due = False
        self._report_later(ctx)

    def _watch_live_tasks(self, ctx: Context) -> None:
        self._unreported_runs.clear()
        for run in self._workload.runs() if self.enabled else ():
            if not run.stream.terminal:
                self.note(ctx, run)

    @on_event("task_launched")
    def launched(self, ctx: Context, run: TaskRun, request: RunTasks) -> None:
        """Record a new task."""
        if self.enabled:
            run.origin = request.origin
            ctx.debug("task_launched", task=run.task.task_id, framework=run.framework_id)
            self.note(ctx, run)

    @on_event("task_updated")
    def note(self, ctx: Context, run: TaskRun, status: Status | TaskOutcome | None = None) -> None:
        """Record a task's new state, while `enabled`. Its end is persisted in the same transaction as its status."""
        if not self.enabled:
            return
        if run.stream.terminal:
            self._add_ends(ctx, [(run, self._row(ctx, run, status))])
        else:
            self._unreported_runs[run] = None
            self._accrue_later(ctx)
            self._report_later(ctx)

    @on_event("array_finished")
    def note_array(self, ctx: Context, ended: Sequence[tuple[TaskRun, Status]]) -> None:
        """Like `note`, with one record for all."""
        if self.enabled:
            first = self._row(ctx, *ended[0])
            self._add_ends(ctx, [(run, instance_row(first, run, status)) for run, status in ended])

    def _add_ends(self, ctx: Context, ended: Sequence[tuple[TaskRun, TaskHistory]]) -> None:
        for run, row in ended:
            self._unreported_runs.pop(run, None)
            self._newest += 1
            self.ended[self._newest] = row
            ctx.debug("task_ended", task=row.task_id, framework=row.framework_id, state=row.state, launch=row.cause)
        self._stored.add(self._newest)
        _persist(ctx, _task_key(self._newest), [row for _, row in ended])
        self._report_later(ctx)

    def _row(self, ctx: Context, run: TaskRun, status: Status | TaskOutcome | None = None) -> TaskHistory:
        info = self._workload.frameworks[run.framework_id].info
        return task_row(run, info, (self._registration.agent_id, self._settings.hostname), ctx.now_us, status)

    # -- usage --------------------------------------------------------------------------------------------------------

    def _accrue_later(self, ctx: Context) -> None:
        if not self._accrual_is_due:
            self._accrual_is_due = True
            ctx.set_timer(ACCRUE_TIMER, ACCRUE_US)

    @timer(ACCRUE_TIMER)
    def on_accrue_timer(self, ctx: Context, _rest: str) -> None:
        """Charge the live tasks, so that a service counts on each day on which it runs."""
        self._accrual_is_due = False
        self._reports.send_batch(ctx)  # so that every task is either live or has its row
        live = [run for run in self._workload.runs() if not run.stream.terminal]
        if live and self.enabled:
            for run in live:
                row = replace(self._row(ctx, run), seen_us=run.held_until_us(ctx.now_us))
                self.usage.charge(row, self._state.accrued_us)
            self._count(ctx, accrued_us=ctx.now_us)
            self._accrue_later(ctx)
            self._report_later(ctx)

    def _count(self, ctx: Context, accrued_us: int = 0) -> None:
        """Add the newly ended tasks to the counters, and persist these together with the AccountingState."""
        before = self._state
        for number in range(before.counted + 1, self._newest + 1):
            self.usage.charge(self.ended[number], before.accrued_us)
        self._state = AccountingState(
            self.enabled, self._newest, accrued_us or before.accrued_us, self._settings.boot_id
        )
        if self._state != before:
            _persist(ctx, KEY, self._state)
        for key in self.usage.changed:
            _persist(ctx, _usage_key(key), self.usage.rows[key])
        self._unconfirmed_usage |= self.usage.changed
        self.usage.changed.clear()

    # -- reports ------------------------------------------------------------------------------------------------------

    def _report_later(self, ctx: Context) -> None:
        if not self._report_is_due and self.enabled and not self.is_settled:
            self._report_is_due = True
            ctx.set_timer(REPORT_TIMER, max(COLLECT_US, self._pause_until_us - ctx.now_us))

    @timer(REPORT_TIMER)
    def on_report_timer(self, ctx: Context, _rest: str) -> None:
        """Send the next report, or repeat the unconfirmed one."""
        self._count(ctx)
        if len(self.ended) > MAX_UNCONFIRMED:
            durations_us = {number: row.ended_us - row.launched_us for number, row in self.ended.items()}
            excess = sorted(durations_us, key=durations_us.__getitem__)[:-MAX_UNCONFIRMED]
            self.dropped += len(excess)
            self._forget(ctx, excess)
            ctx.warn("history_dropped", tasks=len(excess), text="no majority of the masters stores this agent's tasks")
        self._report_is_due = self.enabled and not self.is_settled
        if self._report_is_due:
            ctx.set_timer(REPORT_TIMER, RETRY_US)
            if self._registration.connected:
                self._sent = self._sent or self._next_report(ctx)
                ctx.send(self._registration.master, self._sent.message)

    def _next_report(self, ctx: Context) -> _Sent:
        ended = list(islice(self.ended, MAX_ROWS))
        usage = list(islice(self._unconfirmed_usage, MAX_ROWS))
        tasks = [self.ended[number] for number in ended]
        for run in list(islice(self._unreported_runs, MAX_ROWS - len(ended))):
            del self._unreported_runs[run]
            if not run.stream.terminal:  # otherwise its end is not on disk yet
                tasks.append(self._row(ctx, run))
        clock = ctx.wall_clock()
        if clock.ahead_us:
            tasks = [by_wall_clock(task, clock) for task in tasks]
        rows = HistoryRows(tuple(tasks), tuple(self.usage.rows[key] for key in usage))
        return _Sent(ReportHistory(ctx.rng.getrandbits(62), rows), ended, usage)

    @handles(HistoryConfirmed, sender=Sender.LEADER)
    def on_confirmed(self, ctx: Context, _sender: Address, message: HistoryConfirmed) -> None:
        sent = self._sent
        if sent is None or message.number != sent.message.number:
            return
        self._sent = None
        self._forget(ctx, sent.ended)
        for key, row in zip(sent.usage, sent.message.rows.usage, strict=True):
            if self.usage.rows[key] is row:
                del self._unconfirmed_usage[key]
        oldest_day = ctx.now_us // DAY_US - MAX_DAYS - 1  # no later charge reaches back further
        for key in [key for key in self.usage.rows if key[0] < oldest_day and key not in self._unconfirmed_usage]:
            del self.usage.rows[key]
            ctx.persist(_usage_key(key), None)
        is_behind = len(sent.message.rows.tasks) == MAX_ROWS
        self._pause_until_us = ctx.now_us + (0 if is_behind else message.pause_ms * 1_000)
        self._report_is_due = False
        ctx.cancel_timer(REPORT_TIMER)
        self._report_later(ctx)

    def _forget(self, ctx: Context, numbers: list[int]) -> None:
        for number in numbers:
            self.ended.pop(number, None)
            if number in self._stored:
                self._stored.remove(number)
                ctx.persist(_task_key(number), None)


def _persist(ctx: Context, key: str, value: AccountingState | list[TaskHistory] | UsageHistory) -> None:
    """Persist opaque data: a release without a history ignores it, but would refuse to start on an unknown class."""
    ctx.persist(key, UserRecord(msgpack.encode(value)))


def _task_key(number: int) -> str:
    return f"{TASK_PREFIX}{number:012d}"


def _usage_key(key: UsageKey) -> str:
    day, principal, role = key
    return f"{USAGE_PREFIX}{day}/{role} {principal}"
