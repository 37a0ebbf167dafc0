"""Chooses the hosts for declared demand in one run: best fit among the hosts on which a task fits.

A gang gets resources for all of its tasks at once, or nothing. It never holds a part while it waits for the rest, so
two gangs cannot deadlock.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from operator import add, attrgetter, sub

import msgspec

from mesos_actor.actors.master_parts.scheduling.fit import fit, orders_to_try
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity
from mesos_actor.actors.master_parts.scheduling.host import Bundle, Host, trimmed
from mesos_actor.actors.master_parts.scheduling.matching import LOOKUPS_PER_WORK
from mesos_actor.actors.master_parts.scheduling.offers.backfill import Backfill, rest_us
from mesos_actor.actors.master_parts.scheduling.queue.demand import UNLIMITED_BATCH_US, PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaAccount
from mesos_actor.actors.master_parts.scheduling.queue.trial_quotas import TrialQuotas
from mesos_actor.actors.master_parts.scheduling.request import Peers, ResourceRequest
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState, Withheld
from mesos_actor.actors.master_parts.scheduling.vectors import Vector, contains
from mesos_actor.protocol.resources.bundle import Resources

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


def _zones_in_turns(hosts: Iterable[Host]) -> list[Host]:
    """Return the first host of each zone, then the second of each, and so on."""
    seen = Counter[str | None]()
    ranks = {}
    for host in hosts:
        zone = host.spec.site.get("zone")
        ranks[host] = seen[zone]
        seen[zone] += 1
    return sorted(ranks, key=ranks.__getitem__)


class Placer:
    """A best-fit search for the hosts to offer to jobs with declared demand. It allocates nothing. `candidates` are the
    hosts that have changed since the last run. With `only_borrowers`, it serves only the demands that borrow volumes.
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
                if self._ephemeral and not pending.is_exact and part.host.agent_id not in self._ephemeral:
                    self._lasting_on_offer.append(part.bundle[1])
                return [part]
            untried.popleft()
        return []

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
                self.work += job.holds
        return self._peers[job]

    def _best_first(self, job: QueueEntry, pending: PendingDemand, hosts: Collection[Host]) -> list[Host]:
        """Sort the hosts, the best for the job first. Each sort keeps the order of the one before among equals, so the
        last counts most.
        """
        state = self._state
        ordered = state.matching.select(hosts, *(request.conditions for request in pending.requests))
        self.work += len(ordered) + (len(hosts) - len(ordered) + pending.constraint_count) // LOOKUPS_PER_WORK
        if len(ordered) <= 1:
            return ordered

        shape = pending.size_of(pending.missing_counts)
        if pending.is_packed and "gpus" not in state.kinds.index:
            ordered.sort(key=_FREE_VECTOR)  # the order of `fit_key`, without a call for each of thousands of hosts
        elif pending.is_packed:
            ordered.sort(key=lambda host: host.fit_key(shape))
        elif "gpus" in state.kinds.index:
            ordered.sort(key=lambda host: host.has_unneeded_gpus(shape))

        # Ephemeral hosts come last, and the fullest of them first, so that the others become idle and can leave.
        if self._ephemeral:
            ordered.sort(key=lambda host: host.fit_key(shape) if host.agent_id in self._ephemeral else ())
        # A host that fails every task would always have free capacity, and best fit would feed it the whole queue.
        # A host with a slow disk stays the fullest, so best fit would prefer that one too.
        if state.facts.has_suspects():
            ordered.sort(key=lambda host: state.facts.is_suspect(job, host.agent_id))

        own = {host.agent_id for host, claim in state.claims.items() if claim.job is job}
        own.update(state.kept.of(job))
        if own:
            ordered.sort(key=lambda host: host.agent_id not in own)
        return ordered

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
        attempt.account = TrialQuotas(kinds.zero).account_of(job)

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
            if attempt.is_for_replacements and request.demand.spread:
                most = min(most, 1)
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
        if not any(map(attempt.pending.is_large_enough, self._lasting_on_offer)):
            return False

        state.dirty[host] = None
        state.wake_at(until_us)
        return True

    @cached_property
    def _lasting_on_offer(self) -> list[Vector]:
        """The unanswered offers of permanent hosts of which a part may come back."""
        return [self._state.kinds.vector(offered) for offered in self._state.facts.uncut_lasting_offers()]

    def _cut_to_tasks(self, pending: PendingDemand, bundle: Bundle, counts: list[int]) -> Bundle:
        """Cut an offer down to its tasks. The rest stays free, so the next job can be packed beside this one without
        waiting for its answer.
        """
        if pending.is_exclusive:
            return bundle

        resources, vector = trimmed(bundle, pending.size_of(counts), self._state.kinds)
        if not pending.needs_ports:
            resources = Resources(tuple(entry for entry in resources.entries if entry.name != "ports"))
        return resources, vector
