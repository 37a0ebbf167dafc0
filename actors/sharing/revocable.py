"""The master's side of oversubscription: passes what an agent can lend to the allocator."""

from __future__ import annotations

from ...protocol.resources.bundle import Resources, total
from ..actor import Context
from ..master_parts.offers import Offers
from ..master_parts.tables.entries import AgentEntry


def set_revocable(ctx: Context, offers: Offers, agent: AgentEntry, estimate: Resources) -> None:
    """Take a registered agent's new estimate, and rescind its offers of revocable resources if they exceed it."""
    if estimate.error() or estimate != estimate.revocable():
        ctx.warn("invalid_estimate", agent=agent.agent_id)
        return
    agent.revocable = estimate
    offers.cluster.changes.note(("agent", agent.agent_id))
    if offers.policy is not None:
        standing = filter(None, map(offers.outstanding.get, offers.outstanding.of_agent(agent.agent_id)))
        lent = {one.offer.offer_id: part for one in standing if (part := one.offer.resources.revocable())}
        if not estimate.contains(total((*lent.values(), offers.cluster.in_use(agent).revocable()))):
            offers.rescind(ctx, lent, "quota")
        offers.policy.set_revocable(agent.agent_id, estimate)
        offers.want_allocation(ctx)
