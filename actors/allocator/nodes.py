"""Nodes of the role tree (role_tree.py): roles, their virtual leaves, and frameworks with their filters."""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from ...protocol.ids import AgentId, FrameworkId, Role
from ...protocol.resources.bundle import Resources
from .demand import Wanted
from .quota_book import Account
from .vectors import Vector

DEFAULT_WEIGHT_MILLI = 1_000

Entry: TypeAlias = "tuple[int, int, str, Node]"
"""(weighted share, times chosen, name, node): how siblings are sorted. Names differ, so nodes are never compared."""


class Node:
    """A tree node, which competes with its siblings for resources."""

    __slots__ = ("amounts", "entry", "name", "parent", "picks", "weight_milli")

    def __init__(self, name: str, parent: Group | None, amounts: Vector) -> None:
        self.name = name
        self.parent = parent
        self.amounts = amounts
        """Resources held by the node and its descendants, including unanswered offers."""
        self.picks = 0
        """How often it was chosen."""
        self.weight_milli = DEFAULT_WEIGHT_MILLI
        self.entry: Entry | None = None
        """Its entry in `parent.order`; None while no client below it can receive offers."""


class Group(Node):
    """An inner node. `order` lists its live children in allocation order."""

    __slots__ = ("order",)

    def __init__(self, name: str, parent: Group | None, amounts: Vector) -> None:
        super().__init__(name, parent, amounts)
        self.order: list[Entry] = []


class RoleNode(Group):
    """A role. `own` is the parent of its frameworks: the role itself, or its virtual leaf if it has child roles."""

    __slots__ = ("children", "clients", "own", "path")

    def __init__(self, path: str, parent: Group | None, amounts: Vector) -> None:
        super().__init__(path.rpartition("/")[2], parent, amounts)
        self.path = path
        self.children: dict[str, RoleNode] = {}
        self.clients: dict[FrameworkId, RoleMember] = {}
        self.own: Group = self


class RoleMember(Node):
    """A framework in one of its roles."""

    __slots__ = (
        "accepts",
        "account",
        "all_filtered_at",
        "filters",
        "framework_id",
        "holds",
        "role",
        "scopes",
        "unanswered",
        "waits_since",
        "wanted",
    )

    def __init__(self, framework_id: FrameworkId, role: Role, parent: Group, amounts: Vector) -> None:
        super().__init__(framework_id, parent, amounts)
        self.framework_id = framework_id
        self.role = role
        parts = role.split("/")
        self.scopes = frozenset(["*", *("/".join(parts[:n]) for n in range(1, len(parts) + 1))])
        """The roles whose reservations it may use, and REVOCABLE if it takes such resources."""
        self.account: Account | None = None
        """The quota account that its holdings are charged to; None while no role has a quota."""
        self.holds = 0
        """The number of agents on which it holds resources; changed only by AgentPool."""
        self.filters: dict[AgentId, list[Filter]] = {}
        """Its filters, by agent; changed only by FilterBook."""
        self.wanted: Wanted | None = None
        """Its declared demand, if any."""
        self.unanswered: dict[AgentId, Vector] = {}
        """Resources in its unanswered offers; tracked only if such offers are limited."""
        self.accepts = 0
        """How many offers it has used while it had declared demand."""
        self.waits_since = 0
        """The run in which it was last offered anything, or began to wait."""
        self.all_filtered_at = -1
        """The value of `AllocatorState.growth` when filters blocked every agent; valid until `growth` changes."""


class Filter(msgspec.Struct, eq=False):
    """The resources that a client declined on an agent."""

    client: RoleMember
    agent: AgentId
    resources: Resources
    until_us: int
    is_dropped: bool = False
    seen: int = -1
    """The agent's version at which the filter was last found to block an offer."""

    def blocks(self, resources: Resources, version: int) -> bool:
        """Whether the filter blocks `resources`: all that the agent, at `version`, can offer to the client."""
        if self.seen != version:
            if not self.resources.contains(resources):
                return False
            self.seen = version
        return True


class FrameworkState(msgspec.Struct, eq=False):
    """The state of a framework, or of an unknown framework that holds resources."""

    outstanding: Vector
    """Resources in its unanswered offers; tracked only if such offers are limited."""
    is_known: bool = False
    is_active: bool = False
    principal: str = ""
    priority: int = 0
    takes_revocable: bool = False
    roles: frozenset[Role] = frozenset()
    suppressed: set[Role] = set()
    clients: dict[Role, RoleMember] = {}
    """One for each of its roles, and for former ones in which it still holds something."""
    is_full: bool = False
    """Whether its unanswered offers have reached the limit."""
    held_back: bool = False
    """Whether an agent was withheld because of that limit."""
