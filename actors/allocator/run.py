"""One allocation run: assigns the free resources of each agent to clients.

Agents are visited in random order. The first eligible client (role_tree.py) gets all that it may use on the agent, then
the next client, while anything allocatable is left. (Mesos: hierarchical.cpp `__generateOffers`)
"""

from __future__ import annotations

import random
from collections.abc import Iterator

from mesos_actor.actors.allocator.agent_pool import AgentPool
from mesos_actor.actors.allocator.interface import Allocation
from mesos_actor.actors.allocator.nodes import RoleMember
from mesos_actor.actors.allocator.state import AllocatorState

STARVATION_RUNS = 10
"""A framework starves when its declared demand was skipped in this many runs that made offers, multiplied by the number
of waiting frameworks. Starving frameworks go first, longest wait first. The factor is needed because with one agent per
run and N frameworks, even a fair turn comes only every N runs."""

PARK_FROM_AGENTS = 8
"""In a run with at least this many agents, clients that can use none of them are first removed from the order."""
LARGE_RUN_AGENTS = 100
"""A run with at least this many agents does not shuffle them if no client can use any."""


def run(state: AllocatorState, candidates: list[AgentPool], rng: random.Random) -> list[Allocation]:
    """Make all possible offers on `candidates`, which are open agents. Reorders `candidates`."""
    parked = _park(state, candidates)
    if len(candidates) < LARGE_RUN_AGENTS or state.tree.first() is not None:
        rng.shuffle(candidates)
    starving = _starving(state)
    offers: list[Allocation] = []
    first, charge, is_bounded, still_open = state.tree.first, state.tree.charge, state.offer_limit.is_set, state.open
    for pool in candidates:
        client = first()
        if client is None:
            break
        if pool.is_plain and not (client.filters or client.wanted or starving or is_bounded):
            # Fast path: the result of `_visit` for nearly every agent of a large run, without its checks.
            resources, vector = pool.take_all(client)
            charge(client, vector, 1)
            del still_open[pool]
            offers.append(Allocation(client.framework_id, pool.agent_id, client.role, resources))
        else:
            _visit(state, pool, starving, offers)
    for client in parked:
        if state.may_compete(client):
            state.tree.enter(client)
    state.runs += bool(offers)
    return offers


def _visit(state: AllocatorState, pool: AgentPool, starving: list[RoleMember], offers: list[Allocation]) -> None:
    """Offer the free resources of one agent to the clients, in order."""
    while pool in state.open:
        for client in _contenders(state, pool, starving):
            bundle = pool.offerable(client)
            if not state.obstacle(client, pool, bundle):
                break
        else:
            return
        state.grant(pool, client, bundle)
        offers.append(Allocation(client.framework_id, pool.agent_id, client.role, bundle[0]))
        if client in starving:
            starving.remove(client)


def _contenders(state: AllocatorState, pool: AgentPool, starving: list[RoleMember]) -> Iterator[RoleMember]:
    """Yield the candidate clients in allocation order. The state must not change during the iteration."""
    yield from starving
    if pool.is_plain or state.is_allocatable(pool.unreserved_vector()):
        yield from state.tree.walk()
    else:
        yield from state.tree.walk_roles(role for role in pool.free.roles() if role != "*")


def _starving(state: AllocatorState) -> list[RoleMember]:
    """The clients whose demand was skipped too often, longest wait first."""
    latest = state.runs - STARVATION_RUNS * len(state.waiting)
    late = [client for client in state.waiting if client.waits_since <= latest and client.entry is not None]
    return sorted(late, key=lambda client: (client.waits_since, client.framework_id, client.role))


def _park(state: AllocatorState, candidates: list[AgentPool]) -> list[RoleMember]:
    """Remove the clients that can use none of these agents from the order, to avoid checking them for every agent."""
    if len(candidates) < PARK_FROM_AGENTS:
        return []
    most = tuple(map(max, *(pool.free_vector for pool in candidates))) if state.waiting else ()
    parked = [
        client
        for client in state.tree.walk()
        if (client.wanted is not None and not client.wanted.fits(most))
        or (len(client.filters) >= len(candidates) and _all_filtered(state, client, candidates))
    ]
    for client in parked:
        state.tree.leave(client)
    return parked


def _all_filtered(state: AllocatorState, client: RoleMember, candidates: list[AgentPool]) -> bool:
    """Whether filters block all these agents. This holds for the whole run, because free resources only shrink."""
    if client.all_filtered_at == state.growth:
        return True
    filters = client.filters
    for pool in candidates:
        there = filters.get(pool.agent_id)
        if there is None:
            return False
        if there[0].seen != pool.version:
            resources, _ = pool.offerable(client)
            if not any(one.blocks(resources, pool.version) for one in there):
                return False
    if len(candidates) == len(state.open):
        client.all_filtered_at = state.growth
    return True
