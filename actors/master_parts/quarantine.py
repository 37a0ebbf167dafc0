"""Quarantines hosts that fail every task quickly. Such a host always looks free, and would consume whole batches.

A framework can make its tasks fail wherever it likes, so its evidence counts only for itself: the host is withheld from
that framework. The host is quarantined for all frameworks only on the independent evidence of two. Both measures end
after a time, so that a repaired host returns by itself. Nothing is persisted: a new leader gathers evidence anew.
(Spark: excludeOnFailure; Hadoop: blacklisting by job, then by cluster.)
"""

from collections import Counter, deque
from dataclasses import dataclass, field
from itertools import islice

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.suspects import (
    MAX_STREAK,
    Blame,
    QuickFailure,
    Suspect,
    hosts_at_fault,
    quick_failure_us,
    successes,
    worked,
)
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.messages.values import Condition

CONDITION = "quarantine"
"""The kind of the condition that a quarantined agent has."""
JUDGE_INTERVAL_US = 250_000
"""The interval at which frameworks with long failure streaks are judged."""
MAX_JUDGED = 10
"""The most frameworks whose failure streaks are judged in one turn."""
MAX_COMPARED = 100
"""The most agents on which a framework may have long failure streaks and still be judged. With more, its own work is at
fault.
"""
EVIDENCE_WAIT_US = 5 * SECOND_US
"""How long after a framework's last failure its other tasks are watched for successes."""
MAX_BLAMES = 64
"""The most frameworks from which one agent is withheld."""
MAX_DOUBLINGS = 5
"""The most times that the length of a host's quarantine doubles (exponential back-off)."""
FORGET_US = 3_600 * SECOND_US
"""The time after its last failure or measure at which a host's failure streak is forgotten."""
FORGET_INTERVAL_US = 60 * SECOND_US
"""The interval between checks for failure streaks to forget."""
TALLY_US = 600 * SECOND_US
"""The time without a failure after which a framework's earlier failures no longer count."""
MAX_SHARE = 3
"""The limit on quarantined agents: at most one in this many."""


@dataclass(slots=True)
class _Tally:
    """The quick failures of one framework: all, and those that are part of each agent's streak."""

    last_us: int = 0
    total: int = 0
    streaks: Counter[AgentId] = field(default_factory=Counter)


