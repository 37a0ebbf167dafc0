"""Filters the feed of changes for a watcher with a client's key."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from ...protocol.access import Access
from ...protocol.ids import AgentId, FrameworkId
from ...protocol.messages.access import AccessRule, AccessTable
from ...protocol.messages.watching import AgentRow, Changes, UsageRow
from ...protocol.resources.bundle import Resources
from ...protocol.resources.operations import redacted
from ..master_parts.tables.cluster_state import ClusterState
from .visibility import Viewer


def for_client(changes: Changes, cluster: ClusterState, principal: str, shown: set[FrameworkId]) -> Changes:
    """Return `changes` without others' access rules, command lines, and what `principal` may not see.

    A principal that does not see everything gets the total usage of each host that has changed, because a full host
    would otherwise look free. Its frameworks are added to `shown`, which decides whose removal it is told of: by then
    the framework's record may be gone.
    """
    access, viewer = cluster.access, Viewer(cluster, principal)
    own = replace(
        changes,
        master=changes.master and replace(changes.master, access=_own_table(access, principal)),
        roles=tuple(one for one in changes.roles if access.may_see_role(principal, one.role)),
        agents=tuple(restricted_agent(access, replace(one, answers=()), principal) for one in changes.agents),
        frameworks=tuple(one for one in changes.frameworks if viewer.sees(one.framework_id)),
        executors=tuple(replace(one, command="") for one in changes.executors if viewer.sees(one.framework_id)),
        tasks=tuple(one for one in changes.tasks if viewer.sees(one.framework_id)),
    )
    if viewer.sees_all:
        return own
    shown.update((one.framework_id for one in own.frameworks), (one.framework_id for one in own.executors))
    hosts = {one.agent_id for one in changes.agents} | {one.agent_id for one in changes.tasks}
    hosts |= {one.agent_id for one in changes.executors} | {key[0] for key in changes.no_executors}
    cluster.flush()  # until then, the usage includes what has ended in this turn
    return replace(
        own,
        offers=(),  # the id of an ended offer does not say whose it was, and the page shows none
        no_offers=(),
        no_frameworks=tuple(one for one in changes.no_frameworks if one in shown),
        no_executors=tuple(key for key in changes.no_executors if key[1] in shown),
        usage=tuple(_usage(cluster, agent_id) for agent_id in sorted(hosts)),
    )


def restricted_agent(access: Access, row: AgentRow, principal: str) -> AgentRow:
    """Return `row` without the volumes and labels of roles that the principal may not see, and others' operations."""
    if row.resource_state is None:
        return row
    total = redacted(row.total, partial(access.may_see_role, principal))
    own = tuple(one for one in row.resource_state.finished if one.principal == principal)
    return replace(row, resource_state=replace(row.resource_state, total=total, finished=own))


def _own_table(access: Access, principal: str) -> AccessTable:
    return AccessTable((AccessRule(principal, rights=access.grant(principal).rights),), access.enforced)


def _usage(cluster: ClusterState, agent_id: AgentId) -> UsageRow:
    agent = cluster.agents.get(agent_id)
    if agent is None:
        return UsageRow(agent_id)
    used = cluster.in_use(agent).without_details()  # a volume's id names its service
    return UsageRow(agent_id, Resources(tuple(entry for entry in used if entry.scalar)), len(agent.tasks))
