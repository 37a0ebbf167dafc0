"""Chooses the hosts for declared demand in one run: best fit among the hosts on which a task fits, or else the order
of ranking.py. The built-in schedulers launch what their offers say, so no other code places their tasks.

A gang gets resources for all of its tasks at once, or nothing. It never holds a part while it waits for the rest, so
two gangs cannot deadlock.
"""

from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property, partial
from operator import add, attrgetter, sub

import msgspec

from mesos_actor.actors.master_parts.scheduling.allocation import Allocation
from mesos_actor.actors.master_parts.scheduling.fit import fit, orders_to_try
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity
from mesos_actor.actors.master_parts.scheduling.host import Bundle, Host, only_ports, trimmed
from mesos_actor.actors.master_parts.scheduling.matching import LOOKUPS_PER_WORK
from mesos_actor.actors.master_parts.scheduling.offers.backfill import Backfill, rest_us
from mesos_actor.actors.master_parts.scheduling.offers.ranking import HostRanking
from mesos_actor.actors.master_parts.scheduling.queue.demand import UNLIMITED_BATCH_US, PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaAccount
from mesos_actor.actors.master_parts.scheduling.queue.trial_quotas import TrialQuotas
from mesos_actor.actors.master_parts.scheduling.request import Peers, ResourceRequest
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState, Withheld
from mesos_actor.actors.master_parts.scheduling.vectors import Vector, contains
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources

SPREAD_PATIENCE_US = 2_000_000
"""How long a service's instances wait for hosts that are on offer to others, so that they spread."""
WORK_PER_STEP = 8
"""The work of one offer in a ranking's order, with its allocation."""
MAX_RANKING_WORK = 20_000
"""The work budget of one user's rankings in a run, about 0.15 s. Unlike other searches, they may succeed for long."""
RANKING_PAUSE_US = 200_000
"""The time until the next run goes on with them."""
LASTING_PATIENCE_US = 500_000
"""How long new demand waits for a permanent host that is on offer to another job, before it takes an ephemeral one."""
_FREE_VECTOR = attrgetter("free_vector")


class HostAllocation(msgspec.Struct, gc=False):
    """The resources that a job is to be offered on one host."""

    host: Host
    bundle: Bundle
    counts: list[int] = []
    """The tasks of each shape for which it is meant. Empty: as many as it holds."""


class _Attempt(msgspec.Struct):
    """A search for one offer, or for all parts of a gang."""

    job: QueueEntry
    pending: PendingDemand
    missing: list[int]
    """For each demand, the tasks that have no part yet."""
    peers: list[Peers | None]
    taken: Vector
    """What the gang's earlier parts hold."""
    account: QuotaAccount | None = None
    """A copy of the job's account, with the gang's earlier parts."""
    is_for_replacements: bool = False
    shares: Mapping[Host, int] | None = None
    """The most tasks that each host gets of a balanced gang."""


def _named_peers(request: ResourceRequest) -> int:
    return len(request.demand.absent_peers) + len(request.demand.ignored_tasks)


def _count_offer(ranking: HostRanking, pending: PendingDemand, position: int, host: Host, counts: list[int]) -> None:
    """Tell the ranking of the demand at `position` of an offer for this many tasks of each demand."""
    own = pending.requests[position]
    for other, count in zip(pending.requests, counts, strict=True):
        is_related = own.demand.group and (other.demand.group, other.relations) == (own.demand.group, own.relations)
        if count and (other is own or is_related):
            ranking.add(host.spec, count)
    if host in ranking.preferred:
        ranking.preferred[host] -= counts[position]


def _zones_in_turns(hosts: Iterable[Host]) -> list[Host]:
    """Return the first host of each zone, then the second of each, and so on."""
    seen = Counter[str | None]()
    ranks = {}
    for host in hosts:
        zone = host.spec.site.get("zone")
        ranks[host] = seen[zone]
        seen[zone] += 1
    return sorted(ranks, key=ranks.__getitem__)


def picked_ports(resources: Resources, count: int, pending: PendingDemand) -> Resources:
    """Pick ports that no task of the job needs as a fixed one."""
    free_ports = resources.ranges("ports")
    for request in pending.requests:
        free_ports = ranges.subtract(free_ports, request.fixed_ports)
    chosen = ranges.lowest(free_ports, count) if count else None
    return only_ports(resources, chosen or ())


