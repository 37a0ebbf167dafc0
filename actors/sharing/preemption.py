"""Makes room for declared demand that gets no offer: by preemption, or by a hold.

A periodic pass plans for the waiting frameworks (victims.py) and claims the agents in the allocator. A **preemption**
also kills the victims. A **hold** kills nothing: it collects resources as tasks end, for a large task or a gang that
small tasks would starve. Each team has one hold at a time. A hold claims all agents that it needs at once, and an
agent has one claim, so holds cannot deadlock. A **wide** hold, on more than a team's equal part of the agents, can be
displaced by another team's. Teams take turns in planning and in preempting on an agent (turns.py).

A guaranteed gang that meets more tasks of other teams than one plan may examine preempts in **parts**. It keeps the
claims of each part, and plans the next when its victims have ended. Only one gang does so at a time, and no plan is
next before its later parts: each would wait for the other's agents.

Nothing here is persisted. The agents complete the kills, and a new leader plans again.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from operator import itemgetter

from ..actor import SECOND_US, Context
from ..allocator.agent_pool import AgentPool
from ..allocator.claims import Claim
from ..allocator.nodes import RoleMember
from ..allocator.quota_book import Meter
from ..allocator.run import starving_clients
from ..allocator.state import AllocatorState, PriorityRanges
from ..allocator.vectors import Vector
from ..composition import timer
from ..master_parts.kills import Kills
from ..master_parts.offers import CLAIMS_PASS_US, Offers
from ..master_parts.tables.term_tables import TermTables
from .consumption import in_offers
from .efforts import Effort, Evictions, Owner
from .repeated_victims import RepeatedVictims
from .sites import Sites
from .turns import WORK_PER_TURN, ClaimQueue, WorkTurns
from .unplaceable import unplaceable_clients
from .victims import Need, Planner, Site

WORK_PER_GANG_TASK = 40
"""By how much the plan for a gang may exceed the work of a turn, for each of its tasks: it cannot be continued."""
MAX_FOREIGN_TASKS = 25_000
"""Other teams' tasks that the plan for a gang may examine beyond that. More could outlast the election timeout."""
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
MAX_DOUBLINGS = 6
"""The time-out of a hold doubles this often."""


