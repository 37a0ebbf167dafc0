"""Works out for `why` which resources a framework lacks on an agent, who holds them, and what would help."""

from __future__ import annotations

from ....protocol.ids import FrameworkId, Role
from ....protocol.resources.bundle import MILLI, Resources, total
from ..tables.entries import AgentEntry, FrameworkEntry
from .queries import Row, View, amounts

MAX_HOLDERS = 3
MAX_SHAPES = 10
"""Demands of one role that are compared with the agent."""


def shortage(view: View, framework: FrameworkEntry, agent: AgentEntry, role: Role) -> Row:
    """Return the fields `missing` (for the declared task that lacks least), `holders` and `advice`."""
    borrowed = total(one.shape.revocable() for one in framework.demands if one.role == role)
    if borrowed:
        lends = (
            f"it lends {agent.revocable} in all"
            if agent.revocable
            else "it lends nothing: see oversubscription_permille"
        )
        return {"missing": {}, "holders": [], "advice": f"revocable tasks need unused resources; {lends}"}
    capacity, held = agent.total.for_role(role).scalars(), _held(view, agent, role)
    taken = total(held.values()).scalars()
    free = {name: amount - taken.get(name, 0) for name, amount in capacity.items()}
    shapes = [one.shape for one in framework.demands if one.role == role and one.count][:MAX_SHAPES]
    possible = [shape for shape in shapes if not _lack(shape, capacity)]
    if shapes and not possible:
        missing = _lack(shapes[0], capacity)
        advice = f"even when empty, it lacks {_text(missing)}: ask for less, or add a larger agent"
        return {"missing": missing, "holders": [], "advice": advice}

    def share(some: dict[str, float]) -> float:
        return sum(amount / capacity[name] for name, amount in some.items())

    missing = min((_lack(shape, free) for shape in possible), key=share, default={})
    weights = {key: share({name: one.scalar(name) for name in missing or capacity}) for key, one in held.items()}
    holders: list[Row] = []
    named = []
    for key in sorted(filter(weights.get, weights), key=lambda key: -weights[key])[:MAX_HOLDERS]:
        holder, how = key
        name = view.cluster.frameworks[holder].info.name
        holders.append({"framework_id": holder, "name": name, "in": how, "resources": amounts(held[key])})
        relevant = {kind: held[key].scalar(kind) / MILLI for kind in missing or capacity}
        who = f"{name} ({holder})" if view.viewer.sees(holder) else "another team"
        named.append(f"{who} holds {_text(relevant)} in {how}")
    advice = f"free {_text(missing) or 'resources'}, or add an agent"
    return {"missing": missing, "holders": holders, "advice": "; ".join((advice, *named))}


def _held(view: View, agent: AgentEntry, role: Role) -> dict[tuple[FrameworkId, str], Resources]:
    """The taken resources that `role` could use, by framework and by `tasks` or `offers`."""
    offers = filter(None, map(view.offers.get, view.offers.of_agent(agent.agent_id)))
    parts = [(holder, "tasks", used) for (holder, _), used in agent.used.items() if holder in view.cluster.frameworks]
    parts += [(one.framework_id, "offers", one.offer.resources) for one in offers]
    held: dict[tuple[FrameworkId, str], Resources] = {}
    for holder, how, resources in parts:
        held[holder, how] = held.get((holder, how), Resources()) + resources.for_role(role)
    return held


def _lack(shape: Resources, available_milli: dict[str, int]) -> dict[str, float]:
    gaps = ((name, amount - available_milli.get(name, 0)) for name, amount in shape.scalars().items())
    return {name: gap / MILLI for name, gap in gaps if gap > 0}


def _text(some: dict[str, float]) -> str:
    return ";".join(f"{name}:{amount:.12g}" for name, amount in some.items() if amount)
