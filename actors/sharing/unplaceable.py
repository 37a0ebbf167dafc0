"""Finds the declared demand that the cluster could not run even if all other work ended."""

from __future__ import annotations

from ...protocol.messages.values import Demand
from ..allocator.nodes import RoleMember
from ..allocator.state import AllocatorState
from ..allocator.vectors import Vector
from .sites import Sites

MAX_WORK = 20_000
"""Agents and constraints that one search examines. Other demand counts as placeable."""


def unplaceable_clients(state: AllocatorState, sites: Sites) -> set[RoleMember]:
    """Return the waiting clients for which every active agent is too small, is excluded by their constraints or would
    be declined, and those whose gang is too large for the other agents together."""
    work_left = MAX_WORK

    def has_room(client: RoleMember, demand: Demand, shape: Vector, count: int) -> bool:
        nonlocal work_left
        for pool in state.agents.values():
            work_left -= 1 + len(demand.constraints)
            fitting = (total // amount for total, amount in zip(pool.total_vector, shape, strict=True) if amount)
            room = min(fitting, default=count) if pool.active else 0
            if room and not (sites.unmet(demand, pool.agent_id) or sites.would_decline(client, demand, pool.agent_id)):
                count -= 1 if demand.spread else room
            if count <= 0 or work_left <= 0:
                return True
        return False

    found = set()
    for client in sorted(state.waiting, key=lambda one: (-state.priority_of(one), one.framework_id, one.role)):
        if (wanted := client.wanted) is not None and work_left > 0:
            rooms = (has_room(client, one, shape, n if wanted.is_gang else 1) for one, shape, n in wanted.missing())
            if not (all if wanted.is_gang else any)(rooms):
                found.add(client)
    return found
