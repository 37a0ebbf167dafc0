"""Carries out the preemptions that the scheduler core plans (scheduling/preemption/).

A periodic pass asks the core for plans, claims their hosts, and kills their victims. A preemption claims all hosts that
it needs at once, and a host has one claim, so preemptions cannot deadlock.

Nothing here is persisted. The agents complete the kills, and a new leader plans again.
"""

from collections import deque
from collections.abc import Iterator
from operator import itemgetter, neg
from typing import NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.kills import Kills
from mesos_actor.actors.master_parts.offers import CLAIMS_PASS_US, Offers
from mesos_actor.actors.master_parts.scheduling import (
    Cause,
    Claim,
    Host,
    PreemptionPlan,
    PreemptionSearch,
    QueueEntry,
    Vector,
)
from mesos_actor.actors.master_parts.sharing.host_facts import sidecars_on
from mesos_actor.actors.master_parts.sharing.victim_costs import minimum_for
from mesos_actor.actors.master_parts.state.entries import AgentEntry, ExecutorEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.master_parts.voluntary_stops import VoluntaryStops
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.messages.agents import ShutdownExecutor
from mesos_actor.protocol.messages.scheduler import VoluntaryStop
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.resources.bundle import Resources

VICTIMS_PER_PASS = 2_000
"""The most victims of one preemption that a pass asks to end. More would delay the leader's heartbeats."""
RETRY_US = SECOND_US
"""Pause after a plan that found nothing."""
ANSWER_US = 2 * SECOND_US
"""How long a claim outlasts its victims."""
KILL_SLACK_US = 10 * SECOND_US
"""How long a claim waits for its victims beyond the longest grace period."""
MAX_PAUSE_US = 300 * SECOND_US
"""The longest pause in the exponential back-off of an owner whose preemptions were of no use."""
_REASONS = {
    Cause.GUARANTEE: "is guaranteed",
    Cause.PRIORITY: "has a higher priority",
    Cause.FAIR_SHARE: "is within its fair share",
    Cause.REPLACEMENT: "replaces an instance of a running service",
    Cause.RESCUE: "could not start otherwise",
}
"""The text for each cause of a preemption, which completes "for a task that"."""


class BackoffKey(NamedTuple):
    """The principal and role that must back off after a preemption that was of no use."""

    principal: str
    role: str

    @classmethod
    def of(cls, job: QueueEntry) -> BackoffKey:
        return cls(job.preferences.principal, job.role)


class Pause(NamedTuple):
    """An owner's preemption back-off: the number of useless preemptions in a row, and the time when the next
    may begin.
    """

    failures: int = 0
    until_us: int = 0


class Victim(NamedTuple):
    """A task or a custom executor that a preemption must end."""

    agent_id: AgentId
    job: QueueEntry
    subject: TaskEntry | ExecutorEntry
    unreserved: Resources = Resources()
    """What its end will free in its role's quota."""
    sidecars: tuple[TaskEntry, ...] = ()

    def has_ended(self) -> bool:
        """Whether the victim has ended. A task that is queued for resources has not."""
        return not (self.subject.is_live if isinstance(self.subject, TaskEntry) else self.subject.held)


class Preemption(msgspec.Struct, eq=False):
    """The state of one preemption in progress: its job, its claims on hosts, and its victims."""

    job: QueueEntry
    cause: Cause
    began_us: int
    deadline_us: int
    #: the job's `accepts` at the beginning
    accepts: int
    claims: dict[Host, Claim] = {}
    #: the victims that have not ended yet
    victims: list[Victim] = []
    #: those of them that were not yet asked to end
    unasked: deque[Victim] = msgspec.field(default_factory=deque)
    #: whether the victims were told to end at once
    is_forced: bool = False
    #: whether it only frees lent guarantees, and claims nothing
    is_recall: bool = False
    #: whether tasks were spared only for their age, so that a later plan may find more
    is_partial: bool = False

    @property
    def is_for_fair_share(self) -> bool:
        return self.cause in (Cause.FAIR_SHARE, Cause.RESCUE)


