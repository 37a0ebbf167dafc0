"""Makes room by preemption for declared demand that has a guarantee, a higher priority, or less than its fair share.

A periodic pass plans for the waiting frameworks (victims.py), claims the agents in the allocator, and kills the
victims. A preemption claims all agents that it needs at once, and an agent has one claim, so preemptions cannot deadlock.

Nothing here is persisted. The agents complete the kills, and a new leader plans again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from operator import itemgetter

import msgspec
from msgspec.structs import replace

from ...protocol.ids import AgentId
from ...protocol.messages.agents import ShutdownExecutor
from ...protocol.ownership import PREEMPTION
from ..actor import SECOND_US, Context
from ..composition import timer
from ..inspection.consumption import in_offers
from ..master_parts.kills import Kills
from ..master_parts.offers import CLAIMS_PASS_US, Offers
from ..scheduling.elastic import count_elastic_work, has_guarantee, is_owed
from ..scheduling.host import Claim, Host
from ..scheduling.offers.workers import awaits_workers
from ..scheduling.preemption.elastic_victims import ElasticPlanner, ElasticTasks
from ..scheduling.preemption.victims import (
    Holding,
    Need,
    Site,
    Sites,
    VictimPlanner,
    has_not_ended,
    is_ending,
    tasks_of,
)
from ..scheduling.queue.nodes import QueueEntry, Waiting
from ..scheduling.queue.quota_book import Meter
from ..scheduling.state import SchedulingState
from ..scheduling.vectors import Vector, contains
from ..tables.entries import ExecutorEntry, TaskEntry
from ..tables.term_tables import TermPart, TermTables

VICTIMS_PER_PASS = 2_000
"""The victims of one preemption that a pass asks to end. More would delay the leader's heartbeats."""

Owner = tuple[str, str]
"""Who pauses after a useless preemption: a principal and a role."""


class Preemption(msgspec.Struct, eq=False):
    """The claims of one plan."""

    job: QueueEntry
    owner: Owner
    began_us: int
    deadline_us: int
    #: the job's `accepts` at the beginning
    accepts: int
    claims: dict[Host, Claim] = {}
    #: the tasks and executors that have not ended yet, with their agents
    victims: list[tuple[AgentId, Holding]] = []
    #: those that were not yet asked to end
    unasked: deque[tuple[AgentId, Holding]] = msgspec.field(default_factory=deque)
    #: whether the victims were told to end at once
    is_forced: bool = False
    #: whether they are elastic tasks, and no guarantee is the reason
    is_for_fair_share: bool = False
    #: whether it only frees lent guarantees, and claims nothing
    is_recall: bool = False
    #: whether tasks were spared only for their age, so that a later plan may find more
    is_partial: bool = False

    @classmethod
    def begin(cls, job: QueueEntry, owner: Owner, now_us: int, timeout_us: int) -> Preemption:
        return cls(job, owner, now_us, now_us + timeout_us, job.accepts)


