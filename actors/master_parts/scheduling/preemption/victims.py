"""Victim selection for preemption: plans where a job's waiting tasks can go, and which running tasks must end for that.
A plan changes nothing.

A task may be preempted for one of two reasons, and neither can apply in both directions:

- Guarantee: the waiting task is within a guarantee of its role. The victim is outside that role, and is above every
  guarantee that it does not share with the waiting task. A role gets offers without asking, so a task is a victim only
  if its role is above the guarantee without its offers and claims.
- Priority: the victim is in the same priority group, and has a lower priority. It has the same owner, unless the
  waiting task's owner has the right `kill`. Elastic work takes nothing from a service in this way.

Victims are taken by their `Cost`, on all hosts: batch tasks, then the instances that their services can spare. Only a
guarantee takes the instances that a minimum needs.

Elastic tasks have further reasons, and go before all others (elastic_victims.py).

The planner takes victims off a host until `fit` says that the waiting task fits, and then puts back every victim that
turns out not to be in the way. (Kueue: `minimalPreemptions`) It charges its decisions to copies of the quota accounts,
so each decision sees the quotas as the earlier ones would leave them.

A quota is not tied to a host. So if no single host has enough victims for a limit, `plan_within_limit` takes them from
several hosts.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import reduce
from operator import add, neg, sub
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.facts import Cost
from mesos_actor.actors.master_parts.scheduling.fit import fit
from mesos_actor.actors.master_parts.scheduling.free_capacity import Load
from mesos_actor.actors.master_parts.scheduling.preemption.candidates import (
    Candidate,
    VictimCandidate,
    in_order_of_choice,
)
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import Meter, QuotaAccount
from mesos_actor.actors.master_parts.scheduling.queue.trial_quotas import LendingQuotas
from mesos_actor.actors.master_parts.scheduling.request import Need, Peers, ResourceRequest
from mesos_actor.actors.master_parts.scheduling.snapshot import Snapshot
from mesos_actor.actors.master_parts.scheduling.vectors import Vector, contains
from mesos_actor.protocol.resources.bundle import total as sum_of

STREAK_PER_VICTIM = 4
"""The number of victims in a row after which a plan tries one more victim per step. One at a time, thousands of small
tasks would take longer than the election timeout.
"""
type Offered = Callable[[str, int], int]
"""A function that returns how much a role with a guarantee has in unanswered offers, of the kind with a given index."""


class Holder(NamedTuple):
    """The owner of possible victims: a job, standing either for its offers or for all else that it holds."""

    job: QueueEntry
    is_offer: bool


def _holder_of(holding: VictimCandidate) -> Holder:
    return Holder(holding.job, holding.occupant.kind == "offer")


def shares_quota(job: QueueEntry, other: QueueEntry) -> bool:
    """Whether some role's quota counts both jobs."""
    if job.account is None or other.account is None:
        return False
    return any(account.role and account in other.account.chain for account in job.account.chain)