class Evictions:
    """A helper that ends the victims of preemptions: first with their grace periods, and then at once."""

    def __init__(self, tables: TermTables, offers: Offers, kills: Kills) -> None:
        self._tables = tables
        self._cluster = tables.cluster
        self._state = tables.scheduling.state
        self._offers = offers
        self._kills = kills

    def begin(self, ctx: Context, preemption: Preemption, plan: PreemptionPlan) -> None:
        """Take back the plan's offers, and ask the first of its tasks and executors to end."""
        for host, _, occupants in plan.hosts:
            sidecars_of = sidecars_on(self._cluster.agents[host.agent_id])
            for occupant in occupants:
                subject = occupant.subject
                if occupant.kind == "offer":
                    self._rescind(ctx, occupant.job, host.agent_id)
                if not isinstance(subject, TaskEntry | ExecutorEntry):
                    continue

                sidecars = tuple(sidecars_of[subject]) if isinstance(subject, TaskEntry) else ()
                victim = Victim(host.agent_id, occupant.job, subject, occupant.resources.unreserved(), sidecars)
                if occupant.job.preferences.is_service:  # its minimum was checked for this moment
                    preemption.unasked.appendleft(victim)
                else:
                    preemption.unasked.append(victim)
                preemption.victims.append(victim)
                # A sidecar should end with its main task. One that only has a sidecar's name is killed at the limit.
                preemption.victims += (Victim(host.agent_id, occupant.job, sidecar) for sidecar in sidecars)
        self.ask(ctx, preemption)

    def _rescind(self, ctx: Context, job: QueueEntry, agent_id: AgentId) -> None:
        offers = self._tables.outstanding.on_agent(agent_id)
        own = (held for held in offers if (held.framework_id, held.offer.role) == (job.framework_id, job.role))
        self._offers.rescind(ctx, [held.offer.offer_id for held in own], "quota")

    def ask(self, ctx: Context, preemption: Preemption) -> None:
        """Ask the next `VICTIMS_PER_PASS` victims to end, each executor with its tasks."""
        for _ in range(min(len(preemption.unasked), VICTIMS_PER_PASS)):
            victim = preemption.unasked.popleft()
            if victim.agent_id in self._cluster.agents and victim.job.framework_id in self._state.frameworks:
                self._ask(ctx, preemption, victim)

    def _ask(self, ctx: Context, preemption: Preemption, victim: Victim) -> None:
        subject = victim.subject
        framework_id = victim.job.framework_id
        agent = self._cluster.agents[victim.agent_id]
        if isinstance(subject, ExecutorEntry) and not subject.held:  # its id may be a new executor's by now
            return

        cause = self._describe_cause(preemption, victim)
        for task in _tasks_of(agent, framework_id, subject):
            if task.is_live and not agent.is_ending(task):
                self._tables.journal.add(ctx, "task-preempted", cause, agent.agent_id, framework_id, task.task_id)
                ctx.log("task_preempted", task=task.task_id, framework=framework_id, by=preemption.job.framework_id)
                self._kill(ctx, task)
        if isinstance(subject, ExecutorEntry):
            subject.preempted_until_us = preemption.deadline_us
            ctx.send(agent.address, ShutdownExecutor(self._tables.term.number, framework_id, subject.info.executor_id))
            return

        # The victim may have finished already, and any task of its queue may have the resources by now.
        for task in (queued for first in (subject, *victim.sidecars) for queued in first.queue if queued.is_live):
            preemption.victims.append(Victim(agent.agent_id, victim.job, task))
            if not agent.is_ending(task):
                self._kill(ctx, task)

    def _kill(self, ctx: Context, task: TaskEntry) -> None:
        task.killed_by = PREEMPTION
        self._kills.kill(ctx, task, -1)

    def _describe_cause(self, preemption: Preemption, victim: Victim) -> str:
        cause = preemption.cause
        if self._state.outranks(preemption.job, victim.job):
            cause = Cause.PRIORITY

        role = preemption.job.role
        is_seen = self._cluster.access.may_see_role(victim.job.preferences.principal, role)
        whose = f"in role '{role}'" if is_seen else "of another team"
        return f"for a task {whose} that {_REASONS[cause]}"

    def follow(self, ctx: Context, preemption: Preemption) -> None:
        """Forget the victims that have ended. When the longest grace period is over, end the others at once, whatever
        delays they have asked for. A custom executor that keeps its task is killed."""
        preemption.victims = [victim for victim in preemption.victims if not victim.has_ended()]
        limit_us = preemption.began_us + self._tables.settings.preemption_max_grace_ms * 1_000
        if preemption.is_forced or preemption.unasked or ctx.now_us < limit_us:
            return

        preemption.is_forced = True
        for victim in preemption.victims:
            agent = self._cluster.agents.get(victim.agent_id)
            subject = victim.subject
            if agent is None or not agent.connected:
                continue
            if isinstance(subject, TaskEntry) and not subject.executor_id:
                self._kills.kill(ctx, subject, 0)
            else:
                name = subject.executor_id if isinstance(subject, TaskEntry) else subject.info.executor_id
                request = ShutdownExecutor(self._tables.term.number, victim.job.framework_id, name, preempt=True)
                ctx.send(agent.address, request)


