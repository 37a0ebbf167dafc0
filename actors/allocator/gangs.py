"""Finds the offers for a gang: resources for all of its tasks at once, or nothing.

A gang never holds a part of what it needs while it waits for the rest, so two gangs cannot deadlock.
"""

from __future__ import annotations

from itertools import chain

from .agent_pool import AgentPool, Bundle
from .claims import trimmed
from .demand import Wanted
from .nodes import RoleMember
from .state import AllocatorState

VISITS_PER_RUN, VISITS_PER_BATCH = 50, 20_000
"""How many agents the searches of all gangs may visit with each run and each batch run. Shapes and constraints count
too. No search begins while a whole batch's are owed. So gangs that do not fit cannot slow down the master."""

Part = tuple[AgentPool, Bundle, list[int]]
"""An agent, the offer on it, and the number of tasks of each shape in that offer."""


def end_pauses(state: AllocatorState) -> None:
    """After a batch run, let the paused gangs search again if all other gangs could."""
    state.paused_gangs = {
        one for one in state.paused_gangs if state.gang_visits >= VISITS_PER_BATCH and one in state.waiting
    }


def place_gang(state: AllocatorState, client: RoleMember, wanted: Wanted) -> list[Part]:
    """The offers that hold the whole gang, each cut to its tasks; empty if there are none. Allocates nothing."""
    if state.gang_visits >= VISITS_PER_BATCH or client in state.paused_gangs or not wanted.is_untouched:
        return []
    missing = [demand.count for demand in wanted.demands]
    parts: list[Part] = []
    visits = 0
    claimed = {pool: None for pool, claim in state.claims.items() if claim.client is client and pool in state.open}
    for pool in chain(claimed, (pool for pool in state.open if pool not in claimed)):
        offer = state.offer_for(client, pool)
        visits += 1 if isinstance(offer, str) else len(missing) + wanted.constraint_work
        if not isinstance(offer, str) and (part := _part(state, client, wanted, (pool, offer), missing)) is not None:
            parts.append(part)
            _charge(state, client, part[1], 1)
            missing = [count - placed for count, placed in zip(missing, part[2], strict=True)]
            if not any(missing):
                break
    state.gang_visits += visits
    if any(missing) and state.gang_visits >= VISITS_PER_BATCH:
        state.paused_gangs.add(client)
    for _, bundle, _ in parts:
        _charge(state, client, bundle, -1)
    return [] if any(missing) else parts


def _part(
    state: AllocatorState, client: RoleMember, wanted: Wanted, offer: tuple[AgentPool, Bundle], missing: list[int]
) -> Part | None:
    pool, bundle = offer
    limits = [
        0 if not count or state.suitability.unmet(demand, pool.agent_id) else 1 if demand.spread else count
        for demand, count in zip(wanted.demands, missing, strict=True)
    ]
    counts = wanted.packed(bundle[1], limits)
    bundle = trimmed(bundle, wanted.size_of(counts), state.kinds)
    if not any(counts) or any(one.resources.contains(bundle[0]) for one in client.filters.get(pool.agent_id, ())):
        return None
    return pool, bundle, counts


def _charge(state: AllocatorState, client: RoleMember, bundle: Bundle, sign: int) -> None:
    """Count a planned offer against the quotas, or take that back. The role's own reservations count already."""
    if client.account is not None:
        client.account.charge(state.kinds.vector(bundle[0] - bundle[0].reserved(client.account.role)), sign)