class Evictions:
    """Ends the victims of preemptions: first with their grace periods, and then at once."""

    def __init__(self, tables: TermTables, state: SchedulingState, offers: Offers, kills: Kills) -> None:
        self.tables = tables
        self.cluster = tables.cluster
        self.state = state
        self.offers = offers
        self.kills = kills

    def begin(self, ctx: Context, preemption: Preemption, agent_id: AgentId, victim: Holding) -> None:
        """Take back an offer, or make a task or an executor a victim, for the next calls of `ask`."""
        if isinstance(victim.subject, str):
            self.offers.rescind(ctx, [victim.subject], "quota")
            return
        preemption.unasked.append((agent_id, victim))
        preemption.victims.append((agent_id, victim))
        # A sidecar should end with its main task. One that only has a sidecar's name is killed at the limit.
        preemption.victims += ((agent_id, Holding(victim.job, sidecar, (), ())) for sidecar in victim.sidecars)

    def ask(self, ctx: Context, preemption: Preemption) -> None:
        """Ask the next `VICTIMS_PER_PASS` victims to end, each executor with its tasks."""
        for _ in range(min(len(preemption.unasked), VICTIMS_PER_PASS)):
            agent_id, victim = preemption.unasked.popleft()
            if agent_id in self.cluster.agents and victim.job.framework_id in self.state.frameworks:
                self._ask(ctx, preemption, agent_id, victim)

    def _ask(self, ctx: Context, preemption: Preemption, agent_id: AgentId, victim: Holding) -> None:
        subject = victim.subject
        framework_id = victim.job.framework_id
        agent = self.cluster.agents[agent_id]
        assert not isinstance(subject, str)
        if isinstance(subject, ExecutorEntry) and not subject.held:  # its id may be a new executor's by now
            return
        why = self._reason(preemption, victim)
        is_seen = self.cluster.access.may_see_role(victim.job.preferences.principal, preemption.job.role)
        whose = f"in role '{preemption.job.role}'" if is_seen else "of another team"
        cause = f"for a task {whose} that {why}"
        for task in tasks_of(agent, framework_id, subject):
            if task.is_live and not is_ending(agent, task):
                self.tables.journal.add(ctx, "task-preempted", cause, agent_id, framework_id, task.task_id)
                ctx.log("task_preempted", task=task.task_id, framework=framework_id, by=preemption.job.framework_id)
                task.killed_by = PREEMPTION
                self.kills.kill(ctx, task, -1)
        if isinstance(subject, ExecutorEntry):
            subject.preempted_until_us = preemption.deadline_us
            ctx.send(agent.address, ShutdownExecutor(self.tables.term.number, framework_id, subject.info.executor_id))
            return
        # The victim may have finished already, and any task of its queue may have the resources by now.
        for task in (queued for first in (subject, *victim.sidecars) for queued in first.queue if queued.is_live):
            preemption.victims.append((agent_id, Holding(victim.job, task, (), ())))
            if not is_ending(agent, task):
                task.killed_by = PREEMPTION
                self.kills.kill(ctx, task, -1)

    def _reason(self, preemption: Preemption, victim: Holding) -> str:
        if self.state.outranks(preemption.job, victim.job):
            return "has a higher priority"
        return "is within its fair share" if preemption.is_for_fair_share else "is guaranteed"

    def follow(self, ctx: Context, preemption: Preemption) -> None:
        """Forget the victims that have ended. When the longest grace period is over, end the others at once, whatever
        delays they have asked for. A custom executor that keeps its task is killed."""
        preemption.victims = [victim for victim in preemption.victims if has_not_ended(victim[1].subject)]
        limit_us = preemption.began_us + self.tables.settings.preemption_max_grace_ms * 1_000
        if preemption.is_forced or preemption.unasked or ctx.now_us < limit_us:
            return
        preemption.is_forced = True
        for agent_id, (job, subject, *_) in preemption.victims:
            agent = self.cluster.agents.get(agent_id)
            if agent is None or not agent.connected or isinstance(subject, str):
                continue
            if isinstance(subject, TaskEntry) and not subject.executor_id:
                self.kills.kill(ctx, subject, 0)
            else:
                name = subject.executor_id if isinstance(subject, TaskEntry) else subject.info.executor_id
                ctx.send(agent.address, ShutdownExecutor(self.tables.term.number, job.framework_id, name, preempt=True))


WORK_PER_PASS = 5_000
"""Demands, agents and tasks that the plans of one pass examine."""
WORK_PER_GANG = 20_000
"""By how much the plan for a gang may exceed that: it cannot be continued. More could outlast the election timeout."""
MAX_PLANNED_TASKS = 500
"""Waiting tasks in one plan; the next pass continues."""
SPARE_SITES = 16
"""Agents with victims that a plan compares, beyond the number of its tasks."""
RETRY_US = SECOND_US
"""Pause after a plan that found nothing."""
ANSWER_US = 2 * SECOND_US
"""How long a claim outlasts its victims."""
KILL_SLACK_US = 10 * SECOND_US
"""How long a claim waits for its victims beyond the longest grace period."""
MAX_PAUSE_US = 300 * SECOND_US


