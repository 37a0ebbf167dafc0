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

from ...protocol.resources.bundle import Resources
from .agent_pool import AgentPool, Bundle, trimmed
from .backfill import Backfill, rest_us
from .demand import Wanted, most_on_one_agent
from .nodes import RoleMember
from .state import AllocatorState
from .vectors import Vector, contains

LASTING_PATIENCE_US = 500_000
"""How long new demand waits for a lasting host that is on offer to another job, before it takes an ephemeral one."""


class Part(msgspec.Struct, gc=False):
    """What a client gets on one agent."""

    pool: AgentPool
    bundle: Bundle
    counts: list[int] = []
    """If the bundle is cut to tasks, their number for each shape."""


class Placer:
    """Finds offers, and allocates nothing. `candidates` are the agents that have changed since the last run."""

    def __init__(self, state: AllocatorState, candidates: list[AgentPool], backfill: Backfill) -> None:
        self._state = state
        self._candidates = candidates
        self._backfill = backfill
        self._ephemeral = state.hosts.ephemeral_hosts()
        self._untried: dict[str, deque[AgentPool]] = {}
        """Free resources only shrink during a run, so a search continues where the last equal one has stopped."""
        self.work = 0
        """The clients, hosts and constraints that were examined."""

    def place(self, client: RoleMember, wanted: Wanted) -> list[Part]:
        """Return the client's next offer, or all offers for its gang; empty if there is no room."""
        self.work += 1
        if not wanted.fits(self._largest_free):
            return []
        if wanted.is_gang:
            return self._place_gang(client, wanted)

        signature = self._state.search_signature(client)
        if signature not in self._untried:
            self._untried[signature] = deque(self._best_first(client, wanted, self._candidates))

        untried = self._untried[signature]
        while untried:
            part = self._part_on(client, wanted, untried[0], wanted.missing_counts, self._state.kinds.zero)
            if part is not None:
                if self._ephemeral and not wanted.is_exact and part.pool.agent_id not in self._ephemeral:
                    self._lasting_on_offer.append(part.bundle[1])
                return [part]
            untried.popleft()
        return []

    @cached_property
    def _largest_free(self) -> Vector:
        return tuple(map(max, zip(*[pool.free_vector for pool in self._candidates], strict=True)))

    @cached_property
    def _total_free(self) -> Vector:
        return tuple(map(sum, zip(*[pool.free_vector for pool in self._state.open], strict=True)))

    def _best_first(self, client: RoleMember, wanted: Wanted, pools: Iterable[AgentPool]) -> list[AgentPool]:
        """Each sort keeps the order of the one before among equals, so the last counts most."""
        state = self._state
        ordered = list(pools)
        self.work += len(ordered)
        if len(ordered) == 1:
            return ordered

        shape = wanted.size_of(wanted.missing_counts)
        if wanted.is_packed:
            ordered.sort(key=lambda pool: pool.fit_key(shape))
        elif "gpus" in state.kinds.index:
            ordered.sort(key=lambda pool: pool.has_unneeded_gpus(shape))

        # Ephemeral hosts come last, and the fullest of them first, so that the others become idle and can leave.
        if self._ephemeral:
            ordered.sort(key=lambda pool: pool.fit_key(shape) if pool.agent_id in self._ephemeral else ())
        # A host that fails every task would always have room, and best fit would feed it the whole queue.
        if wanted.is_packed:
            ordered.sort(key=lambda pool: state.hosts.is_suspect(client, pool.agent_id))

        claimed = {pool for pool, claim in state.claims.items() if claim.client is client}
        if claimed:
            ordered.sort(key=lambda pool: pool not in claimed)
        return ordered

    def _place_gang(self, client: RoleMember, wanted: Wanted) -> list[Part]:
        state = self._state
        missing = wanted.missing_counts
        if not wanted.is_untouched or not contains(self._total_free, wanted.size_of(missing)):
            return []
        if state.now_us < client.rests_until_us:
            state.wake_at(client.rests_until_us)
            return []

        # Plans read the quotas, so they must be made before the gang's parts are charged.
        self._backfill.plan_all()
        work_before = self.work
        parts = []
        taken = state.kinds.zero
        for pool in self._best_first(client, wanted, state.open):
            part = self._part_on(client, wanted, pool, missing, taken)
            if part is not None:
                parts.append(part)
                self._charge(client, part, 1)
                taken = tuple(map(add, taken, part.bundle[1]))
                missing = list(map(sub, missing, part.counts))
                if not any(missing):
                    break

        # The charges only made each further part respect the quotas. Granting the parts charges them for good.
        for part in parts:
            self._charge(client, part, -1)
        if any(missing):
            client.rests_until_us = state.now_us + rest_us(self.work - work_before)
            return []
        return parts

    def _charge(self, client: RoleMember, part: Part, sign: int) -> None:
        """Count a part against the quotas, or take that back. The role's own reservations count already."""
        if client.account is not None:
            resources, _ = part.bundle
            uncounted = resources - resources.reserved(client.account.role)
            client.account.charge(self._state.kinds.vector(uncounted), sign)

    def _part_on(
        self, client: RoleMember, wanted: Wanted, pool: AgentPool, missing: list[int], taken: Vector
    ) -> Part | None:
        state = self._state
        if pool not in state.open:
            return None
        offer = state.offer_for(client, pool)
        if isinstance(offer, str):  # the reason why there is none
            return None

        if pool.agent_id in self._ephemeral:
            missing = self._missing_for_ephemeral(client, wanted, pool, missing)
        limits = self._limits_on(wanted, pool, missing)
        if not any(limits):
            return None
        bundle = self._backfill.cut(client, pool, offer, len(self._backfill.blocked), taken)
        if bundle is None or (wanted.is_exact and _must_wait_for_ports(wanted, pool)):
            return None

        counts = []
        if wanted.is_exact:
            counts = wanted.packed(bundle[1], limits)
            if not any(counts):
                return None
            bundle = self._cut_to_tasks(wanted, bundle, counts)

        if bundle is not offer and client.has_declined(pool.agent_id, bundle[0]):
            return None
        return Part(pool, bundle, counts)

    def _missing_for_ephemeral(
        self, client: RoleMember, wanted: Wanted, pool: AgentPool, missing: list[int]
    ) -> list[int]:
        """The tasks that may go to an ephemeral host now. They wait a moment for a lasting one that is on offer."""
        state = self._state
        until_us = client.waits_since_us + LASTING_PATIENCE_US
        if state.now_us < until_us and any(map(wanted.fits, self._lasting_on_offer)):
            state.dirty[pool] = None
            state.wake_at(until_us)
            return [0] * len(missing)

        return [
            count if state.hosts.lasts_for(demand, pool.agent_id) else 0
            for demand, count in zip(wanted.demands, missing, strict=True)
        ]

    @cached_property
    def _lasting_on_offer(self) -> list[Vector]:
        """The unanswered offers of lasting hosts of which a part may come back."""
        return [self._state.kinds.vector(offered) for offered in self._state.hosts.uncut_lasting_offers()]

    def _limits_on(self, wanted: Wanted, pool: AgentPool, missing: list[int]) -> list[int]:
        """How many tasks of each shape the constraints allow on the agent."""
        suitability = self._state.suitability
        if not wanted.is_gang:
            if suitability.exclusion(wanted, pool.agent_id):
                return []
            if not wanted.is_exact or len(missing) == 1:
                return missing

        self.work += len(missing) + wanted.constraint_work
        limits = []
        for demand, count in zip(wanted.demands, missing, strict=True):
            if not count or suitability.unmet(demand, pool.agent_id):
                limits.append(0)
            else:
                limits.append(most_on_one_agent(demand, count, pool.free))
        return limits

    def _cut_to_tasks(self, wanted: Wanted, bundle: Bundle, counts: list[int]) -> Bundle:
        """The rest stays free, so the next job can be packed beside this one without waiting for its answer."""
        if wanted.is_exclusive:
            return bundle

        resources, vector = trimmed(bundle, wanted.size_of(counts), self._state.kinds)
        if not wanted.needs_ports:
            resources = Resources(tuple(entry for entry in resources.entries if entry.name != "ports"))
        return resources, vector


def _must_wait_for_ports(wanted: Wanted, pool: AgentPool) -> bool:
    """Whether the agent's ports are in an unanswered offer. Without them the client would decline, and lose its
    turn."""
    if not wanted.needs_ports or pool.free.ranges("ports") or not pool.total.ranges("ports"):
        return False
    others = (holder.wanted for holder in pool.taken if holder.wanted is not None)
    return any(other.needs_ports and pool.agent_id in other.offered_counts for other in others)