class Placer:
    """A best-fit search for the hosts to offer to jobs with declared demand. `candidates` are the hosts that have
    changed since the last run. With `only_borrowers`, it serves only the demands that borrow volumes.
    """

    def __init__(
        self, state: SchedulingState, candidates: list[Host], backfill: Backfill, *, only_borrowers: bool = False
    ) -> None:
        self._only_borrowers = only_borrowers
        self._state = state
        self._candidates = candidates
        self._backfill = backfill
        self._ephemeral = state.facts.ephemeral_hosts()
        self._untried: dict[tuple[str, bool], deque[Host]] = {}
        """The hosts that are left to try. Free resources only shrink during a run, so a search continues where the last
        equal one has stopped.
        """
        self._peers: dict[QueueEntry, list[Peers | None]] = {}
        self._rankings: dict[QueueEntry, dict[int, HostRanking]] = {}
        """For each job, the rankings of its demands by their positions."""
        self._ranking_work = Counter[str]()
        self.work = 0
        """The jobs, hosts and constraints that were examined."""

    def place(
        self, job: QueueEntry, pending: PendingDemand, *, only_replacements: bool = False
    ) -> list[HostAllocation]:
        """Return the job's next offer, or all offers for its gang; empty if there is no free capacity.

        With `only_replacements`, the offer is for a task that replaces a service's instance, and passes planned starts.
        """
        self.work += 1
        if not pending.is_large_enough(self._largest_free):
            return []
        if pending.is_gang:
            return self._place_gang(job, pending)
        # A batch mostly gets the one host on which a task has just ended, and its other tasks need not be counted.
        has_choice = len(self._candidates) > 1 or pending.has_relations or not job.preferences.always_declares
        if pending.is_ranked and has_choice:
            return self._place_ranked(job, pending, only_replacements)

        key = (self._state.search_signature(job), only_replacements)
        if key not in self._untried:
            self._untried[key] = deque(self._best_first(job, pending, self._candidates))

        missing = pending.replacement_counts if only_replacements else pending.missing_counts
        attempt = _Attempt(job, pending, missing, self._peers_of(job, pending), self._state.kinds.zero)
        attempt.is_for_replacements = only_replacements
        untried = self._untried[key]
        while untried:
            part = self._part_on(attempt, untried[0])
            if part is not None:
                return [part]
            untried.popleft()
        return []

    def grant(self, job: QueueEntry, part: HostAllocation) -> Allocation:
        """Allocate what `place` has found."""
        pending = job.pending
        host = part.host
        if job.borrows_guarantees and job.account is not None:
            with job.account.counting_as_reclaimable():
                assigned = self._state.grant(host, job, part.bundle, part.counts)
        else:
            assigned = self._state.grant(host, job, part.bundle, part.counts)

        if pending is not None:
            for position, ranking in self._rankings.get(job, {}).items():
                _count_offer(ranking, pending, position, host, part.counts)
        if job.may_return_part(assigned) and self._state.waiting:
            self._uncut_offers.append((job, host.agent_id, part.bundle[1]))
        return Allocation(job.framework_id, host.agent_id, job.role, part.bundle[0], assigned)

    @cached_property
    def _largest_free(self) -> Vector:
        return tuple(map(max, zip(*set(map(_FREE_VECTOR, self._candidates)), strict=True)))

    @cached_property
    def _total_free(self) -> Vector:
        return tuple(map(sum, zip(*[host.free_vector for host in self._state.open], strict=True)))

    def _peers_of(self, job: QueueEntry, pending: PendingDemand) -> list[Peers | None]:
        if job not in self._peers:
            self._peers[job] = [self._state.count_peers(job, request) for request in pending.requests]
            if any(self._peers[job]):
                self.work += job.holds + sum(map(_named_peers, pending.requests)) // 4
        return self._peers[job]

    def _best_first(
        self, job: QueueEntry, pending: PendingDemand, hosts: Collection[Host], requests: Sequence[ResourceRequest] = ()
    ) -> list[Host]:
        """Sort the hosts for `requests`, by default all of the job, the best first. Each sort keeps the order of the
        one before among equals, so the last counts most.
        """
        state = self._state
        ordered = state.matching.select(hosts, *(request.conditions for request in requests or pending.requests))
        self.work += len(ordered) + (len(hosts) - len(ordered) + pending.constraint_count) // LOOKUPS_PER_WORK
        if len(ordered) <= 1:
            return ordered

        shape = pending.size_of(pending.missing_counts)
        if pending.is_packed and "gpus" not in state.kinds.index:
            ordered.sort(key=_FREE_VECTOR)  # the order of `fit_key`, without a call for each of thousands of hosts
        elif pending.is_packed:
            ordered.sort(key=lambda host: host.fit_key(shape))
        elif pending.is_assigned and not pending.is_gang:
            ordered.sort(key=_FREE_VECTOR, reverse=True)
        if not pending.is_packed and "gpus" in state.kinds.index:
            ordered.sort(key=lambda host: host.has_unneeded_gpus(shape))

        # Ephemeral hosts come last, and the fullest of them first, so that the others become idle and can leave.
        if self._ephemeral:
            ordered.sort(key=lambda host: host.fit_key(shape) if host.agent_id in self._ephemeral else ())
        # A host that fails every task would always have free capacity, and best fit would feed it the whole queue.
        # A host with a slow disk stays the fullest, so best fit would prefer that one too.
        if state.facts.has_suspects():
            ordered.sort(key=lambda host: state.facts.is_suspect(job, host.agent_id))

        own = {host.agent_id for host, claim in state.claims.items() if claim.job is job}
        own.update(state.kept.of(job), *(demand.preferred for demand in pending.demands))
        if own:
            ordered.sort(key=lambda host: host.agent_id not in own)
        return ordered

    # -- demands that spread, have relations, or prefer hosts

    def _place_ranked(self, job: QueueEntry, pending: PendingDemand, only_replacements: bool) -> list[HostAllocation]:
        """Return the next offer for the first demand that can have one."""
        state = self._state
        if self._ranking_work[job.user.principal] > MAX_RANKING_WORK:
            state.wake_at(state.now_us + RANKING_PAUSE_US)
            return []

        # The hosts' part lets every demand be tried. The rest bounds what a demand may name.
        max_work = self.work + MAX_RANKING_WORK + 4 * len(pending.demands) * (len(state.hosts) + job.holds)
        counts = pending.replacement_counts if only_replacements else pending.missing_counts
        for position, (request, missing) in enumerate(zip(pending.requests, counts, strict=True)):
            if not missing or not contains(self._largest_free, request.shape):
                continue

            work_before = self.work
            if part := self._next_ranked(job, pending, position, missing, only_replacements):
                self._ranking_work[job.user.principal] += self.work - work_before
                return [part]
            if self.work > max_work:
                break
        return []

    def _next_ranked(
        self, job: QueueEntry, pending: PendingDemand, position: int, missing: int, only_replacements: bool
    ) -> HostAllocation | None:
        state = self._state
        request = pending.requests[position]
        ranking = self._ranking_of(job, pending, position)
        awaited = self._count_awaited_hosts(job, request)
        for host, most in ranking.best_first(missing, awaited):
            if awaited and host not in ranking.preferred and ranking.has_share(host, missing, awaited):
                job.spreads_until_us = job.spreads_until_us or state.now_us + SPREAD_PATIENCE_US
                state.dirty[host] = None
                state.wake_at(job.spreads_until_us)
                continue

            self.work += 1
            wanted = [0] * len(pending.requests)
            wanted[position] = min(missing, most)
            attempt = _Attempt(job, pending, wanted, [ranking.peers] * len(wanted), state.kinds.zero)
            attempt.is_for_replacements = only_replacements
            if part := self._part_on(attempt, host):
                self.work += WORK_PER_STEP
                return part
        return None

    def _ranking_of(self, job: QueueEntry, pending: PendingDemand, position: int) -> HostRanking:
        rankings = self._rankings.setdefault(job, {})
        if position in rankings:
            self.work += rankings[position].take_lookups() // LOOKUPS_PER_WORK
            return rankings[position]

        state = self._state
        request = pending.requests[position]
        preferred = Counter(filter(None, map(state.hosts.get, request.demand.preferred)))
        ranking = rankings[position] = HostRanking(request, preferred, partial(self._in_tiers, job, pending, request))
        for host, _ in state.peer_tasks(job, request):
            ranking.add(host.spec, 1)
        for spec in state.peers_away(request):
            ranking.add(spec, 1)
        for agent_id, counts in pending.offered_counts.items():
            _count_offer(ranking, pending, position, state.hosts[agent_id], counts)
        self.work += (job.holds + len(pending.offered_counts) + _named_peers(request)) // 4
        return ranking

    def _in_tiers(self, job: QueueEntry, pending: PendingDemand, request: ResourceRequest) -> list[tuple[int, Host]]:
        """Return the hosts for a ranking. Those that were emptied for the job go first. Ephemeral ones go late, so
        that they can leave, and suspects last."""
        state = self._state
        claimed = {host for host, claim in state.claims.items() if claim.job is job}
        # A service is spread to outlive a host, which a slow one still helps with.
        avoids_suspects = state.facts.has_suspects() and not (job.preferences.is_service and request.demand.spread)

        def tier(host: Host) -> int:
            if host in claimed:
                return 0
            if avoids_suspects and state.facts.is_suspect(job, host.agent_id):
                return 3
            return 2 if host.agent_id in self._ephemeral else 1

        return [(tier(host), host) for host in self._best_first(job, pending, self._candidates, [request])]

    def _count_awaited_hosts(self, job: QueueEntry, request: ResourceRequest) -> int:
        """Count the hosts on offer to others for which a service's spread waits a moment. Otherwise all its instances
        would go to the host that is free just now. (Delay scheduling: Zaharia et al., EuroSys 2010)"""
        state = self._state
        if job.preferences.always_declares or not request.demand.spread or 0 < job.spreads_until_us <= state.now_us:
            return 0
        agents = {agent_id for _, agent_id, _ in self._uncut_offers if agent_id not in job.assigned}
        return sum(not state.is_excluded(job, agent_id) for agent_id in agents)

    # -- gangs

    def _place_gang(self, job: QueueEntry, pending: PendingDemand) -> list[HostAllocation]:
        state = self._state
        if not pending.is_untouched or not contains(self._total_free, pending.size_of(pending.missing_counts)):
            return []
        if state.now_us < job.rests_until_us:
            state.wake_at(job.rests_until_us)
            return []

        work_before = self.work
        hosts = self._best_first(job, pending, state.open)
        most_bound = max(pending.requests, key=lambda request: len(request.relations))
        for order in orders_to_try(most_bound, hosts, attrgetter("spec")):
            parts = self._try_gang(job, pending, order)
            if parts:
                return self._try_balanced(job, pending, order) or parts

        job.rests_until_us = state.now_us + rest_us(2 * (self.work - work_before))
        return []

    def _try_balanced(self, job: QueueEntry, pending: PendingDemand, hosts: Sequence[Host]) -> list[HostAllocation]:
        """Spread a gang's tasks over the hosts round-robin, if the gang asks for that."""
        demand, *others = pending.demands
        if others or not demand.balanced:
            return []

        alone = _Attempt(job, pending, pending.missing_counts, self._peers_of(job, pending), self._state.kinds.zero)
        parts = filter(None, (self._part_on(alone, host) for host in hosts))
        fitting_counts = {part.host: part.counts[0] for part in parts}
        self.work += len(hosts)

        shares = Counter[Host]()
        turns = deque(_zones_in_turns(fitting_counts))
        for _ in range(min(demand.count, sum(fitting_counts.values()))):
            host = turns.popleft()
            shares[host] += 1
            if shares[host] < fitting_counts[host]:
                turns.append(host)
        return self._try_gang(job, pending, list(shares), shares)

    def _try_gang(
        self, job: QueueEntry, pending: PendingDemand, hosts: Sequence[Host], shares: Mapping[Host, int] | None = None
    ) -> list[HostAllocation]:
        kinds = self._state.kinds
        peers = [counted and counted.copy() for counted in self._peers_of(job, pending)]
        attempt = _Attempt(job, pending, pending.missing_counts, peers, kinds.zero, shares=shares)
        quotas = TrialQuotas(kinds.zero)
        attempt.account = quotas.account_of(job)
        for account, claimed in self._state.claimed_quota(job).items():
            quotas.copy_of(account).charge(claimed)

        parts = []
        for host in hosts:
            part = self._part_on(attempt, host)
            if part is None:
                continue

            parts.append(part)
            resources, vector = part.bundle
            attempt.taken = tuple(map(add, attempt.taken, vector))
            attempt.missing = list(map(sub, attempt.missing, part.counts))
            if not any(attempt.missing):
                return parts

            for counted, count in zip(peers, part.counts, strict=True):
                if counted is not None:
                    counted.add(host.spec, count)
            if attempt.account is not None:  # the role's own reservations count in its quota already
                reserved = resources.reserved(attempt.account.role)
                attempt.account.charge(kinds.vector(resources - reserved))
                attempt.account.charge_user(kinds.vector(reserved))
        return []

    # -- one host

    def _part_on(self, attempt: _Attempt, host: Host) -> HostAllocation | None:
        state = self._state
        job = attempt.job
        pending = attempt.pending
        if host not in state.open:
            return None
        offer = state.offer_for(job, host, attempt.account)
        if isinstance(offer, Withheld) or self._awaits_lasting_host(attempt, host):
            return None

        # Plans are costly, so they are made only for a host on which a task would fit without them.
        requests = pending.requests
        self.work += len(requests) - 1 + pending.is_gang + pending.constraint_count // LOOKUPS_PER_WORK
        counts = self._count_fitting(attempt, requests, host, state.free_capacity_in(job, host, offer))
        if not any(counts):
            return None

        bundle = offer
        if (self._backfill.blocked or state.gatherings.guests) and not attempt.is_for_replacements:
            spare = self._backfill.cut(job, host, offer, len(self._backfill.blocked), attempt.taken)
            if spare is None:
                return None
            if spare.bundle is not offer or spare.capacity is not None:
                bundle = spare.bundle
                capacity = state.free_capacity_in(job, host, bundle)
                counts = self._count_fitting(
                    attempt, requests, host, capacity & spare.capacity if spare.capacity else capacity
                )
                if not any(counts):
                    return None

        if pending.is_exact:
            bundle = self._cut_to_tasks(pending, bundle, counts)
        if bundle is not offer and job.has_declined(host.agent_id, bundle[0]):
            return None
        return HostAllocation(host, bundle, counts if pending.is_exact or attempt.is_for_replacements else [])

    def _count_fitting(
        self, attempt: _Attempt, requests: list[ResourceRequest], host: Host, capacity: FreeCapacity
    ) -> list[int]:
        """For each demand, how many of its missing tasks fit in `capacity` together with those of the earlier
        demands."""
        state = self._state
        windows = state.facts.windows(host.agent_id)
        is_uncut = not (attempt.pending.is_exact or attempt.is_for_replacements)
        counts = []
        for request, missing, peers in zip(requests, attempt.missing, attempt.peers, strict=True):
            # Launches are deducted by their size alone, and so perhaps from the wrong demand. So for an offer that the
            # framework may use as it likes, a demand that seems met counts too.
            most = 1 if is_uncut else missing
            if attempt.shares is not None:
                most = min(most, attempt.shares[host])
            if self._only_borrowers and not request.demand.borrows_volumes:
                most = 0

            count = 0
            if most:
                result = fit(request, host.spec, capacity, peers, windows, state.now_us)
                count = min(most, result.count)
                if result.window is not None:
                    state.wake_at(min(result.window.end_us, state.now_us + UNLIMITED_BATCH_US))
            if count and len(requests) > 1:
                capacity -= request.load_on(host.spec, capacity, count)
            counts.append(count)
        return counts

    def _awaits_lasting_host(self, attempt: _Attempt, host: Host) -> bool:
        """Whether the host is ephemeral, and the job waits a moment for a lasting one that is on offer to another."""
        state = self._state
        until_us = attempt.job.waits_since_us + LASTING_PATIENCE_US
        if host.agent_id not in self._ephemeral or state.now_us >= until_us:
            return False
        lasting = (
            vector
            for holder, agent_id, vector in self._uncut_offers
            if holder.pending is not None and agent_id not in self._ephemeral
        )
        if not any(map(attempt.pending.is_large_enough, lasting)):
            return False

        state.dirty[host] = None
        state.wake_at(until_us)
        return True

    @cached_property
    def _uncut_offers(self) -> list[tuple[QueueEntry, AgentId, Vector]]:
        """The unanswered offers of which a part may come back."""
        vector = self._state.kinds.vector
        return [(job, offer.agent_id, vector(offer.resources)) for job, offer in self._state.facts.uncut_offers()]

    def _cut_to_tasks(self, pending: PendingDemand, bundle: Bundle, counts: list[int]) -> Bundle:
        """Cut an offer down to its tasks. The rest stays free, so the next job can be packed beside this one without
        waiting for its answer.
        """
        if pending.is_exclusive:
            return bundle

        kinds = self._state.kinds
        size = pending.size_of(counts)
        served = [(request, count) for request, count in zip(pending.requests, counts, strict=True) if count]
        if pending.is_assigned and any(request.demand.needs_lasting_host for request, _ in served):
            # The scheduler makes and resizes the tasks' volumes, and gives them their former ports.
            disk = kinds.index.get("disk")
            return trimmed(bundle, [bundle[1][at] if at == disk else amount for at, amount in enumerate(size)], kinds)

        resources, vector = trimmed(bundle, size, kinds)
        if pending.needs_ports and not pending.is_assigned:
            return resources, vector

        cut = Resources(tuple(entry for entry in resources.entries if entry.name != "ports"))
        for request, _ in served:
            if request.fixed_ports:
                cut += only_ports(resources, request.fixed_ports)
        if picked := sum(count * request.picked_ports for request, count in served):
            cut += picked_ports(resources, picked, pending)
        return cut, vector
