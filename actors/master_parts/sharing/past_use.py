"""Persists the fair-share history (the scheduler core's past use) in the registry, so that the next leader continues
from it.

It is written when somebody's has grown by half since the last write, when the last task has ended, and hourly while
tasks run. So on a young cluster even seconds count, and the writes grow only with the logarithm of a user's time. Decay
needs no write, because the record has its time. The record also names the jobs with a firm planned start.
"""

from collections.abc import Mapping
from itertools import islice

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import after_commit, after_refusal, on_event, recovers, timer
from mesos_actor.actors.master_parts.scheduling import UsageKey
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.registry import Committed, PastUseRecord, ProposalRefused, SetPastUse

WHOLE = 10**15
"""The share of the whole cluster, in the unit of the registry's record of past use."""
GROWTH = 1.5
"""The factor by which a past use must have grown since the last write to cause a new write."""
NOTABLE_PART = 0.001
"""The fraction of the largest past use below which a use causes no write."""
MIN_CHECK_US = 2 * SECOND_US
"""The shortest interval between checks whether past use must be written."""
CHECK_US_PER_AVERAGE = 1_000
"""The least interval between checks, per stored average: many thousands of users are checked less often."""
MAX_UNWRITTEN_US = 3_600 * SECOND_US
"""The longest time between two writes of past use while tasks run."""
RETRY_US = 600 * SECOND_US
"""The pause after a refusal, whose cause lasts: a full disk."""
MAX_RECORD_BYTES = 512 << 10
"""The size limit of the record of past use. Beyond it, the smallest averages are left out."""
BYTES_PER_AVERAGE = 16
"""The estimated size of one average in the record, without the names of its role and principal."""
MAX_FIRM = 100
"""The most jobs with a firm planned start that the record names."""


class PastUseWriter(TermPart):
    """The leader's part that writes the roles' and users' past use to the registry. No other work waits for its writes,
    and it has no timer while the cluster has no tasks.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self.registry = registry
        self._state = tables.scheduling.state
        self._usage = self._state.usage
        self._written_firm: tuple[FrameworkId, ...] = ()
        self._written: Mapping[UsageKey, float] = {}
        self._written_us = tables.term.since_us
        self._launched_us = tables.term.since_us
        self._paused_until_us = 0

    @recovers(PastUseRecord)
    def recovered(self, ctx: Context, record: PastUseRecord) -> None:
        self._written = {(role, principal): value / WHOLE for role, principal, value in record.averages}
        self._written_us = min(ctx.now_us, record.time_us + self.term.ahead_us)
        self._usage.restore(self._written, self._written_us)
        self._written_firm = record.firm
        self._state.inherited_firm = set(record.firm)
        for job in list(self._state.waiting):
            self._state.inherit_position(job)

    def _firm(self) -> tuple[FrameworkId, ...]:
        return tuple(job.framework_id for job in islice(self._state.firm, MAX_FIRM))

    @on_event("allocated")
    def note_allocation(self, ctx: Context) -> None:
        """Note an allocation, which may have made a planned start firm."""
        if self._firm() != self._written_firm:
            self.timers.advance(ctx, "past-use", self._shortest_delay_us(ctx))

    @on_event("tasks_added")
    def note_tasks(self, ctx: Context) -> None:
        """Note that tasks were launched, or that an agent has reported some."""
        self._launched_us = ctx.now_us
        self.timers.advance(ctx, "past-use", self._shortest_delay_us(ctx))

    def _shortest_delay_us(self, ctx: Context) -> int:
        return max(MIN_CHECK_US, len(self._written) * CHECK_US_PER_AVERAGE, self._paused_until_us - ctx.now_us)

    @timer("past-use")
    def check(self, ctx: Context, _rest: str) -> None:
        averages = self._usage.averages(ctx.now_us)
        is_idle = not any(agent.tasks for agent in self.cluster.agents.values())
        is_due = bool(averages) and (is_idle or self._is_outdated(averages, ctx.now_us))
        is_due |= self._firm() != self._written_firm

        must_retry = False
        if is_due:
            must_retry = not self._write(ctx, averages)

        # Without a launch nobody's use grows faster than before, so the checks may become rarer.
        if must_retry or not is_idle:
            delay_us = min(MAX_UNWRITTEN_US, (ctx.now_us - self._launched_us) // 3)
            self.timers.arm(ctx, "past-use", max(delay_us, self._shortest_delay_us(ctx)))

    def _is_outdated(self, averages: Mapping[UsageKey, float], now_us: int) -> bool:
        if now_us - self._written_us >= min(MAX_UNWRITTEN_US, self._usage.half_life_us // 2):
            return True

        notable = NOTABLE_PART * max(averages.values())
        return any(value > max(notable, GROWTH * self._written.get(key, 0)) for key, value in averages.items())

    def _write(self, ctx: Context, averages: Mapping[UsageKey, float]) -> bool:
        """Propose a write of the averages. Returns whether the write was proposed."""
        if self.registry.pending.about("past-use") is not None:
            return False

        command = SetPastUse(ctx.now_us, largest_averages(averages), self._firm())
        if not self.registry.propose(ctx, "past-use", command):
            return False

        self._written = averages
        self._written_firm = command.firm
        return True

    @after_commit(SetPastUse)
    def written(self, _ctx: Context, operation: Operation, _committed: Committed) -> None:
        self._written_us = operation.proposed_us

    @after_refusal(SetPastUse)
    def refused(self, ctx: Context, _operation: Operation, refused: ProposalRefused) -> bool:
        if refused.reason not in ("not-leading", "stale-term"):
            self._written = {}
            self._paused_until_us = ctx.now_us + RETRY_US
            self.timers.reset(ctx, "past-use", RETRY_US)
        return True


def largest_averages(averages: Mapping[UsageKey, float]) -> tuple[tuple[str, str, int], ...]:
    """Return as many of the largest averages as fit in the registry's record."""
    kept = []
    size_bytes = 0
    for role, principal in sorted(averages, key=averages.__getitem__, reverse=True):
        size_bytes += len(role.encode()) + len(principal.encode()) + BYTES_PER_AVERAGE
        if size_bytes > MAX_RECORD_BYTES:
            break
        kept.append((role, principal, round(averages[role, principal] * WHOLE)))
    return tuple(kept)