def _tasks_of(agent: AgentEntry, framework_id: FrameworkId, subject: TaskEntry | ExecutorEntry) -> list[TaskEntry]:
    """The task itself, or the executor's tasks that hold resources."""
    if isinstance(subject, TaskEntry):
        return [subject]
    own = (task for task in agent.tasks if task.framework_id == framework_id and task.held)
    return [task for task in own if task.executor_id == subject.info.executor_id]


class Preemptor(TermPart):
    """The leader's part that begins, tracks and ends preemptions."""

    def __init__(self, tables: TermTables, offers: Offers, kills: Kills, stops: VoluntaryStops) -> None:
        super().__init__(tables)
        self._stops = stops
        self._offers = offers
        self._state = tables.scheduling.state
        self._evictions = Evictions(tables, offers, kills)
        self.preemptions: dict[QueueEntry, Preemption] = {}
        self.pauses: dict[BackoffKey, Pause] = {}
        #: waiting job -> when to plan a preemption for it again
        self._retries_us: dict[QueueEntry, int] = {}
        #: preemptions that are over, but whose victims have not all ended: their longest grace period still holds
        self._finishing: list[Preemption] = []

    @timer("claims")
    def run_pass(self, ctx: Context, _rest: str) -> None:
        self.cluster.flush()
        for preemption in self._finishing:
            self._evictions.follow(ctx, preemption)
        self._finishing = [finishing for finishing in self._finishing if finishing.victims and not finishing.is_forced]

        for preemption in list(self.preemptions.values()):
            self._evictions.follow(ctx, preemption)
            if self._is_over(ctx, preemption):
                self._end(ctx, preemption)
                self._pause_if_useless(ctx, preemption)
            elif self._may_grow(ctx, preemption):
                self._end(ctx, preemption)  # this pass plans again, and counts its victims first
            else:
                self._evictions.ask(ctx, preemption)
        self._forget_old_pauses(ctx)

        # Early in a term, agents that have not reported yet may have free capacity.
        is_finished = self._state.facts.is_recovering(ctx.now_us) or self._plan_all(ctx)
        if self.preemptions or self._finishing or not is_finished:
            self.timers.arm(ctx, "claims", CLAIMS_PASS_US)

    def _forget_old_pauses(self, ctx: Context) -> None:
        busy = {BackoffKey.of(job) for job in self.preemptions}
        for owner, pause in list(self.pauses.items()):
            if owner not in busy and ctx.now_us >= pause.until_us + MAX_PAUSE_US:
                del self.pauses[owner]

    # -- beginning

    def _plan_all(self, ctx: Context) -> bool:
        """Plan and begin preemptions. Returns whether the work sufficed for all waiting jobs."""
        min_age_us = self.settings.preemption_min_age_ms * 1_000
        search = PreemptionSearch(self._state, ctx.now_us, ctx.rng, min_age_us, self._underway)
        self._recall_guarantees(ctx, search)

        self._retries_us = {job: self._retries_us.get(job, 0) for job in search.applicants(self.preemptions)}
        for job, retry_us in sorted(self._retries_us.items(), key=itemgetter(1)):
            if retry_us > ctx.now_us or not search.has_work_left:
                break
            if job not in self._state.waiting or ctx.now_us < self.pauses.get(BackoffKey.of(job), Pause()).until_us:
                continue

            plan = None if self._is_reclaiming_for_queue(job) else search.reclaim(job)
            plan = plan or search.preempt(job)
            if plan is None:
                self._retries_us[job] = ctx.now_us + RETRY_US
            else:
                self._retries_us[job] = ctx.now_us
                if self._confirm_minimums(ctx, plan):
                    self._begin(ctx, plan)
        return search.has_work_left

    def _confirm_minimums(self, ctx: Context, plan: PreemptionPlan) -> bool:
        """Whether the hosts of the instances that the plan relies on have just answered. If not, plan again soon."""
        stops: dict[FrameworkId, list[VoluntaryStop]] = {}
        for victim in (victim for host in plan.hosts for victim in host.victims):
            minimum = minimum_for(self.cluster, victim, is_elastic=plan.is_elastic)
            if minimum and isinstance(victim.subject, TaskEntry) and victim.job not in plan.broken_minimums:
                stops.setdefault(victim.job.framework_id, []).append(VoluntaryStop(victim.subject.task_id, minimum))

        is_confirmed = True
        for service_id, wanted in stops.items():
            decision = self._stops.decide(ctx, self.cluster.frameworks[service_id], wanted)
            is_confirmed &= len(decision.permitted) == len(wanted)
        if not is_confirmed:
            self.timers.arm(ctx, "claims", CLAIMS_PASS_US)
        return is_confirmed

    def _is_reclaiming_for_queue(self, job: QueueEntry) -> bool:
        """Whether elastic work is yielding to another job of the same queue. That plan has capacity for equal jobs
        too."""
        others = (other for other, preemption in self.preemptions.items() if preemption.is_for_fair_share)
        return job.preferences.is_queued and any(other.parent is job.parent for other in others)

    def _recall_guarantees(self, ctx: Context, search: PreemptionSearch) -> None:
        if any(preemption.is_recall for preemption in self._finishing):
            return

        plan = search.recall(VICTIMS_PER_PASS)
        if plan is not None and self._confirm_minimums(ctx, plan):
            deadline_us = ctx.now_us + KILL_SLACK_US
            preemption = Preemption(plan.job, plan.cause, ctx.now_us, deadline_us, plan.job.accepts, is_recall=True)
            self._evictions.begin(ctx, preemption, plan)
            self._finishing.append(preemption)

    def _begin(self, ctx: Context, plan: PreemptionPlan) -> None:
        deadline_us = ctx.now_us + self.settings.preemption_max_grace_ms * 1_000 + KILL_SLACK_US
        preemption = Preemption(plan.job, plan.cause, ctx.now_us, deadline_us, plan.job.accepts)
        preemption.is_partial = plan.is_partial
        for service in plan.broken_minimums:
            self.cluster.frameworks[service.framework_id].minimum_broken_us = ctx.now_us
        preemption.claims = self.scheduling.claim(plan, ctx.now_us)
        self.preemptions[plan.job] = preemption
        self._offers.schedule_allocation(ctx)
        self._evictions.begin(ctx, preemption, plan)

    def _underway(self) -> Iterator[tuple[QueueEntry, Vector]]:
        """The changes of consumption that the preemptions under way will bring about."""
        for preemption in self.preemptions.values():
            yield from ((preemption.job, claim.load.vector) for claim in preemption.claims.values())
            for victim in preemption.victims:
                if victim.unreserved:
                    yield victim.job, tuple(map(neg, self._state.kinds.vector(victim.unreserved)))

    # -- ending

    def _is_over(self, ctx: Context, preemption: Preemption) -> bool:
        """Whether the claims were used, are no longer wanted, or have timed out."""
        if not preemption.victims:
            preemption.deadline_us = min(preemption.deadline_us, ctx.now_us + ANSWER_US)

        job = preemption.job
        claims = preemption.claims
        is_lost = any(self._state.hosts.get(host.agent_id) is not host or not host.active for host in claims)
        if is_lost or ctx.now_us >= preemption.deadline_us:
            return True

        # The job may have started in capacity that is kept for a planned start. The victims' capacity makes up for
        # that.
        if preemption.is_for_fair_share and preemption.victims and job.holds:
            return False
        if not any(any(claim.load.vector) for claim in claims.values()):
            return True
        return job not in self._state.waiting and not self.outstanding.count_of(job.framework_id)

    def _may_grow(self, ctx: Context, preemption: Preemption) -> bool:
        """Whether a preemption under way may take further victims. Tasks that reach their minimum age must not wait for
        the grace period of the earlier victims.
        """
        if not (preemption.is_partial and preemption.victims) or ctx.now_us < preemption.began_us + RETRY_US:
            return False
        if preemption.cause is Cause.RESCUE:  # it is for one task or gang, and a second plan might be refused
            return False
        is_capacity_kept = any(other is not preemption.job and not other.is_elastic for other in self._state.firm)
        return preemption.job in self._state.waiting and not is_capacity_kept

    def _end(self, ctx: Context, preemption: Preemption) -> None:
        """Release the claims, and spare the victims that were not asked yet."""
        spared = {subject for victim in preemption.unasked for subject in (victim.subject, *victim.sidecars)}
        preemption.victims = [victim for victim in preemption.victims if victim.subject not in spared]
        preemption.unasked.clear()
        self._finishing.append(preemption)

        del self.preemptions[preemption.job]
        self.scheduling.end_claims(preemption.claims)
        self._offers.schedule_allocation(ctx)

    def _pause_if_useless(self, ctx: Context, preemption: Preemption) -> None:
        """Make the job's owner back off if the job has launched nothing after its preemption."""
        owner = BackoffKey.of(preemption.job)
        failures = self.pauses.pop(owner, Pause()).failures
        if preemption.job.accepts == preemption.accepts:
            pause_us = min(MAX_PAUSE_US, SECOND_US << min(failures, 20))
            self.pauses[owner] = Pause(failures + 1, ctx.now_us + pause_us)
