"""Filters query results by what the asking principal may see.

The filter looks at the fields `framework_id` and `role` of each row, and of the objects in its lists. So a new query
needs no code of its own if its rows name their framework or role, and its texts name no other.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import cached_property
from operator import attrgetter
from typing import Any

from ...protocol.access import DEFAULT_ROLE
from ...protocol.ids import FrameworkId
from ...protocol.messages.events import ROLE_EVENT_KINDS, ClusterEvent
from ...protocol.messages.registry import FrameworkRecord
from ..master_parts.tables.cluster_state import ClusterState
from ..master_parts.tables.entries import FrameworkEntry

Row = dict[str, Any]


class Viewer:
    """One principal's view of the cluster, for the duration of one query."""

    def __init__(self, cluster: ClusterState, principal: str) -> None:
        self.principal = principal
        self.sees_all = cluster.access.sees_all(principal)
        self._cluster = cluster
        self._seen: dict[str, bool] = {}
        self._roles = [role for role in cluster.access.grant(principal).roles if role != DEFAULT_ROLE]

    @cached_property
    def top_roles(self) -> tuple[str, ...] | None:
        """Every visible role is one of these, or below one. None if all roles are visible."""
        return None if self.sees_all else (*dict.fromkeys(role.partition("/")[0] for role in self._roles), DEFAULT_ROLE)

    @cached_property
    def _ids(self) -> dict[FrameworkId, None]:
        return dict.fromkeys(filter(self.sees, self._cluster.framework_index.find(self.principal, self._roles)))

    def frameworks(self) -> Collection[FrameworkEntry]:
        """The visible frameworks that are not removed, oldest first."""
        if self.sees_all:
            return self._cluster.frameworks.values()
        return sorted(filter(None, map(self._cluster.frameworks.get, self._ids)), key=attrgetter("number"))

    def removed(self) -> Collection[FrameworkRecord]:
        """The records of the visible removed frameworks."""
        if self.sees_all:
            return self._cluster.removed.values()
        return list(filter(None, map(self._cluster.removed.get, self._ids)))

    def completed(self) -> list[FrameworkEntry]:
        """The visible ones of the few removed frameworks whose tasks are still known."""
        return [one for one in self._cluster.completed if self.sees_all or one.framework_id in self._ids]

    def events(self, events: Iterable[ClusterEvent]) -> Iterable[ClusterEvent]:
        """`events` without those of hidden frameworks, which is much faster than `visible` for their rows."""
        if self.sees_all:
            return events
        ids = self._ids
        return [one for one in events if not one.framework_id or one.framework_id in ids]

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