class Quarantine(TermPart):
    """The leader's part that withholds or quarantines hosts on which tasks keep failing quickly. `Tasks` calls `failed`
    for failed tasks, and `succeeded` while there are suspects.
    """

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        super().__init__(tables)
        self.suspects = tables.cluster.suspects
        self.offers = offers
        self._tallies: dict[FrameworkId, _Tally] = {}
        #: frameworks with a long streak that have yet to be judged, each with its latest failure
        self._open: dict[FrameworkId, QuickFailure] = {}

    # -- evidence

    def failed(self, ctx: Context, framework: FrameworkEntry, task: TaskEntry) -> None:
        """Add a task that has just ended to its agent's streak, if it failed quickly."""
        duration_us = quick_failure_us(task)
        if duration_us is None or not self.settings.quarantine_failures:
            return
        suspect = self.suspects.setdefault(task.agent_id, Suspect())
        tally = self._tallies.setdefault(task.framework_id, _Tally())
        if len(suspect.streak) >= MAX_STREAK and (evicted := self._uncount(suspect.streak.popleft())):
            evicted.total -= 1
        suspect.streak.append(QuickFailure(task, framework, duration_us))
        suspect.last_us = tally.last_us = ctx.now_us
        tally.total += 1
        tally.streaks[task.agent_id] += 1
        self.timers.arm(ctx, "suspects", FORGET_INTERVAL_US)
        if tally.streaks[task.agent_id] >= self.settings.quarantine_failures:
            self._open[task.framework_id] = suspect.streak[-1]
            self.timers.arm(ctx, "judge", JUDGE_INTERVAL_US)
        if tally.streaks[task.agent_id] == tally.total == 2 * self.settings.quarantine_failures:
            self._try_elsewhere(ctx, task)

    def _try_elsewhere(self, ctx: Context, task: TaskEntry) -> None:
        """Keep the host from the job for a moment. On a full cluster the job would get back just what its failures
        free, and never show whether it works on another host."""
        self.scheduling.steer_away(task.framework_id, task.role, task.agent_id, ctx.now_us + EVIDENCE_WAIT_US)

    def succeeded(self, ctx: Context, task: TaskEntry) -> None:
        """Record that a task has worked: the failures that were launched before it on its agent say nothing about the
        host.
        """
        suspect = self.suspects.get(task.agent_id)
        if suspect is not None and any(failure.task.number < task.number for failure in suspect.streak):
            later = [failure for failure in suspect.streak if failure.task.number > task.number]
            self.release(ctx, task.agent_id, "a task has worked there")
            if later:
                self.suspects[task.agent_id] = Suspect(deque(later), suspect.last_us)
            for failure in later:
                self._tallies.setdefault(failure.task.framework_id, _Tally()).streaks[task.agent_id] += 1

    def _uncount(self, failure: QuickFailure) -> _Tally | None:
        tally = self._tallies.get(failure.task.framework_id)
        agent_id = failure.task.agent_id
        if tally is not None:
            tally.streaks[agent_id] -= 1
            if tally.streaks[agent_id] <= 0:
                del tally.streaks[agent_id]
        return tally

    def _note_survivors(self, ctx: Context, agent_id: AgentId) -> None:
        """Count the agent's newest task that has outlived its streak as a success."""
        agent = self.cluster.agents.get(agent_id)
        suspect = self.suspects[agent_id]
        if agent is not None and (task := next(worked(reversed(agent.tasks), suspect.outlive_us(), ctx.now_us), None)):
            self.succeeded(ctx, task)

    # -- judgement

    @timer("judge")
    def judge(self, ctx: Context, _rest: str) -> None:
        """Judge the frameworks with long streaks in turn, until each has had no failure for a while."""
        for framework_id in list(islice(self._open, MAX_JUDGED)):
            failure = self._open.pop(framework_id)
            tally = self._tallies.get(framework_id)
            if tally is None:
                continue
            wait_us = self._judge(ctx, failure, tally)
            if ctx.now_us - tally.last_us < wait_us:
                self._open[framework_id] = failure
        if self._open:
            self.timers.arm(ctx, "judge", JUDGE_INTERVAL_US)

    def _judge(self, ctx: Context, failure: QuickFailure, tally: _Tally) -> int:
        """Blame or clear the agents with the framework's long streaks. Returns how long more evidence is awaited."""
        framework_id = failure.task.framework_id
        long = [agent_id for agent_id, length in tally.streaks.items() if length >= self.settings.quarantine_failures]
        if len(long) > MAX_COMPARED:
            return 0
        for agent_id in long:
            self._note_survivors(ctx, agent_id)
        streaks = {
            agent_id: tally.streaks[agent_id]
            for agent_id in long
            if tally.streaks[agent_id] >= self.settings.quarantine_failures
        }
        if not streaks:
            return 0
        outlive_us = max(self.suspects[agent_id].outlive_us() for agent_id in streaks)
        others = max(0, tally.total - sum(streaks.values()))
        at_fault = hosts_at_fault(streaks, others, successes(failure, outlive_us, ctx.now_us))
        for agent_id in at_fault or ():
            self._blame(ctx, agent_id, failure.framework, streaks[agent_id])
        for agent_id in streaks if at_fault is None and len(streaks) > 1 else ():
            if self.suspects[agent_id].blames.pop(framework_id, None):
                self._enforce(ctx, agent_id, "the same work fails on other hosts too")
        return outlive_us + EVIDENCE_WAIT_US

    def _blame(self, ctx: Context, agent_id: AgentId, framework: FrameworkEntry, count: int) -> None:
        suspect = self.suspects[agent_id]
        framework_id = framework.framework_id
        before = suspect.blames.get(framework_id)
        failure = next(failure for failure in reversed(suspect.streak) if failure.framework is framework)
        if before is not None and failure.task.launched_us < before.until_us:
            return  # no task was tried since the last measure ended
        if before is None and len(suspect.blames) >= MAX_BLAMES:
            del suspect.blames[next(iter(suspect.blames))]
        until_us = ctx.now_us + (self.settings.quarantine_ms * 1_000 << min(suspect.periods, MAX_DOUBLINGS))
        suspect.periods += 1
        since_us = failure.task.launched_us if before is None else before.since_us
        suspect.blames[framework_id] = Blame(framework, failure, since_us, until_us)
        cause = f"{count} tasks in a row failed there quickly, while the same work succeeds on other hosts"
        self.journal.add(ctx, "agent-withheld", cause, agent_id, framework_id)
        ctx.warn("agent_withheld", agent=agent_id, framework=framework_id, text=cause)
        quarantined = sum(1 for suspect in self.suspects.values() if suspect.until_us)
        is_independent = suspect.has_independent_blames(self.cluster.access.team_of)
        if is_independent and (quarantined + 1) * MAX_SHARE <= len(self.cluster.agents):
            suspect.until_us = until_us
        self._enforce(ctx, agent_id, "")

    # -- measures

    def _enforce(self, ctx: Context, agent_id: AgentId, why_ended: str) -> None:
        """Make the withheld offers and the agent's condition agree with its record, and set the timer of their end."""
        suspect = self.suspects.get(agent_id, Suspect())
        agent = self.cluster.agents.get(agent_id)
        ends_us = {name: blame.until_us for name, blame in suspect.blames.items() if blame.until_us > ctx.now_us}
        if suspect.until_us <= ctx.now_us or not suspect.has_independent_blames(self.cluster.access.team_of):
            suspect.until_us = 0
        if ends_us:
            self.cluster.withheld[agent_id] = frozenset(ends_us)
        else:
            self.cluster.withheld.pop(agent_id, None)
        if next_us := min(filter(None, (suspect.until_us, *ends_us.values())), default=0):
            self.timers.reset(ctx, f"quarantine:{agent_id}", next_us - ctx.now_us)
        if agent is None:
            return
        if bool(suspect.until_us) != (agent.quarantine is not None):
            self._set_condition(ctx, agent, suspect, why_ended)
        outstanding = self.outstanding.on_agent(agent_id)
        void = [held.offer.offer_id for held in outstanding if suspect.until_us or held.framework_id in ends_us]
        self.offers.rescind(ctx, void, "agent-not-ready")
        self.offers.schedule_allocation(ctx)

    def _set_condition(self, ctx: Context, agent: AgentEntry, suspect: Suspect, why_ended: str) -> None:
        text = f"the host fails the tasks of {len(suspect.blames)} jobs quickly, which succeed on other hosts"
        agent.quarantine = (
            Condition(CONDITION, text, ctx.now_us - agent.shift_us, blocks_launches=True) if suspect.until_us else None
        )
        kind, cause = ("agent-quarantined", text) if suspect.until_us else ("agent-released", why_ended)
        self.journal.add(ctx, kind, cause, agent.agent_id)
        ctx.warn(kind.replace("-", "_"), agent=agent.agent_id, text=cause)
        self.cluster.changes.note(("agent", agent.agent_id))
        if agent.connected:
            self.scheduling.set_agent_active(agent.agent_id, agent.ready)

    @timer("quarantine")
    def try_again(self, ctx: Context, agent_id: str) -> None:
        """End a quarantine or withholding whose time has run out. The streak stays, so the next failure brings a longer
        one.
        """
        self._enforce(ctx, AgentId(agent_id), "the quarantine is over; the next tasks show whether the host works")

    def release(self, ctx: Context, agent_id: AgentId, why: str) -> None:
        """Forget the agent's streak, and end all measures against it."""
        suspect = self.suspects.pop(agent_id, None)
        if suspect is not None:
            for failure in suspect.streak:
                self._uncount(failure)
            if suspect.periods:
                self._enforce(ctx, agent_id, why)

    @timer("suspects")
    def forget(self, ctx: Context, _rest: str) -> None:
        """Forget old streaks and tallies, and the streaks of agents on which a task has kept running since."""
        for agent_id, suspect in list(self.suspects.items()):
            last_us = max((suspect.last_us, *(blame.until_us for blame in suspect.blames.values())))
            if ctx.now_us - last_us > FORGET_US or agent_id not in self.cluster.agents:
                self.release(ctx, agent_id, "no task has failed there for an hour")
            elif len(suspect.streak) >= self.settings.quarantine_failures:
                self._note_survivors(ctx, agent_id)
        for framework_id, tally in list(self._tallies.items()):
            if ctx.now_us - tally.last_us > TALLY_US:
                tally.total = tally.streaks.total()
                if not tally.total:
                    del self._tallies[framework_id]
        if self.suspects or self._tallies:
            self.timers.arm(ctx, "suspects", FORGET_INTERVAL_US)
