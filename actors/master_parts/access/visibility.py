"""Filters query results and the feed of changes by what the asking principal may see.

The filter of queries looks at the fields `framework_id` and `role` of each row, and of the objects in its lists. So a
new query needs no code of its own if its rows name their framework or role, and its texts name no other.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property, partial
from heapq import merge
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.access import DEFAULT_ROLE, Access
from mesos_actor.protocol.ids import AgentId, FrameworkId, id_number
from mesos_actor.protocol.job_keys import owner_of
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.events import ROLE_EVENT_KINDS, ClusterEvent
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.messages.watching import AgentRow, Changes, UsageRow
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import redacted


class Viewer:
    """One principal's view of the cluster, for the duration of one query."""

    def __init__(self, cluster: ClusterState, principal: str) -> None:
        self.principal = principal
        self.person = owner_of(principal)
        """The user whose jobs count as the asker's own. Only `principal` says what the asker may see."""
        self.sees_all = cluster.access.sees_all(principal)
        self._cluster = cluster
        self._seen: dict[str, bool] = {}
        self._roles = [role for role in cluster.access.grant(principal).roles if role != DEFAULT_ROLE]

    @cached_property
    def top_roles(self) -> tuple[str, ...] | None:
        """Return the topmost visible roles: every visible role is one of these, or below one. None if all roles are
        visible.
        """
        return None if self.team_roles is None else (*self.team_roles, DEFAULT_ROLE)

    @cached_property
    def team_roles(self) -> tuple[str, ...] | None:
        """Like `top_roles`, for the roles in which other owners' frameworks are visible."""
        return None if self.sees_all else tuple(dict.fromkeys(role.partition("/")[0] for role in self._roles))

    @cached_property
    def _ids(self) -> dict[FrameworkId, None]:
        return dict.fromkeys(filter(self.sees, self._cluster.framework_index.find(self.person, self._roles)))

    def frameworks(self) -> Collection[FrameworkEntry]:
        """The visible frameworks that are not removed, oldest first."""
        if self.sees_all:
            return self._cluster.frameworks.values()
        return sorted(filter(None, map(self._cluster.frameworks.get, self._ids)), key=attrgetter("number"))

    def ended(self, name: str = "", *, is_own: bool = False) -> Iterator[FrameworkRecord]:
        """The visible removed frameworks that the registry has, the last to end first."""
        roles = () if is_own else self.team_roles
        ids = self._cluster.framework_index.find_ended(self.person, roles, name)
        return (self._cluster.removed[framework_id] for framework_id in ids if self.sees(framework_id))

    def numbered_after(
        self,
        number: int,
        among: Iterable[FrameworkId | None] | None = None,
        ended: Iterable[FrameworkRecord] = (),
    ) -> Iterator[FrameworkEntry | FrameworkRecord]:
        """The visible frameworks with a higher number, in order: those `among` any ids, or else all live ones; and the
        `ended` ones."""
        cluster = self._cluster
        chosen = {record.framework_id for record in ended}
        in_order: Iterable[FrameworkId] = ()
        if among is None and self.sees_all:
            in_order = cluster.framework_index.after(number)
        else:
            chosen.update(self._ids if among is None else filter(None, among))

        known = (name for name in chosen if name in cluster.frameworks or name in cluster.removed)
        others = sorted((name for name in known if self.sees(name) and id_number(name) > number), key=id_number)
        return (
            cluster.frameworks.get(name) or cluster.removed[name] for name in merge(in_order, others, key=id_number)
        )

    def live_frameworks(self, framework_id: str | None) -> Collection[FrameworkEntry]:
        """The visible frameworks that are not removed; if an id is given, only that framework."""
        if not framework_id:
            return self.frameworks()
        framework = self._cluster.frameworks.get(FrameworkId(framework_id))
        return [framework] if framework is not None and self.sees(framework_id) else []

    def completed(self) -> list[FrameworkEntry]:
        """The visible removed frameworks whose tasks are still known, which are few."""
        return [framework for framework in self._cluster.completed.frameworks if self.sees(framework.framework_id)]

    def events(self, events: Iterable[ClusterEvent]) -> Iterable[ClusterEvent]:
        """`events` without those of hidden frameworks, which is much faster than `visible` for their rows."""
        if self.sees_all:
            return events
        return [event for event in events if not event.framework_id or self._sees_subject(event.framework_id)]

    def _sees_subject(self, framework_id: str) -> bool:
        return framework_id in self._ids or (framework_id in self._cluster.removed and self.sees(framework_id))

    def sees(self, framework_id: str) -> bool:
        """Whether the framework is visible. One whose record is gone is visible only to those who see everything."""
        if self.sees_all:
            return True
        if framework_id not in self._seen:
            cluster = self._cluster
            name = FrameworkId(framework_id)
            known = cluster.frameworks.get(name) or cluster.removed.get(name)
            self._seen[name] = known is not None and cluster.access.may_see(self.principal, known.info)
        return self._seen[framework_id]

    def visible(self, row: Mapping[str, Any]) -> Mapping[str, Any] | None:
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


