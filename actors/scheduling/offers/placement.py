"""Chooses the hosts for declared demand in one run: filter, then best fit.

A gang gets resources for all of its tasks at once, or nothing. It never holds a part while it waits for the rest, so
two gangs cannot deadlock.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from functools import cached_property
from operator import add, sub

import msgspec

from ....protocol.resources.bundle import Resources
from ..host import Bundle, Host, trimmed
from ..queue.demand import PendingDemand, most_on_one_agent
from ..queue.nodes import QueueEntry
from ..state import SchedulingState
from ..vectors import Vector, contains
from .backfill import Backfill, rest_us

LASTING_PATIENCE_US = 500_000
"""How long new demand waits for a lasting host that is on offer to another job, before it takes an ephemeral one."""


class Part(msgspec.Struct, gc=False):
    """What a job gets on one agent."""

    host: Host
    bundle: Bundle
    counts: list[int] = []
    """If the bundle is cut to tasks, their number for each shape."""


class Placer:
    """Finds offers, and allocates nothing. `candidates` are the agents that have changed since the last run."""

    def __init__(self, state: SchedulingState, candidates: list[Host], backfill: Backfill) -> None:
        self._state = state
        self._candidates = candidates
        self._backfill = backfill
        self._ephemeral = state.facts.ephemeral_hosts()
        self._untried: dict[str, deque[Host]] = {}
        """Free resources only shrink during a run, so a search continues where the last equal one has stopped."""
        self.work = 0
        """The jobs, hosts and constraints that were examined."""

    def place(self, job: QueueEntry, pending: PendingDemand) -> list[Part]:
        """Return the job's next offer, or all offers for its gang; empty if there is no room."""
        self.work += 1
        if not pending.fits(self._largest_free):
            return []
        if pending.is_gang:
            return self._place_gang(job, pending)

        signature = self._state.search_signature(job)
        if signature not in self._untried:
            self._untried[signature] = deque(self._best_first(job, pending, self._candidates))

        untried = self._untried[signature]
        while untried:
            part = self._part_on(job, pending, untried[0], pending.missing_counts, self._state.kinds.zero)
            if part is not None:
                if self._ephemeral and not pending.is_exact and part.host.agent_id not in self._ephemeral:
                    self._lasting_on_offer.append(part.bundle[1])
                return [part]
            untried.popleft()
        return []

    @cached_property
    def _largest_free(self) -> Vector:
        return tuple(map(max, zip(*[host.free_vector for host in self._candidates], strict=True)))

    @cached_property
    def _total_free(self) -> Vector:
        return tuple(map(sum, zip(*[host.free_vector for host in self._state.open], strict=True)))

    def _best_first(self, job: QueueEntry, pending: PendingDemand, hosts: Iterable[Host]) -> list[Host]:
        """Each sort keeps the order of the one before among equals, so the last counts most."""
        state = self._state
        ordered = list(hosts)
        self.work += len(ordered)
        if len(ordered) == 1:
            return ordered

        shape = pending.size_of(pending.missing_counts)
        if pending.is_packed:
            ordered.sort(key=lambda host: host.fit_key(shape))
        elif "gpus" in state.kinds.index:
            ordered.sort(key=lambda host: host.has_unneeded_gpus(shape))

        # Ephemeral hosts come last, and the fullest of them first, so that the others become idle and can leave.
        if self._ephemeral:
            ordered.sort(key=lambda host: host.fit_key(shape) if host.agent_id in self._ephemeral else ())
        # A host that fails every task would always have room, and best fit would feed it the whole queue.
        if pending.is_packed:
            ordered.sort(key=lambda host: state.facts.is_suspect(job, host.agent_id))

        claimed = {host for host, claim in state.claims.items() if claim.job is job}
        if claimed:
            ordered.sort(key=lambda host: host not in claimed)
        return ordered

    def _place_gang(self, job: QueueEntry, pending: PendingDemand) -> list[Part]:
        state = self._state
        missing = pending.missing_counts
        if not pending.is_untouched or not contains(self._total_free, pending.size_of(missing)):
            return []
        if state.now_us < job.rests_until_us:
            state.wake_at(job.rests_until_us)
            return []

        # Plans read the quotas, so they must be made before the gang's parts are charged.
        self._backfill.plan_all()
        work_before = self.work
        parts = []
        taken = state.kinds.zero
        for host in self._best_first(job, pending, state.open):
            part = self._part_on(job, pending, host, missing, taken)
            if part is not None:
                parts.append(part)
                self._charge(job, part, 1)
                taken = tuple(map(add, taken, part.bundle[1]))
                missing = list(map(sub, missing, part.counts))
                if not any(missing):
                    break

        # The charges only made each further part respect the quotas. Granting the parts charges them for good.
        for part in parts:
            self._charge(job, part, -1)
        if any(missing):
            job.rests_until_us = state.now_us + rest_us(self.work - work_before)
            return []
        return parts

    def _charge(self, job: QueueEntry, part: Part, sign: int) -> None:
        """Count a part against the quotas, or take that back. The role's own reservations count already."""
        if job.account is not None:
            resources, _ = part.bundle
            uncounted = resources - resources.reserved(job.account.role)
            job.account.charge(self._state.kinds.vector(uncounted), sign)

    def _part_on(
        self, job: QueueEntry, pending: PendingDemand, host: Host, missing: list[int], taken: Vector
    ) -> Part | None:
        state = self._state
        if host not in state.open:
            return None
        offer = state.offer_for(job, host)
        if isinstance(offer, str):  # the reason why there is none
            return None

        if host.agent_id in self._ephemeral:
            missing = self._missing_for_ephemeral(job, pending, host, missing)
        limits = self._limits_on(pending, host, missing)
        if not any(limits):
            return None
        bundle = self._backfill.cut(job, host, offer, len(self._backfill.blocked), taken)
        if bundle is None or (pending.is_exact and _must_wait_for_ports(pending, host)):
            return None

        counts = []
        if pending.is_exact:
            counts = pending.packed(bundle[1], limits)
            if not any(counts):
                return None
            bundle = self._cut_to_tasks(pending, bundle, counts)

        if bundle is not offer and job.has_declined(host.agent_id, bundle[0]):
            return None
        return Part(host, bundle, counts)

    def _missing_for_ephemeral(
        self, job: QueueEntry, pending: PendingDemand, host: Host, missing: list[int]
    ) -> list[int]:
        """The tasks that may go to an ephemeral host now. They wait a moment for a lasting one that is on offer."""
        state = self._state
        until_us = job.waits_since_us + LASTING_PATIENCE_US
        if state.now_us < until_us and any(map(pending.fits, self._lasting_on_offer)):
            state.dirty[host] = None
            state.wake_at(until_us)
            return [0] * len(missing)

        return [
            count if state.facts.lasts_for(demand, host.agent_id) else 0
            for demand, count in zip(pending.demands, missing, strict=True)
        ]

    @cached_property
    def _lasting_on_offer(self) -> list[Vector]:
        """The unanswered offers of lasting hosts of which a part may come back."""
        return [self._state.kinds.vector(offered) for offered in self._state.facts.uncut_lasting_offers()]

    def _limits_on(self, pending: PendingDemand, host: Host, missing: list[int]) -> list[int]:
        """How many tasks of each shape the constraints allow on the agent."""
        suitability = self._state.suitability
        if not pending.is_gang:
            if suitability.exclusion(pending, host.agent_id):
                return []
            if not pending.is_exact or len(missing) == 1:
                return missing

        self.work += len(missing) + pending.constraint_work
        limits = []
        for demand, count in zip(pending.demands, missing, strict=True):
            if not count or suitability.unmet(demand, host.agent_id):
                limits.append(0)
            else:
                limits.append(most_on_one_agent(demand, count, host.free))
        return limits

    def _cut_to_tasks(self, pending: PendingDemand, bundle: Bundle, counts: list[int]) -> Bundle:
        """The rest stays free, so the next job can be packed beside this one without waiting for its answer."""
        if pending.is_exclusive:
            return bundle

        resources, vector = trimmed(bundle, pending.size_of(counts), self._state.kinds)
        if not pending.needs_ports:
            resources = Resources(tuple(entry for entry in resources.entries if entry.name != "ports"))
        return resources, vector


def _must_wait_for_ports(pending: PendingDemand, host: Host) -> bool:
    """Whether the agent's ports are in an unanswered offer. Without them the job would decline, and lose its
    turn."""
    if not pending.needs_ports or host.free.ranges("ports") or not host.total.ranges("ports"):
        return False
    others = (holder.pending for holder in host.taken if holder.pending is not None)
    return any(other.needs_ports and host.agent_id in other.offered_counts for other in others)