class Preemptor(TermPart):
    """Plans, carries out and ends claims. It does nothing without the built-in allocator."""

    def __init__(self, tables: TermTables, offers: Offers, kills: Kills) -> None:
        super().__init__(tables)
        self.tables = tables
        self.offers = offers
        self.preemptions: dict[QueueEntry, Preemption] = {}
        #: owner -> (its preemptions in a row that were of no use, when it may begin the next)
        self.pauses: dict[Owner, tuple[int, int]] = {}
        #: waiting job -> when to plan a preemption for it again
        self._retries: dict[QueueEntry, int] = {}
        #: preemptions that are over, but whose victims have not all ended: their longest grace period still holds
        self._lingering: list[Preemption] = []
        self._work = 0
        #: what roles have in offers; counted when a pass first needs it
        self._in_offers: dict[Meter, int] | None = None
        self.state = tables.scheduling.state
        self.sites = Sites(tables, self.state)
        self.state.suitability.unmet = self.sites.unmet
        self.state.are_roles_teams = lambda: self.cluster.access.enforced
        self._evictions = Evictions(tables, self.state, offers, kills)

    @timer("claims")
    def run_pass(self, ctx: Context, _rest: str) -> None:
        self.cluster.flush()
        self.state.refresh()
        count_elastic_work(self.state)
        for preemption in self._lingering:
            self._evictions.follow(ctx, preemption)
        self._lingering = [
            preemption for preemption in self._lingering if preemption.victims and not preemption.is_forced
        ]

        for preemption in list(self.preemptions.values()):
            self._evictions.follow(ctx, preemption)
            if self._is_over(ctx, preemption):
                self._end(ctx, preemption)
                self._pause_if_useless(ctx, preemption)
            elif self._may_grow(ctx, preemption):
                self._end(ctx, preemption)  # this pass plans again, and counts its victims first
            else:
                self._evictions.ask(ctx, preemption)
        self._in_offers = None
        busy = {preemption.owner for preemption in self.preemptions.values()}
        self.pauses = {
            key: pause for key, pause in self.pauses.items() if key in busy or ctx.now_us < pause[1] + MAX_PAUSE_US
        }
        # Early in a term, agents that have not reported yet may have room.
        is_finished = self.state.facts.is_recovering(ctx.now_us) or self._plan_all(ctx)
        if self.preemptions or self._lingering or not is_finished:
            self.timers.arm(ctx, "claims", CLAIMS_PASS_US)

    # -- beginning

    def _plan_all(self, ctx: Context) -> bool:
        """Pla preemptions. Returns whether the work sufficed for all."""
        ranges = self.state.priority_ranges()
        self._retries = {job: self._retries.get(job, 0) for job in self._applicants()}
        self._work = WORK_PER_PASS
        elastic = ElasticTasks(self.tables, self.state, ctx.now_us)
        self._recall_guarantees(ctx, elastic)
        for job in self._due(ctx, self._retries):
            owner = (job.preferences.principal, job.role)
            if job in self.state.waiting and not self._is_paused(ctx, owner):
                is_begun = self._reclaim(ctx, job, owner, elastic)
                is_begun = is_begun or self._preempt(ctx, job, owner, ranges.outranks_a_holder(job))
                self._retries[job] = ctx.now_us + (0 if is_begun else RETRY_US)
        return self._work > 0

    def _applicants(self) -> Iterable[QueueEntry]:
        """The waiting jobs without a preemption, in order; of one user's equal jobs, only the first."""
        firsts: dict[Waiting, QueueEntry] = {}
        for job in self.state.tree.walk():
            if job in self.state.waiting and job not in self.preemptions:
                firsts.setdefault(self.state.waiting[job], job)
        return firsts.values()

    def _due(self, ctx: Context, times_us: Mapping[QueueEntry, int]) -> Iterator[QueueEntry]:
        """Yield the jobs whose time for a plan has come, earliest first, while the pass has work left."""
        due = sorted((item for item in times_us.items() if item[1] <= ctx.now_us), key=itemgetter(1))
        return (job for job, _ in due if self._work > 0)

    def _reclaim(self, ctx: Context, job: QueueEntry, owner: Owner, elastic: ElasticTasks) -> bool:
        """Let elastic tasks yield to the job. Returns whether there was a plan."""
        if not elastic.holders or self._has_effort_for_queue(job):
            return False

        planner = ElasticPlanner(self.state, job, self._offered, elastic)
        needs = self._with_equal_jobs(job, self._needs(job, MAX_PLANNED_TASKS))
        holders = {holder.user: holder for holder in sorted(elastic.holders, key=self.state.priority_of, reverse=True)}
        self._work -= len(holders) * len(needs)
        if not any(planner.evictable(need.shape, holders.values()) for need in needs):
            return False

        is_guaranteed = any(planner.is_guaranteed(need.shape) for need in needs)
        sites = self._plan(ctx, job, planner, needs)
        if sites:
            self._begin(ctx, job, owner, sites, is_for_fair_share=not is_guaranteed)
            self.preemptions[job].is_partial = planner.has_spared_young_tasks
        return bool(sites)

    def _has_effort_for_queue(self, job: QueueEntry) -> bool:
        preemptions = (preemption for preemption in self.preemptions.values() if preemption.is_for_fair_share)
        return job.preferences.is_queued and any(preemption.job.parent is job.parent for preemption in preemptions)

    def _with_equal_jobs(self, job: QueueEntry, needs: list[Need]) -> list[Need]:
        """Add a task for each equal job in the job's queue. An agent has one claim, so they would otherwise wait
        for one grace period after another."""
        waiting = self.state.waiting[job]
        if waiting.queue is None or len(needs) != 1 or needs[0].demand.gang or is_owed(job):
            return needs

        demand, shape, count = needs[0]
        count = min(MAX_PLANNED_TASKS, count + waiting.queue.signatures[waiting.signature] - 1)
        return [Need(replace(demand, count=count), shape, count)]

    def _recall_guarantees(self, ctx: Context, elastic: ElasticTasks) -> None:
        """Free the lent guarantees if a framework wants its own, and does not say for what."""
        state = self.state
        job = next(filter(has_guarantee, state.undeclared), None)
        if job is None or not elastic.holders or any(preemption.is_recall for preemption in self._lingering):
            return

        preemption = Preemption.begin(job, (job.preferences.principal, job.role), ctx.now_us, KILL_SLACK_US)
        preemption.is_recall = True
        holders = set(elastic.holders)
        hosts = (host for host in state.hosts.values() if host.active and not holders.isdisjoint(host.taken))
        sites = (self.sites.site(job, host, holders) for host in hosts)
        for site, victim in ElasticPlanner(state, job, self._offered, elastic).recall(sites, VICTIMS_PER_PASS):
            self._evictions.begin(ctx, preemption, site.host.agent_id, victim)

        if preemption.victims:
            self._evictions.ask(ctx, preemption)
            self._lingering.append(preemption)

    def _preempt(self, ctx: Context, job: QueueEntry, owner: Owner, outranks: bool) -> bool:
        """Preempt for the job's waiting tasks. Returns whether there was a plan."""
        planner = VictimPlanner(self.state, job, offered=self._offered)
        needs = self._needs(job, MAX_PLANNED_TASKS)
        justified = [need for need in needs if outranks or planner.is_guaranteed(need.shape)]
        if self._is_elastic_work_claimed(planner, justified):
            return False

        sites = self._plan(ctx, job, planner, needs if justified and needs[0].demand.gang else justified)
        if sites:
            self._begin(ctx, job, owner, sites, is_for_fair_share=False)
        return bool(sites)

    def _is_elastic_work_claimed(self, planner: VictimPlanner, needs: list[Need]) -> bool:
        """Whether a lent guarantee is out of reach only until another preemption ends. Nobody else must die for that."""
        if not self.state.preemptible:
            return False
        borrowers = [holder for host in self.state.claims for holder in host.taken if holder.borrows_guarantees]
        return any(planner.evictable(need.shape, borrowers) for need in needs)

    def _begin(
        self, ctx: Context, job: QueueEntry, owner: Owner, sites: list[Site], *, is_for_fair_share: bool
    ) -> None:
        preemption = Preemption.begin(
            job, owner, ctx.now_us, self.settings.preemption_max_grace_ms * 1_000 + KILL_SLACK_US
        )
        preemption.is_for_fair_share = is_for_fair_share
        self._claim(ctx, preemption, sites)
        for site in sites:
            for victim in site.victims:
                self._evictions.begin(ctx, preemption, site.host.agent_id, victim)
        self._evictions.ask(ctx, preemption)

    def _is_paused(self, ctx: Context, owner: Owner) -> bool:
        return self.pauses.get(owner, (0, 0))[1] > ctx.now_us

    def _needs(self, job: QueueEntry, most: int) -> list[Need]:
        """The job's tasks that no offer covers: at most `most`, or its whole gang."""
        pending = job.pending
        needs = []
        if pending is None or (pending.is_gang and not pending.is_untouched) or awaits_workers(self.state, job):
            return []
        self._work -= len(pending.demands)
        for demand, shape, count in pending.missing():
            if pending.is_gang or most > 0:
                needs.append(Need(demand, shape, count if pending.is_gang else min(count, most)))
                most -= count
        return needs

    def _plan(self, ctx: Context, job: QueueEntry, planner: VictimPlanner, needs: list[Need]) -> list[Site]:
        """The agents to claim; empty if nothing needs to end, or if that would not help."""
        if not needs:
            return []
        count = sum(need.count for need in needs)
        is_gang = needs[0].demand.gang
        self._work += is_gang * WORK_PER_GANG
        sites = list(islice(self._candidates(ctx, job, planner, needs), count + SPARE_SITES))
        self._work -= is_gang * WORK_PER_GANG
        placed = planner.plan(needs, sites, partial(self.sites.room_on, job), self._underway())
        needed = [site for site in sites if site.tasks and site.victims]
        if not needed or (is_gang and placed < count):
            return []
        return [site for site in sites if site.tasks] if is_gang else needed

    def _candidates(self, ctx: Context, job: QueueEntry, planner: VictimPlanner, needs: list[Need]) -> Iterator[Site]:
        """Yield the agents on which a task fits or has victims, from a random one on, while the pass has work left."""
        hosts = list(self.state.hosts.values())
        if not (planner.respects_planned_starts or any(planner.is_guaranteed(need.shape) for need in needs)):
            kept = self._kept_for_other_teams(job)
            hosts = [host for host in hosts if host not in kept]

        start = ctx.rng.randrange(len(hosts)) if hosts else 0
        for host in hosts[start:] + hosts[:start]:
            if self._work <= 0:
                return
            self._work -= len(needs)
            if not host.active or host in self.state.claims or self.state.meets_maintenance(job, host, ctx.now_us):
                continue
            possible = [need for need in needs if contains(host.total_vector, need.shape)]
            holders = {holding for need in possible for holding in planner.evictable(need.shape, host.taken)}
            if holders or any(contains(host.free_vector, need.shape) for need in possible):
                self._work -= 0 if job.pending is None else job.pending.constraint_work
                if not all(self.sites.unmet(need.demand, host.agent_id) for need in possible):
                    self._work -= len(self.cluster.agents[host.agent_id].tasks)
                    yield self.sites.site(job, host, holders)

    def _kept_for_other_teams(self, job: QueueEntry) -> set[Host]:
        """A priority alone must not take the room that has been kept for another team's planned start."""
        state = self.state
        others = (other for other in state.firm if state.priority_group(other) != state.priority_group(job))
        return {host for other in others if other in state.plans for host in state.plans[other].hosts}

    def _offered(self, meter: Meter) -> int:
        if self._in_offers is None:
            assert self.state.book is not None  # it has the meter
            self._in_offers = in_offers(self.state.book, self.outstanding)
        return self._in_offers[meter]

    def _underway(self) -> Iterator[tuple[QueueEntry, Vector]]:
        """The changes of consumption that the preemptions under way will bring about."""
        zero = self.state.kinds.zero
        for preemption in self.preemptions.values():
            yield from ((preemption.job, claim.vector) for claim in preemption.claims.values())
            for _, victim in preemption.victims:  # an agent may have brought new kinds since the plan
                yield victim.job, (*(-amount for amount in victim.unreserved), *zero[len(victim.unreserved) :])

    def _claim(self, ctx: Context, preemption: Preemption, sites: list[Site]) -> None:
        """Claim the sites for the preemption."""
        for site in sites:
            claim = Claim(preemption.job, site.claimed, is_exact=preemption.is_for_fair_share)
            preemption.claims[site.host] = self.state.claims[site.host] = claim
            self.state.filters.drop_agent([preemption.job], site.host.agent_id)
            self.state.mark_changed(site.host)
        self.preemptions[preemption.job] = preemption
        self.offers.schedule_allocation(ctx)

    # -- ending

    def _is_over(self, ctx: Context, preemption: Preemption) -> bool:
        """Whether the claims were used, are no longer wanted, or have timed out."""
        if not preemption.victims:
            preemption.deadline_us = min(preemption.deadline_us, ctx.now_us + ANSWER_US)
        job = preemption.job
        claims = preemption.claims
        lost = any(self.state.hosts.get(host.agent_id) is not host or not host.active for host in claims)
        if lost or ctx.now_us >= preemption.deadline_us:
            return True
        # The job may have started in room that is kept for a planned start. The victims' room makes up for that.
        if preemption.is_for_fair_share and preemption.victims and job.holds:
            return False
        if not any(any(claim.vector) for claim in claims.values()):
            return True
        return job not in self.state.waiting and not self.outstanding.count_of(job.framework_id)

    def _may_grow(self, ctx: Context, preemption: Preemption) -> bool:
        """Tasks that reach their minimum age must not wait for the grace period of the earlier victims."""
        if not (preemption.is_partial and preemption.victims) or ctx.now_us < preemption.began_us + RETRY_US:
            return False
        is_room_kept = any(other is not preemption.job and not other.is_elastic for other in self.state.firm)
        return preemption.job in self.state.waiting and not is_room_kept

    def _end(self, ctx: Context, preemption: Preemption) -> None:
        """Release the claims."""
        spared = {subject for _, victim in preemption.unasked for subject in (victim.subject, *victim.sidecars)}
        preemption.victims = [
            (agent_id, victim) for agent_id, victim in preemption.victims if victim.subject not in spared
        ]
        preemption.unasked.clear()
        self._lingering.append(preemption)

        del self.preemptions[preemption.job]
        for host, claim in preemption.claims.items():
            if self.state.claims.get(host) is claim:
                del self.state.claims[host]
                self.state.mark_changed(host)
        self.offers.schedule_allocation(ctx)

    def _pause_if_useless(self, ctx: Context, preemption: Preemption) -> None:
        """The owner must pause if the job has launched nothing."""
        failures = self.pauses.pop(preemption.owner, (0, 0))[0]
        if preemption.job.accepts == preemption.accepts:
            pause_us = min(MAX_PAUSE_US, SECOND_US << min(failures, 20))
            self.pauses[preemption.owner] = (failures + 1, ctx.now_us + pause_us)
