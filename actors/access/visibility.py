"""Filters query results by what the asking principal may see.

The filter looks at the fields `framework_id` and `role` of each row, and of the objects in its lists. So a new query
needs no code of its own if its rows name their framework or role, and its texts name no other.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, TypeVar

from mesos_actor.actors.master_parts.tables.cluster_state import ClusterState
from mesos_actor.actors.master_parts.tables.entries import FrameworkEntry
from mesos_actor.protocol.access import DEFAULT_ROLE
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.events import ROLE_EVENT_KINDS
from mesos_actor.protocol.messages.registry import FrameworkRecord

Row = dict[str, Any]
Known = TypeVar("Known", bound=FrameworkEntry | FrameworkRecord)


class Viewer:
    """One principal's view of the cluster, for the duration of one query."""

    def __init__(self, cluster: ClusterState, principal: str) -> None:
        self.principal = principal
        self.sees_all = cluster.access.sees_all(principal)
        self._cluster = cluster
        self._seen: dict[str, bool] = {}
        tops = (role.partition("/")[0] for role in cluster.access.grant(principal).roles if role != DEFAULT_ROLE)
        self._prefixes = ("",) if self.sees_all else tuple(tops)

    @property
    def role_prefixes(self) -> tuple[str, ...]:
        """Every visible role begins with one of these."""
        return (*self._prefixes, DEFAULT_ROLE)

    def among(self, frameworks: Iterable[Known]) -> list[Known]:
        """The visible frameworks. Another team's take very little time, for which the asker would be paused."""
        principal, prefixes = self.principal, self._prefixes
        return [
            one
            for one in frameworks
            if self.sees_all
            or (
                (one.info.principal == principal or _first_named(one.info.roles).startswith(prefixes))
                and self.sees(one.framework_id)
            )
        ]

    def sees(self, framework_id: str) -> bool:
        """Whether the framework is visible. One whose record is gone is visible only to those who see everything."""
        if self.sees_all:
            return True
        if framework_id not in self._seen:
            cluster, name = self._cluster, FrameworkId(framework_id)
            known = cluster.frameworks.get(name) or cluster.removed.get(name)
            self._seen[name] = known is not None and cluster.access.may_see(self.principal, known.info)
        return self._seen[framework_id]

    def visible(self, row: Row) -> Row | None:
        """Return the row without the hidden objects in its lists; None if the row itself is hidden."""
        if self.sees_all:
            return row
        if row.get("kind") in ROLE_EVENT_KINDS:
            return None
        if row.get("framework_id"):
            if not self.sees(row["framework_id"]):
                return None
        elif row.get("role") and not self._cluster.access.may_see_role(self.principal, row["role"]):
            return None
        return {key: self._items(value) if isinstance(value, list) else value for key, value in row.items()}

    def _items(self, items: list[Any]) -> list[Any]:
        shown = (self.visible(item) if isinstance(item, dict) else item for item in items)
        return [item for item in shown if item is not None]


def _first_named(roles: tuple[str, ...]) -> str:
    """The first role other than `*`; empty if there is none."""
    for role in roles:
        if role != DEFAULT_ROLE:
            return role
    return ""
