"""The built-in allocator's interface for quotas, priorities and revocable resources. A custom one has none."""

from __future__ import annotations

from collections.abc import Mapping

from ...protocol.ids import AgentId, FrameworkId, Role
from ...protocol.messages.quotas import Quota
from ...protocol.resources.bundle import Resources
from ...protocol.resources.details import REVOCABLE
from .state import AllocatorState


class Policy:
    """Changes the rules by which one allocator's state is shared out."""

    def __init__(self, state: AllocatorState) -> None:
        self.state = state

    def set_quotas(self, quotas: Mapping[Role, Quota], is_paused: bool = False) -> None:
        """Replace all quotas. With `is_paused`, roles get nothing more of a resource for which they have a limit."""
        self.state.quotas = dict(quotas)
        self.state.open_book(is_paused)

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
        known.principal, known.priority = principal, priority
        (self.state.prioritized.add if priority else self.state.prioritized.discard)(framework)


def policy_of(allocator: object) -> Policy | None:
    """The allocator's policy; None if it is a custom allocator without one."""
    policy = getattr(allocator, "policy", None)
    return policy if isinstance(policy, Policy) else None