class Preemption:
    """Plans, carries out and ends claims. It does nothing with an allocator that has no policy."""

    def __init__(self, tables: TermTables, offers: Offers, kills: Kills) -> None:
        self.tables = tables
        self.settings = tables.settings
        self.cluster = tables.cluster
        self.offers = offers
        self.efforts: dict[RoleMember, Effort] = {}
        #: owner -> (its efforts in a row that were of no use, when it may begin the next)
        self.pauses: dict[Owner, tuple[int, int]] = {}
        #: waiting client -> when to plan a preemption for it again
        self._retries: dict[RoleMember, int] = {}
        #: client that starves or is below its fair share -> when to plan a hold for it
        self._starving: dict[RoleMember, int] = {}
        #: the clients that were below their fair share at the last look, and when to look again
        self._behind: list[RoleMember] = []
        self._behind_until_us = 0
        #: the clients that no agent could serve at the last look, and when to look again
        self._unplaceable: set[RoleMember] = set()
        self._unplaceable_until_us = 0
        self._work = 0
        self._turns = WorkTurns()
        #: what roles have in offers; counted when a pass first needs it
        self._in_offers: dict[Meter, int] | None = None
        self.repeated = RepeatedVictims(self.cluster.frameworks)
        if offers.policy is not None:
            self.state: AllocatorState = offers.policy.state
            self.sites = Sites(tables, self.state, self.repeated)
            self.state.suitability.unmet = self.sites.unmet
            self.state.are_roles_teams = lambda: self.cluster.access.enforced
            self.state.team_of = self._team_of
            self._queue = ClaimQueue(self.state)
            self._evictions = Evictions(tables, self.state, offers, kills, self.repeated)

    def _team_of(self, client: RoleMember) -> str:
        access, known = self.cluster.access, self.state.frameworks.get(client.framework_id)
        return access.home_of(known.principal) if access.team_count > 1 and known is not None else ""

    @timer("claims")
    def run_pass(self, ctx: Context, _rest: str) -> None:
        self.cluster.flush()
        self.state.refresh()
        self.repeated.update(ctx.now_us)
        ranges = self._priority_ranges(ctx)
        for effort in list(self.efforts.values()):
            self._evictions.follow(ctx, effort)
            if self._is_over(ctx, effort, ranges):
                self._end(ctx, effort)
            else:
                self._evictions.ask(ctx, effort)
        self._queue.expire(ctx.now_us)
        self._in_offers = None
        busy = {effort.owner for effort in self.efforts.values()}
        self.pauses = {
            key: one for key, one in self.pauses.items() if key in busy or ctx.now_us < one[1] + MAX_PAUSE_US
        }
        # Early in a term, agents that have not reported yet may have room.
        recovered_us = self.tables.term.since_us + self.settings.quota_recovery_timeout_ms * 1_000
        is_recovering = self.cluster.not_reregistered and ctx.now_us < recovered_us
        is_finished = is_recovering or self._plan_all(ctx, ranges)
        if self.efforts or not is_finished:
            self.tables.timers.arm(ctx, "claims", CLAIMS_PASS_US)

    def _priority_ranges(self, ctx: Context) -> PriorityRanges:
        """The priorities that count for holds. Work that can run nowhere would deny its team every hold, for ever."""
        if self.state.prioritized and self._starving and ctx.now_us >= self._unplaceable_until_us:
            self._unplaceable = unplaceable_clients(self.state, self.sites)
            self._unplaceable_until_us = ctx.now_us + RETRY_US
        return self.state.priority_ranges(self._unplaceable)

    # -- beginning

    def _plan_all(self, ctx: Context, ranges: PriorityRanges) -> bool:
        """Plan preemptions and then holds, for one team after another. Returns whether the work sufficed for all."""
        waiting = self.state.waiting if self.state.book is not None or self.state.prioritized else ()
        self._retries = {client: self._retries.get(client, 0) for client in waiting}
        starving = self._update_starving(ctx, bool(self._wide_holds()))
        preempting, holding = self._due(ctx, self._retries), self._due(ctx, self._starving)
        spent, is_finished = 0, True
        for team in self._turns.order(preempting | holding):
            if spent >= WORK_PER_TURN:
                return False
            self._work = granted = self._turns.begin(team)
            self._preempt_all(ctx, ranges, preempting.get(team, ()))
            if team in holding and self.settings.hold_timeout_ms:
                self._hold(ctx, ranges, holding[team], starving)
            self._turns.end(team, self._work)
            spent, is_finished = spent + granted - self._work, is_finished and self._work > 0
        return is_finished

    def _due(self, ctx: Context, times_us: Mapping[RoleMember, int]) -> dict[str, list[RoleMember]]:
        """Team -> its clients whose time for a plan has come, earliest first."""
        due: dict[str, list[RoleMember]] = {}
        for client, _ in sorted((one for one in times_us.items() if one[1] <= ctx.now_us), key=itemgetter(1)):
            due.setdefault(self._team_of(client), []).append(client)
        return due

    def _preempt_all(self, ctx: Context, ranges: PriorityRanges, clients: Iterable[RoleMember]) -> None:
        waiting = self.state.waiting
        for client in clients:
            if self._work <= 0:
                return
            effort, owner = self.efforts.get(client), self._owner(client, is_hold=False)
            is_due = effort is None or effort.is_hold or effort.is_next_part_due()
            if client in waiting and is_due and not self._is_paused(ctx, owner):
                is_begun = self._preempt(ctx, client, owner, ranges.outranks_a_holder(client))
                self._retries[client] = ctx.now_us + (0 if is_begun else RETRY_US)

    def _preempt(self, ctx: Context, client: RoleMember, owner: Owner, outranks: bool) -> bool:
        """Preempt for the client's waiting tasks. Returns whether there was a plan."""
        planner, needs = Planner(self.state, client, True, self._offered), self._needs(client, MAX_PLANNED_TASKS)
        in_parts = bool(needs) and needs[0].demand.gang and planner.are_guaranteed(needs)
        effort = self.efforts.get(client)
        is_later_part = effort is not None and bool(effort.unplaced)
        if effort is not None and is_later_part:
            needs = effort.remaining(needs) if in_parts else []
        else:
            in_parts = in_parts and not any(one.unplaced for one in self.efforts.values())
        justified = [need for need in needs if outranks or planner.is_guaranteed(need.shape)]
        # A priority alone must not take what another team's hold has collected.
        group_of, is_guaranteed = self.state.priority_group, any(planner.is_guaranteed(one.shape) for one in justified)
        holds = (one for one in self.efforts.values() if one.is_hold and justified)
        yielding = {
            pool for one in holds if is_guaranteed or group_of(one.client) == group_of(client) for pool in one.claims
        }
        needs, queue = needs if justified and needs[0].demand.gang else justified, self._queue
        barred = queue.barred(client, is_guaranteed) if needs and not is_later_part else ()
        sites = self._plan(ctx, client, planner, needs, yielding, barred, in_parts)
        queue.has_planned(client, bool(sites))
        timeout_us = self.settings.preemption_max_grace_ms * 1_000 + KILL_SLACK_US
        may_be_next = needs and not sites and queue.has_room(client, is_guaranteed)
        if may_be_next and (blocked := queue.blockers(client, self.state.claims)):
            again = Planner(self.state, client, True, self._offered)
            later = self._plan(ctx, client, again, needs, yielding.union(blocked), barred, in_parts)
            queue.add(client, (site.pool for site in later), is_guaranteed, ctx.now_us + timeout_us + 2 * RETRY_US)
            if effort is not None and is_later_part and later:  # the other claim may have begun as its victims ended
                effort.deadline_us = effort.began_us + 2 * timeout_us
        until_us = ctx.now_us + 3 * RETRY_US if planner.has_spared and not sites else 0
        self.cluster.frameworks[client.framework_id].meets_protection_until_us = until_us
        if not sites:
            return False
        if effort is None or effort.is_hold:
            effort = Effort(client, owner, ctx.now_us, timeout_us)
        effort.begin_part(ctx.now_us, timeout_us, planner.unplaced if in_parts else [])
        self._claim(ctx, effort, sites)
        for site in sites:
            for victim in site.victims:
                self._evictions.begin(ctx, effort, site.pool.agent_id, victim)
        self._evictions.ask(ctx, effort)
        return True

    def _wide_holds(self) -> list[Effort]:
        filled, teams = self.state.filled, self.cluster.access.team_count
        agents = len(self.state.agents if filled is None else filled.teams.hosts)
        return [one for one in self.efforts.values() if one.is_hold and len(one.claims) * teams > agents]

    def _hold(
        self, ctx: Context, ranges: PriorityRanges, clients: Iterable[RoleMember], starving: Container[RoleMember]
    ) -> None:
        """Start a hold for the first of `clients` that can have one, for each owner that has none."""
        wide, busy = self._wide_holds(), {one.owner for one in self.efforts.values() if one.is_hold}
        for client in clients:
            if self._work <= 0:
                return
            if (owner := self._owner(client, is_hold=True)) in busy:
                continue
            self._starving[client] = ctx.now_us + RETRY_US
            if client in self.efforts or self._is_paused(ctx, owner) or ranges.is_outranked(client):
                continue
            if client not in starving and client.waits_since >= self.state.runs and not wide:
                continue  # nothing has become free since its last offer
            if self._begin_hold(ctx, client, owner, wide):
                busy.add(owner)

    def _update_starving(self, ctx: Context, has_wide_hold: bool) -> Collection[RoleMember]:
        """Note since when each client needs a hold. Returns those that were skipped too often. A wide hold can stop
        all offers, and so that count; then every client without resources needs a hold too."""
        state, from_us = self.state, ctx.now_us + self.settings.demand_patience_ms * 1_000
        starving = dict.fromkeys(starving_clients(state))
        if ctx.now_us >= self._behind_until_us:
            self._behind = [one for one in state.waiting if self._is_behind(one) or (has_wide_hold and not one.holds)]
            self._behind_until_us = ctx.now_us + RETRY_US
        behind = (client for client in self._behind if client in state.waiting)
        self._starving = {client: self._starving.get(client, from_us) for client in (*starving, *behind)}
        return starving

    def _begin_hold(self, ctx: Context, client: RoleMember, owner: Owner, wide: list[Effort]) -> bool:
        """Claim agents without a hold or else those of wide holds that are older than this one may become. So two
        teams that need the same agents for long displace each other only until their time-outs are equal."""
        timeout_us = self.settings.hold_timeout_ms * 1_000 << min(self.pauses.get(owner, (0, 0))[0], MAX_DOUBLINGS)
        old = (one for one in wide if ctx.now_us >= one.began_us + timeout_us and self.efforts.get(one.client) is one)
        yielding, needs = {pool for hold in old for pool in hold.claims}, self._needs(client, 1)
        sites = self._plan(ctx, client, Planner(self.state, client, False, self._offered), needs)
        if yielding and not sites:
            sites = self._plan(ctx, client, Planner(self.state, client, False, self._offered), needs, yielding)
        if sites:
            self._claim(ctx, Effort(client, owner, ctx.now_us, timeout_us), sites)
            ctx.log("resources_held", framework=client.framework_id, agents=len(sites))
        return bool(sites)

    def _is_behind(self, client: RoleMember) -> bool:
        """Whether one more task would be within the client's fair share. Such a client may never starve, because it is
        offered what its own tasks free, and yet never grow, because others' smaller tasks free too little at once."""
        wanted = client.wanted
        if wanted is None or wanted.is_gang or not client.holds:
            return False
        return any(shape := wanted.smallest()) and self.state.tree.is_behind(client, shape)

    def _owner(self, client: RoleMember, is_hold: bool) -> Owner:
        principal = self.state.frameworks[client.framework_id].principal
        return (self.cluster.access.home_of(principal), "", True) if is_hold else (principal, client.role, False)

    def _is_paused(self, ctx: Context, owner: Owner) -> bool:
        return self.pauses.get(owner, (0, 0))[1] > ctx.now_us

    def _needs(self, client: RoleMember, most: int) -> list[Need]:
        """The client's tasks that no offer covers: at most `most`, or its whole gang."""
        wanted, needs = client.wanted, []
        if wanted is None or (wanted.is_gang and not wanted.is_untouched):
            return []
        self._work -= len(wanted.demands)
        for demand, shape, count in wanted.missing():
            if wanted.is_gang or most > 0:
                needs.append(Need(demand, shape, count if wanted.is_gang else min(count, most)))
                most -= count
        return needs

    def _plan(
        self,
        ctx: Context,
        client: RoleMember,
        planner: Planner,
        needs: list[Need],
        yielding: Container[AgentPool] = (),
        barred: Container[AgentPool] = (),
        in_parts: bool = False,
    ) -> list[Site]:
        """The agents to claim; empty if nothing needs to end, or if that would not help. The claims on the agents in
        `yielding` may end, and those in `barred` are not used. With `in_parts`, a gang's plan may be incomplete if
        other teams' tasks have used up its work."""
        if not needs:
            return []
        count, is_gang = sum(need.count for need in needs), needs[0].demand.gang
        self._work += count * is_gang * WORK_PER_GANG_TASK
        found = (one for one in self._candidates(ctx, client, planner, needs, yielding) if one.pool not in barred)
        sites, excused = list[Site](), 0
        for site in islice(found, count + SPARE_SITES):
            sites.append(site)
            foreign = min(self.sites.foreign_tasks(client, site.pool), MAX_FOREIGN_TASKS - excused) if is_gang else 0
            self._work, excused = self._work + foreign, excused + foreign
        is_cut_short = in_parts and excused >= MAX_FOREIGN_TASKS and self._work <= 0
        is_later_part = in_parts and client in self.efforts and bool(self.efforts[client].unplaced)
        self._work -= excused + count * is_gang * WORK_PER_GANG_TASK
        placed = planner.plan(needs, sites, partial(self.sites.room_on, client), self._underway())
        if is_cut_short and placed < count and client in unplaceable_clients(self.state, self.sites):
            return []
        if (is_cut_short and placed < count) or (is_later_part and placed == count):
            return [site for site in sites if site.tasks]
        # A hold yields to a guarantee by itself.
        claims = ((site, self.state.claims.get(site.pool)) for site in sites if site.tasks)
        needed = [site for site, claim in claims if site.victims or (claim and not (claim.is_weak and planner.evicts))]
        if not needed or (is_gang and placed < count):
            return []
        return [site for site in sites if site.tasks] if is_gang else needed

    def _candidates(
        self, ctx: Context, client: RoleMember, planner: Planner, needs: list[Need], yielding: Container[AgentPool]
    ) -> Iterator[Site]:
        """Yield the agents on which a task fits or has victims, from a random one on, while the pass has work left."""
        pools = list(self.state.agents.values())
        start = ctx.rng.randrange(len(pools)) if pools else 0
        for pool in pools[start:] + pools[:start]:
            if self._work <= 0:
                return
            self._work -= len(needs)
            claim = self.state.claims.get(pool)
            if not pool.active or (claim is not None and pool not in yielding):
                continue
            possible = [need for need in needs if _contains(pool.total_vector, need.shape)]
            holders = {one for need in possible for one in planner.evictable(need.shape, pool.taken)}
            if holders or any(_contains(pool.free_vector, need.shape) for need in possible):
                self._work -= 0 if client.wanted is None else client.wanted.constraint_work
                if not all(self.sites.unmet(need.demand, pool.agent_id) for need in possible):
                    self._work -= len(self.cluster.agents[pool.agent_id].tasks)
                    yield self.sites.site(client, pool, holders, planner.evicts)

    def _offered(self, meter: Meter) -> int:
        if self._in_offers is None:
            assert self.state.book is not None  # it has the meter
            self._in_offers = in_offers(self.state.book, self.tables.outstanding)
        return self._in_offers[meter]

    def _underway(self) -> Iterator[tuple[RoleMember, Vector]]:
        """The changes of consumption that the preemptions under way will bring about."""
        zero = self.state.kinds.zero
        for effort in self.efforts.values():
            if not effort.is_hold:
                yield from ((effort.client, claim.vector) for claim in effort.claims.values())
                for _, victim in effort.victims:  # an agent may have brought new kinds since the plan
                    yield victim.client, (*(-amount for amount in victim.unreserved), *zero[len(victim.unreserved) :])

    def _claim(self, ctx: Context, effort: Effort, sites: list[Site]) -> None:
        """Claim the sites for the effort, and end the holds that are in its way."""
        for hold in [one for one in self.efforts.values() if one.is_hold]:
            if hold.client is effort.client or any(site.pool in hold.claims for site in sites):
                self._end(ctx, hold)
        for site in sites:
            claim = Claim(effort.client, site.claimed, effort.is_hold, site.fills)
            effort.claims[site.pool] = self.state.claims[site.pool] = claim
            self.state.filters.drop_agent([effort.client], site.pool.agent_id)
            self.state.touch(site.pool)
        self.efforts[effort.client] = effort
        self.offers.want_allocation(ctx)

    # -- ending

    def _is_over(self, ctx: Context, effort: Effort, ranges: PriorityRanges) -> bool:
        """Whether the claims were used, are no longer wanted, or have timed out."""
        if not (effort.victims or effort.unplaced or effort.is_hold):
            effort.deadline_us = min(effort.deadline_us, ctx.now_us + ANSWER_US)
        client, claims = effort.client, effort.claims
        lost = any(self.state.agents.get(pool.agent_id) is not pool or not pool.active for pool in claims)
        if lost or ctx.now_us >= effort.deadline_us or not any(any(claim.vector) for claim in claims.values()):
            return True
        if client not in self.state.waiting:
            return not self.tables.outstanding.count_of(client.framework_id)
        is_answered = client.accepts > effort.accepts or any(pool.agent_id in client.filters for pool in claims)
        return effort.is_hold and (is_answered or ranges.is_outranked(client) or effort.exceeds_a_limit(self.state))

    def _end(self, ctx: Context, effort: Effort) -> None:
        """Release the claims. The owner must pause after a preemption if the client has launched nothing, and after
        every hold: a launch costs it nothing, and must not let it hold the cluster without a break."""
        del self.efforts[effort.client]
        for pool, claim in effort.claims.items():
            if self.state.claims.get(pool) is claim:
                del self.state.claims[pool]
                self.state.touch(pool)
        self.offers.want_allocation(ctx)
        failures = self.pauses.pop(effort.owner, (0, 0))[0]
        is_unused = effort.client.accepts == effort.accepts
        if is_unused or effort.is_hold:
            pause_us = (
                ctx.now_us - effort.began_us if effort.is_hold else min(MAX_PAUSE_US, SECOND_US << min(failures, 20))
            )
            self.pauses[effort.owner] = (failures + 1 if is_unused else 0, ctx.now_us + pause_us)


def _contains(vector: Vector, shape: Vector) -> bool:
    return all(amount >= wanted for amount, wanted in zip(vector, shape, strict=True))
