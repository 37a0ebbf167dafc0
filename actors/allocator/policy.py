"""The built-in allocator's interface for quotas, priorities and revocable resources. A custom one has none."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice

from ...protocol.ids import AgentId, FrameworkId, Role
from ...protocol.messages.quotas import Quota
from ...protocol.resources.bundle import Resources
from ...protocol.resources.details import REVOCABLE
from .nodes import RoleNode
from .quota_book import NO_DEFAULT_LIMIT, DefaultLimit
from .quota_rules import ESSENTIAL
from .state import AllocatorState

MAX_RIVALS = 32
"""Clients of other teams that are asked whether they wait for an offer's resources."""


class Policy:
    """Changes the rules by which one allocator's state is shared out."""

    def __init__(self, state: AllocatorState) -> None:
        self.state = state

    def set_quotas(
        self, quotas: Mapping[Role, Quota], is_paused: bool = False, default_limit: DefaultLimit = NO_DEFAULT_LIMIT
    ) -> None:
        """Replace all quotas. With `is_paused`, roles get nothing more of a resource for which they have a limit."""
        self.state.quotas, self.state.default_limit = dict(quotas), default_limit
        self.state.open_book(is_paused)

    def default_limits(self) -> dict[str, dict[str, int]]:
        """Top-level role -> thousandths of each resource for which it has the default limit."""
        self.state.refresh()
        found: dict[str, dict[str, int]] = {}
        if (book := self.state.book) is not None:
            for role in self.state.default_limit.roles:
                for name, meter in zip(book.places, book.accounts[role].meters, strict=True):
                    if meter in book.by_default and meter.limit:
                        found.setdefault(role, {})[name] = meter.limit
        return found

    def is_wanted_by_others(self, team: str, agent: AgentId, resources: Resources) -> bool:
        """Whether a client outside the top-level role `team` waits for these resources of the agent, together with
        those that are free there."""
        state, pool = self.state, self.state.agents.get(agent)
        if pool is None or not pool.active:
            return False
        unreserved = (resources + pool.free).unreserved()
        bundle = unreserved, state.kinds.vector(unreserved)
        others = (node for *_, node in state.tree.root.order if isinstance(node, RoleNode) and node.name != team)
        rivals = islice((client for node in others for client in state.tree.walk(node)), MAX_RIVALS)
        is_usable = all(bundle[1][place] for place in ESSENTIAL)
        return is_usable and any(state.would_take(client, agent, bundle) for client in rivals)

    def convert(self, agent: AgentId, total: Resources) -> None:
        """Set an agent's total after a resource operation. Unlike `Allocator.update_agent`, this keeps its filters."""
        if (pool := self.state.agents.get(agent)) is not None:
            self.state.resize(pool, total + pool.revocable, pool.attributes)

    def set_revocable(self, agent: AgentId, revocable: Resources) -> None:
        """Set what an agent can lend, including what is lent already. An unknown agent is ignored."""
        if (pool := self.state.agents.get(agent)) is not None:
            total, pool.revocable = pool.total - pool.revocable + revocable, revocable
            self.state.resize(pool, total, pool.attributes)

    def set_takes_revocable(self, framework: FrameworkId, takes: bool) -> None:
        """Set whether a known framework is offered revocable resources."""
        known = self.state.frameworks[framework]
        if takes != known.takes_revocable:
            known.takes_revocable, self.state.all_dirty = takes, True
            for client in known.clients.values():
                client.scopes ^= {REVOCABLE}
                self.state.filters.drop_client(client)
        if takes:
            self.state.borrowers[framework] = None
        else:
            self.state.borrowers.pop(framework, None)

    def set_priority(self, framework: FrameworkId, principal: str, priority: int) -> None:
        """Set the owner and the priority of a known framework."""
        known = self.state.frameworks[framework]
        known.priority = priority
        self.state.set_principal(known, principal)
        (self.state.prioritized.add if priority else self.state.prioritized.discard)(framework)


def policy_of(allocator: object) -> Policy | None:
    """The allocator's policy; None if it is a custom allocator without one."""
    policy = getattr(allocator, "policy", None)
    return policy if isinstance(policy, Policy) else None