def for_client(changes: Changes, cluster: ClusterState, principal: str, shown: set[FrameworkId]) -> Changes:
    """Return `changes` without others' access rules, command lines, and what `principal` may not see.

    A principal that does not see everything gets the total usage of each host that has changed, because a full host
    would otherwise look free. Its frameworks are added to `shown`, which decides whose removal it is told of: by then
    the framework's record may be gone.
    """
    access = cluster.access
    viewer = Viewer(cluster, principal)
    own = replace(
        changes,
        master=changes.master and replace(changes.master, access=_own_table(access, principal), http_secrets=()),
        roles=tuple(row for row in changes.roles if access.may_see_role(principal, row.role)),
        agents=tuple(restricted_agent(access, replace(row, answers=()), principal) for row in changes.agents),
        frameworks=tuple(row for row in changes.frameworks if viewer.sees(row.framework_id)),
        executors=tuple(replace(row, command="") for row in changes.executors if viewer.sees(row.framework_id)),
        tasks=tuple(row for row in changes.tasks if viewer.sees(row.framework_id)),
    )
    if viewer.sees_all:
        return own
    shown.update((row.framework_id for row in own.frameworks), (row.framework_id for row in own.executors))
    hosts = {row.agent_id for row in changes.agents} | {row.agent_id for row in changes.tasks}
    hosts |= {row.agent_id for row in changes.executors} | {key[0] for key in changes.no_executors}
    cluster.flush()  # until then, the usage includes what has ended in this turn
    return replace(
        own,
        offers=(),  # the id of an ended offer does not say whose it was, and the page shows none
        no_offers=(),
        no_frameworks=tuple(framework_id for framework_id in changes.no_frameworks if framework_id in shown),
        no_executors=tuple(key for key in changes.no_executors if key[1] in shown),
        usage=tuple(_usage(cluster, agent_id) for agent_id in sorted(hosts)),
    )


def restricted_agent(access: Access, row: AgentRow, principal: str) -> AgentRow:
    """Return `row` without the volumes and labels of roles that the principal may not see, and others' operations."""
    if row.resource_state is None:
        return row
    total = redacted(row.total, partial(access.may_see_role, principal))
    own = tuple(status for status in row.resource_state.finished if status.principal == principal)
    return replace(row, resource_state=replace(row.resource_state, total=total, finished=own))


def _own_table(access: Access, principal: str) -> AccessTable:
    return AccessTable((AccessRule(principal, rights=access.grant(principal).rights),), access.enforced)


def _usage(cluster: ClusterState, agent_id: AgentId) -> UsageRow:
    agent = cluster.agents.get(agent_id)
    if agent is None:
        return UsageRow(agent_id)
    used = cluster.in_use(agent).without_details()  # a volume's id names its service
    return UsageRow(agent_id, Resources(tuple(entry for entry in used if entry.scalar)), len(agent.tasks))
