"""The allocator interface. To write your own allocator, implement `Allocator`.

The master reports which agents and frameworks exist and which resources are used or returned. It calls `allocate()`
after every event that could lead to an offer. Allocated resources count as taken until `recover()` returns them or the
agent is removed. Time and randomness are passed in. Nothing that a framework or an agent does may make the allocator
raise; an exception is a bug.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Protocol

import msgspec

from ...protocol.ids import AgentId, FrameworkId, Role
from ...protocol.messages.values import Demand
from ...protocol.resources.bundle import Attributes, Resources


class Allocation(msgspec.Struct, frozen=True, gc=False):
    """Offer `resources` of this agent to this framework in this role. `resources` keep the roles they are reserved
    for (`*` when unreserved)."""

    framework_id: FrameworkId
    agent_id: AgentId
    role: Role
    resources: Resources


class Refusal(msgspec.Struct, frozen=True, gc=False):
    """Why a framework was not offered an agent when it was last considered.

    `reason`: `filtered` (it declined), `inactive-agent`, `too-small` (less than the smallest allocatable), `taken`
    (nothing free), `suppressed`, `inactive-framework`, `reserved` (free only for another role), `share` (another
    framework with a smaller share went first), `hoarding` (its unanswered offers hold too much), `demand` (its offers
    and launches make up all that it asked for), `quota` (a limit, or the guarantees of other roles), `claimed`
    (kept for another framework), `gang` (not all of it fits), `priority` (another of its team goes first),
    `constraint` (the agent suits none of its demands), `planned` (kept for a planned start), `maintenance` (a task
    would run into it), `outlasts` (the host ends before a task's time limit).
    """

    agent_id: AgentId
    role: Role
    reason: str
    text: str


class Allocator(Protocol):
    """See the module docstring. All times are microseconds on the master's clock."""

    # -- frameworks
    def add_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        """Add an active framework. Resources that it already holds are reported by `add_agent` and `add_used`."""

    def update_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None: ...

    def remove_framework(self, framework: FrameworkId) -> None:
        """Remove a framework and its filters. Its resources may be recovered before or after this call: `recover` frees
        them even for an unknown framework."""

    def set_framework_active(self, framework: FrameworkId, active: bool) -> None:
        """Activate or deactivate a framework. An inactive one gets no offers but keeps its resources."""

    def revive(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        """Un-suppress these roles (empty: all) and drop the framework's filters for them."""

    def suppress(self, framework: FrameworkId, roles: Sequence[Role]) -> None: ...

    def set_demand(self, framework: FrameworkId, demands: Sequence[Demand]) -> None: ...

    # -- agents
    def add_agent(
        self,
        agent: AgentId,
        total: Resources,
        attributes: Attributes,
        used: Mapping[tuple[FrameworkId, Role], Resources],
    ) -> None:
        """Add an active agent, on which `used` is already in use."""

    def update_agent(self, agent: AgentId, total: Resources, attributes: Attributes) -> None:
        """Update an agent's total resources and attributes, and drop the filters for it."""

    def add_used(self, agent: AgentId, framework: FrameworkId, role: Role, resources: Resources) -> None:
        """Record more resources as in use (a task came back after its agent was considered lost)."""

    def remove_agent(self, agent: AgentId) -> None:
        """Remove an agent and all allocations on it."""

    def set_agent_active(self, agent: AgentId, active: bool) -> None: ...

    # -- what comes back
    def recover(
        self,
        framework: FrameworkId,
        agent: AgentId,
        role: Role,
        resources: Resources,
        refuse_until_us: int = 0,
    ) -> None:
        """These resources are free again. With `refuse_until_us`, do not offer the framework any part of them on
        this agent in this role before then. Unknown agents are ignored."""

    def accepted(self, framework: FrameworkId, agent: AgentId, role: Role, resources: Resources) -> None:
        """Mark offered resources as in use. Call this when an offer is accepted, before the remainder is recovered:
        demand and the limit on unanswered offers depend on it. Unknown ids are ignored."""

    # -- policy
    def set_weight(self, role: Role, weight_milli: int) -> None: ...

    # -- decisions
    def allocate(self, now_us: int, rng: random.Random) -> list[Allocation]:
        """Every offer that can be made now, given what changed since the last call. Cheap when nothing did."""
        raise NotImplementedError

    def allocate_all(self, now_us: int, rng: random.Random) -> list[Allocation]:
        """Like `allocate`, but over all agents: the batch run, which also drops expired filters."""
        raise NotImplementedError

    def next_expiry_us(self) -> int | None:
        """When the next filter expires, so that `allocate` should be called even without an event; None: never."""
        raise NotImplementedError

    def shares(self, top_roles: tuple[str, ...] | None = None) -> list[tuple[Role, FrameworkId | None, int]]:
        """(role, framework or None for the role itself, dominant share in millionths), in path order; with
        `top_roles`, only of these and the roles below them."""
        raise NotImplementedError

    def explain(self, framework: FrameworkId, now_us: int) -> list[Refusal]:
        """Why `framework` is offered nothing on each agent now; computed when asked, bounded by the caller's page."""
        raise NotImplementedError