class VictimPlanner:
    """A planner that chooses the victims of one preemption for one job, with no victim above `max_cost`."""

    is_elastic = False
    """Whether it takes only elastic tasks."""

    def __init__(
        self, snapshot: Snapshot, job: QueueEntry, offered: Offered, max_cost: Cost = Cost.SPARE_INSTANCE
    ) -> None:
        self._costs = snapshot.state.facts.victim_costs(snapshot.now_us, is_elastic=self.is_elastic)
        self._max_cost = self._allowed_cost = max_cost
        self._state = snapshot.state
        self._now_us = snapshot.now_us
        self._quotas = snapshot.trial_quotas()
        book = self._state.book
        if book is not None and (self._state.surpluses or job.borrows_guarantees):
            self._quotas = LendingQuotas(self._state.kinds.zero, book, self._state.surpluses)
        self._offered = offered
        self._job = job
        self._promised: Counter[Meter] = Counter()
        """The part of the plan's charges that is claims and offers."""
        self._peers: dict[ResourceRequest, Peers | None] = {}
        self._planned = self._charged = self._state.kinds.zero
        """The scalars of the tasks that have been placed, and the part of those that counts in the quotas."""
        self._level: QuotaAccount | None = None
        """The account whose guarantee covers the task that is being placed."""

    def plan(
        self, needs: Sequence[Need], candidates: Sequence[Candidate], underway: Iterable[tuple[QueueEntry, Vector]]
    ) -> int:
        """Place as many tasks as possible, first where nothing must end. Returns their number; `candidates` tell the
        rest.

        The candidates meet the conditions of the needs that they are tried for. `underway` are the changes of
        consumption that earlier plans will bring about: their claims, and negative ones for their victims.
        """
        self._prepare(candidates, underway)
        placed = sum(self._place_need(need, candidates) for need in needs)
        if placed > 1:
            self._move_to_leftover_capacity(candidates)
            self._spare_needless_victims(candidates)
        return placed

    def plan_within_limit(
        self,
        needs: Sequence[Need],
        candidates: Sequence[Candidate],
        others: Sequence[Candidate],
        underway: Iterable[tuple[QueueEntry, Vector]],
    ) -> bool:
        """Like `plan`, but first choose victims on any host until the quotas have capacity for all needs. `others` get
        no tasks. Returns whether all tasks were placed."""
        everywhere = [*candidates, *others]
        self._prepare(everywhere, underway)
        if not self._free_quota(needs, everywhere):
            return False
        if any(self._place_need(need, candidates) < need.count for need in needs):
            return False

        self._spare_needless_victims(everywhere)
        return True

    def quota_shortfall(self, needs: Sequence[Need]) -> Load:
        """Return what the quotas lack for all these tasks."""
        lacking = list(map(neg, self._quotas.free_capacity(self._job)))
        for need in needs:
            for index, amount in enumerate(need.request.shape):
                lacking[index] += need.count * amount
        return Load(tuple(max(0, amount) for amount in lacking))

    def _free_quota(self, needs: Sequence[Need], candidates: Sequence[Candidate]) -> bool:
        """Choose victims within the job's quotas. Returns whether they free enough capacity there."""
        self._judge_for(needs[0].request.shape)
        candidate_of = {holding.occupant: candidate for candidate in candidates for holding in candidate.holdings}
        holdings = [holding for candidate in candidates for holding in candidate.holdings]
        holdings = in_order_of_choice(self._state, [held for held in holdings if shares_quota(self._job, held.job)])
        holdings.sort(key=self._cost_of)

        start = 0
        while shortfall := self.quota_shortfall(needs):
            victims, start = self._next_victims(holdings, start, shortfall, 1)
            if not victims:
                return False
            candidate = candidate_of[victims[0].occupant]
            self._free(candidate, victims, 1)
            candidate.add_victims(victims)
        return True

    def _judge_for(self, shape: Vector) -> None:
        """Let the next victims be judged as victims for a task of this shape."""
        self._level = self._guaranteeing(shape)

    def _prepare(self, candidates: Sequence[Candidate], underway: Iterable[tuple[QueueEntry, Vector]]) -> None:
        capacities = self._state.kept.of(self._job).values()
        due = sum_of(keeping.held for keeping in capacities if keeping.due)
        if due:
            unreserved = due.unreserved()
            self._charge(self._job, tuple(map(neg, self._state.kinds.vector(unreserved))))
            self._quotas.charge_reserved(self._job, self._state.kinds.vector(due - unreserved), -1)

        for job, vector in underway:
            self._charge(job, vector, is_promise=min(vector) >= 0)

    def evictable(self, shape: Vector, holders: Iterable[QueueEntry]) -> list[QueueEntry]:
        """Return those of `holders` from which a task of this shape may take resources, as the quotas stand."""
        self._judge_for(shape)
        return [holder for holder in holders if holder is not self._job and self._is_victim(holder)]

    def is_guaranteed(self, shape: Vector) -> bool:
        """Whether a task of this shape is within a guarantee."""
        return self._guaranteeing(shape) is not None

    # -- placing tasks

    def _place_need(self, need: Need, candidates: Sequence[Candidate]) -> int:
        suitable = [candidate for candidate in candidates if fit(need.request, candidate.host.spec, candidate.emptied)]
        request = need.request.without_conditions()
        self._peers[request] = self._state.count_peers(self._job, request)

        # Under GROUP_BY, a task in one zone may open another zone again.
        placed = 0
        while placed < need.count:
            more = self._place_all(Need(request, need.count - placed), suitable)
            placed += more
            if not (more and request.relations):
                break
        return placed

    def _place_all(self, need: Need, candidates: Sequence[Candidate]) -> int:
        has_service_instances = any(
            held.job.preferences.is_service for candidate in candidates for held in candidate.holdings
        )
        if not has_service_instances:
            return self._place_at_allowed_cost(need, candidates)

        placed = 0
        for cost in Cost:
            if placed < need.count and cost <= self._max_cost:
                self._allowed_cost = cost
                for candidate in candidates:
                    candidate.holdings.sort(key=self._cost_of)
                placed += self._place_at_allowed_cost(Need(need.request, need.count - placed), candidates)
        return placed

    def _place_at_allowed_cost(self, need: Need, candidates: Sequence[Candidate]) -> int:
        placed = 0
        for candidate, with_victims in self._in_order(need.request, candidates):
            while placed < need.count and self._place(candidate, need.request, with_victims=with_victims):
                placed += 1
            if placed == need.count:
                break
        return placed

    def _in_order(self, request: ResourceRequest, candidates: Sequence[Candidate]) -> Iterator[tuple[Candidate, bool]]:
        """Yield the candidates without victims, and then with victims by their harm for one task."""
        yield from ((candidate, False) for candidate in candidates if not candidate.is_unwanted)

        self._level = self._guaranteeing(request.shape)
        costs = {}
        for candidate in candidates:
            victims = self._choose(candidate, request) if self._could_hold(candidate, request) else None
            if victims is not None:
                self._free(candidate, victims, -1)
                costs[candidate] = (candidate.is_unwanted, *self._harm(victims))
        yield from ((candidate, True) for candidate in sorted(costs, key=costs.__getitem__))

    def _harm(self, victims: list[VictimCandidate]) -> tuple[int, int, int]:
        """Rate the harm of ending these victims. Lower is better: a low priority in the job's own group, few kills, and
        young tasks.
        """
        state = self._state
        killed = [victim.occupant for victim in victims]
        killed = [occupant for occupant in killed if occupant.kind != "offer" and not occupant.is_ending]
        group = state.priority_group(self._job)
        own = [state.priority_of(occupant.job) for occupant in killed if state.priority_group(occupant.job) == group]
        oldest = min((occupant.number for occupant in killed), default=0)
        return max(own, default=-(1 << 30)), len(killed), -oldest

    def _could_hold(self, candidate: Candidate, request: ResourceRequest) -> bool:
        """Whether one more task would fit on the host if every possible victim ended."""
        demand = request.demand
        if demand.gang and demand.spread and request in candidate.tasks:
            return False
        capacity = candidate.host.capacity(self._job) - candidate.claimed
        return bool(fit(request, candidate.host.spec, capacity, self._peers[request], candidate.windows, self._now_us))

    def _place(self, candidate: Candidate, request: ResourceRequest, *, with_victims: bool) -> bool:
        if not self._could_hold(candidate, request):
            return False

        load = candidate.load_of(request)
        self._level = self._guaranteeing(load.vector)
        victims: list[VictimCandidate] | None = []
        if self._shortfall(candidate, request) is not None:
            victims = self._choose(candidate, request) if with_victims else None
        if victims is None:
            return False

        if victims:
            candidate.add_victims(victims)

        reserved = tuple(map(min, load.vector, candidate.reserved))
        unreserved = tuple(map(sub, load.vector, reserved))
        self._charge(self._job, unreserved)
        self._quotas.charge_reserved(self._job, reserved)
        self._charged = tuple(map(add, self._charged, unreserved))
        self._planned = tuple(map(add, self._planned, load.vector))
        candidate.reserved = tuple(map(sub, candidate.reserved, reserved))
        candidate.claimed += load
        candidate.tasks.append(request)

        peers = self._peers[request]
        if peers is not None:
            peers.add(candidate.host.spec)
        return True

    def _shortfall(self, candidate: Candidate, request: ResourceRequest) -> Load | None:
        """What the host or the quotas lack for one more task; None if the task fits."""
        load = candidate.load_of(request)
        quota_capacity = map(add, self._quotas.free_capacity(self._job), candidate.reserved)
        capacity = candidate.allowed() - candidate.claimed
        capacity = replace(
            capacity, free=tuple(map(min, capacity.free, quota_capacity, self._quotas.user_capacity(self._job)))
        )

        shortfall = capacity.shortfall(load)
        if fit(request, candidate.host.spec, capacity) and not shortfall:
            return None
        return shortfall

    # -- choosing victims

    def _choose(self, candidate: Candidate, request: ResourceRequest) -> list[VictimCandidate] | None:
        """Free the victims that one more task needs, none of which could be spared. None, and no change, if it cannot
        be done."""
        chosen: list[VictimCandidate] = []
        start = streak = 0
        while (shortfall := self._shortfall(candidate, request)) is not None:
            victims, end = self._next_victims(candidate.holdings, start, shortfall, 1 + streak // STREAK_PER_VICTIM)
            if not victims:
                self._free(candidate, chosen, -1)
                return None

            self._free(candidate, victims, 1)
            if len(victims) > 1 and not self._is_one_step(candidate, request, shortfall, victims):
                self._free(candidate, victims, -1)
                streak = 0
                continue
            chosen += victims
            start = end
            streak += len(victims)
        return self._needed(candidate, request, chosen)

    def _next_victims(
        self, holdings: list[VictimCandidate], start: int, shortfall: Load, at_most: int
    ) -> tuple[list[VictimCandidate], int]:
        """The first holdings from `start` that relieve the shortfall and may end, and the index after the last."""
        victims: list[VictimCandidate] = []
        end = start
        may_end: dict[Holder, bool] = {}
        for index in range(start, len(holdings)):
            holding = holdings[index]
            if not holding.load.relieves(shortfall):
                continue

            holder = _holder_of(holding)
            if holder not in may_end:
                may_end[holder] = self._may_end(holder)
            if may_end[holder] and self._is_affordable(holding):
                victims.append(holding)
                end = index + 1
                if (
                    len(victims) == at_most or holding.job.preferences.is_service
                ):  # an instance changes the next one's cost
                    break
        return victims, end

    def _cost_of(self, holding: VictimCandidate) -> Cost:
        return self._costs.of(holding.occupant)

    def _is_affordable(self, holding: VictimCandidate) -> bool:
        cost = self._cost_of(holding)
        if cost is Cost.NEEDED_INSTANCE and not self._yields_to_guarantee(holding.job, by_use=True):
            return False
        return cost <= self._allowed_cost

    def _is_one_step(
        self, candidate: Candidate, request: ResourceRequest, before: Load, freed: list[VictimCandidate]
    ) -> bool:
        """Whether the reasons for these victims still hold after the last, so that they held for each."""
        after = self._shortfall(candidate, request)
        if after is None or _what_lacks(after) != _what_lacks(before):
            return False
        return all(map(self._may_end, dict.fromkeys(map(_holder_of, freed))))

    def _needed(
        self, candidate: Candidate, request: ResourceRequest, chosen: list[VictimCandidate]
    ) -> list[VictimCandidate]:
        """Put back the victims that later ones have made unnecessary, and return the others, the last first."""
        needed = chosen[-1:]
        load = candidate.claimed + candidate.load_of(request)
        for holding in chosen[-2::-1]:
            if (candidate.capacity - holding.load).shortfall(load):  # which spares a look at the quotas
                needed.append(holding)
                continue

            self._free(candidate, [holding], -1)
            if self._shortfall(candidate, request) is not None:
                self._free(candidate, [holding], 1)
                needed.append(holding)
        return needed

    def _move_to_leftover_capacity(self, candidates: Sequence[Candidate]) -> None:
        """Move planned tasks into capacity that the victims leave over. A large victim may leave capacity for tasks
        that the plan had put elsewhere before, at the cost of others.
        """
        used = [candidate for candidate in candidates if candidate.victims and candidate.host.is_plain]
        targets = [candidate for candidate in used if self._has_leftover_capacity(candidate, candidate.tasks[-1])]
        for source in (candidate for candidate in used if candidate not in targets):
            for request in list(source.tasks):
                target = next((target for target in targets if self._has_leftover_capacity(target, request)), None)
                if target is None:
                    break
                source.tasks.remove(request)
                target.tasks.append(request)
                target.claimed += target.load_of(request)
                source.claimed = reduce(add, map(source.load_of, source.tasks), Load(self._state.kinds.zero))

    def _has_leftover_capacity(self, candidate: Candidate, request: ResourceRequest) -> bool:
        """Whether one more task fits on the host without a further victim. A request that the host has a task of
        already is known to meet the host's conditions.
        """
        if request.relations or request not in candidate.tasks or not self._could_hold(candidate, request):
            return False
        return bool(fit(request, candidate.host.spec, candidate.allowed() - candidate.claimed))

    def _spare_needless_victims(self, candidates: Sequence[Candidate]) -> None:
        """Put back the victims that the finished plan does not need. The victims for a later task may have freed
        capacity for an earlier one too.
        """
        for candidate in candidates:
            needed = []
            for victim in candidate.victims:
                if (candidate.capacity - victim.load).shortfall(candidate.claimed):
                    needed.append(victim)
                    continue

                self._free(candidate, [victim], -1)
                if candidate.allowed().shortfall(candidate.claimed) or not self._is_within_quota(candidate):
                    self._free(candidate, [victim], 1)
                    needed.append(victim)
            candidate.victims = needed

    def _is_within_quota(self, candidate: Candidate) -> bool:
        """Whether the quotas have capacity for all placed tasks, and those on this host have their reserved
        resources."""
        self._quotas.charge(self._job, self._charged, -1)
        capacity = self._quotas.free_capacity(self._job)
        self._quotas.charge(self._job, self._charged)

        self._quotas.charge_reserved(self._job, self._planned, -1)
        user_capacity = self._quotas.user_capacity(self._job)
        self._quotas.charge_reserved(self._job, self._planned)
        return (
            contains(capacity, self._charged)
            and contains(user_capacity, self._planned)
            and min(candidate.reserved) >= 0
        )

    # -- accounts

    def _free(self, candidate: Candidate, holdings: Sequence[VictimCandidate], sign: int) -> None:
        """Count the holdings as ended, or with `sign` -1 as running again."""
        groups: dict[tuple[Holder, bool], list[VictimCandidate]] = {}
        for holding in holdings:
            self._costs.mark(holding.occupant, is_taken=sign > 0)
            groups.setdefault((_holder_of(holding), holding.is_counted_on), []).append(holding)

        for (holder, is_counted_on), group in groups.items():
            load = reduce(add, [holding.load for holding in group])
            candidate.capacity = candidate.capacity + load if sign > 0 else candidate.capacity - load
            if candidate.spare is not None and not is_counted_on:
                candidate.spare = candidate.spare + load if sign > 0 else candidate.spare - load

            unreserved = [
                sign * sum(amounts) for amounts in zip(*[holding.unreserved for holding in group], strict=True)
            ]
            reserved = tuple(sign * amount - part for amount, part in zip(load.vector, unreserved, strict=True))
            self._quotas.charge_reserved(holder.job, reserved, -1)
            candidate.reserved = tuple(map(add, candidate.reserved, reserved))
            self._charge(holder.job, tuple(map(neg, unreserved)), is_promise=holder.is_offer)

    def _charge(self, job: QueueEntry, vector: Vector, *, is_promise: bool = False) -> None:
        account = self._quotas.account_of(job)
        if account is None:
            return

        self._quotas.charge(job, vector)
        if is_promise:
            for outer in account.chain:
                for meter in outer.guaranteed:
                    self._promised[meter] += vector[meter.resource_index]

    def _guaranteeing(self, shape: Vector) -> QuotaAccount | None:
        """The deepest account of the job whose guarantee covers one more task, or None."""
        own = self._quotas.account_of(self._job)
        for account in () if own is None else reversed(own.chain):
            if self._fits_guarantee(account, shape):
                return account
        return None

    def _fits_guarantee(self, account: QuotaAccount, shape: Vector) -> bool:
        meters = {meter.resource_index: meter for meter in account.guaranteed}
        if not any(shape[index] for index in meters):
            return False

        for index, amount in enumerate(shape):
            if not amount:
                continue
            if index in meters:
                if amount > meters[index].headroom - meters[index].below:
                    return False
            elif not self._is_within_largest_share(account, index, amount):
                return False
        return True

    def _is_within_largest_share(self, account: QuotaAccount, index: int, amount: int) -> bool:
        """Of a kind without a guarantee, the role may take the same share of the cluster as of its largest guarantee.
        Otherwise a small guarantee of cpus would entitle the role to all memory."""
        totals = self._state.totals
        held = self._state.tree.roles[account.role].amounts[index] + self._planned[index] + amount
        for meter in account.guaranteed:
            total = totals[meter.resource_index]
            if total and held * total <= meter.guarantee * totals[index]:
                return True
        return False

    def _may_end(self, holder: Holder) -> bool:
        return self._is_victim(holder.job) and (holder.is_offer or self._is_victim(holder.job, by_use=True))

    def _is_victim(self, holder: QueueEntry, *, by_use: bool = False) -> bool:
        """Whether there is a reason against the holder; with `by_use`, also without its offers and claims."""
        return self._yields_to_priority(holder) or self._yields_to_guarantee(holder, by_use=by_use)

    def _yields_to_guarantee(self, holder: QueueEntry, *, by_use: bool) -> bool:
        level = self._level
        account = None if level is None else self._quotas.account_of(holder)
        if level is None or account is None or level in account.chain:
            return False
        separate = (outer for outer in account.chain if outer.guaranteed and outer not in level.chain)
        return all(self._is_above_guarantee(outer, by_use=by_use) for outer in separate)

    def _yields_to_priority(self, holder: QueueEntry) -> bool:
        """Whether the holder's tasks may be preempted for the job's priority. Anybody can choose a priority, so a
        priority ends only what the job's owner could also end by hand.
        """
        if not self._state.outranks(self._job, holder):
            return False

        # The instance's replacement would take elastic capacity whatever the shares. Those victims would take this
        # job's capacity for their fair share, this job would stop the instance again, and none of the three would ever
        # finish.
        if holder.preferences.is_service and self._job.is_elastic and self._job not in self._state.replacing:
            return False

        owner = self._job.preferences.principal
        return owner == holder.preferences.principal or self._state.facts.may_kill_for_team(owner)

    def _is_above_guarantee(self, account: QuotaAccount, *, by_use: bool) -> bool:
        for meter in account.guaranteed:
            consumed = self._used(account, meter) if by_use else meter.consumed
            if consumed > meter.guarantee:
                return True
        return False

    def _used(self, account: QuotaAccount, meter: Meter) -> int:
        """What the account consumes apart from offers and claims."""
        return meter.consumed - self._offered(account.role, meter.resource_index) - self._promised[meter]


def _what_lacks(shortfall: Load) -> tuple[object, ...]:
    """Return a key that is equal for two shortfalls that the same victims would relieve."""
    return (*map(bool, shortfall.vector), shortfall.ports, bool(shortfall.port_count), bool(shortfall.slots))
