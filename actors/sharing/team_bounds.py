"""Bounds on what one team takes that no quota counts: roles and demands in the leader's memory, and an agent's ports.

They apply while the access table is enforced. A request within the allowance of every framework reads no table.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

import msgspec

from ...protocol.ids import ExecutorId, Principal, Role
from ...protocol.messages.values import Demand, FrameworkInfo, Task
from ...protocol.ownership import TRUSTED
from ...protocol.resources import ranges
from ...protocol.resources.bundle import Resources
from ...protocol.validation.rules import MAX_ROLE_DEPTH
from ..master_parts.tables.cluster_state import ClusterState
from ..master_parts.tables.entries import AgentEntry, FrameworkEntry
from .principal_limits import frameworks_of_team

MAX_EXTRA_LEVELS = 5_000
"""Levels of roles in a team's frameworks, beyond MAX_ROLE_DEPTH in each. Each level is a node in the allocator."""
MAX_LABELS = 100
"""Labels and capabilities of one framework. The registry limits their encoded size, and short ones take twenty times
as much memory."""
FREE_DEMAND_BYTES, MAX_EXTRA_DEMAND_BYTES = 2 << 10, 4 << 20
"""The encoded size of the demands that each framework may declare, and what a team's may have beyond that."""


def labels_error(cluster: ClusterState, info: FrameworkInfo, old: FrameworkEntry | None = None) -> str | None:
    """Why a framework of `info.principal` may not have these labels and capabilities, or None. It may keep as many as
    it had as `old`."""
    count, access = _objects(info), cluster.access
    if count <= max(MAX_LABELS, _objects(old.info) if old else 0):
        return None
    if not access.enforced or access.has(info.principal, "all"):
        return None
    return f"FrameworkInfo has {count} labels and capabilities; a team's may have {MAX_LABELS} together, so use fewer"


def role_levels_error(
    cluster: ClusterState, info: FrameworkInfo, pending: Iterable[FrameworkInfo], old: FrameworkEntry | None = None
) -> str | None:
    """Why the team of `info.principal` may not have these roles, or None. `pending` are the infos that are being
    written, and `old` is the framework that gets the roles, if it exists."""
    extra, home_of = _extra_levels(info), cluster.access.home_of
    if not _is_bounded(cluster, info.principal) or extra <= (0 if old is None else _extra_levels(old.info)):
        return None
    others = [one.info for one in frameworks_of_team(cluster, info.principal) if one is not old]
    others += (one for one in pending if home_of(one.principal) == home_of(info.principal))
    if extra + sum(map(_extra_levels, others)) <= MAX_EXTRA_LEVELS:
        return None
    most = f"at most {MAX_EXTRA_LEVELS} levels together, beyond {MAX_ROLE_DEPTH} for each framework"
    asked = f"Principal '{info.principal}' asks for roles of {extra + MAX_ROLE_DEPTH} levels"
    return f"{asked}, and its team's may have {most}; use fewer roles"


def take_demand_room(cluster: ClusterState, framework: FrameworkEntry, demands: Sequence[Demand]) -> str | None:
    """Count `demands` instead of the framework's earlier ones. If they do not fit, counts none and returns why."""
    framework.extra_demand_bytes, owner = 0, framework.info.principal
    if not _is_bounded(cluster, owner) or (size_bytes := len(msgspec.msgpack.encode(demands))) <= FREE_DEMAND_BYTES:
        return None
    left_bytes = MAX_EXTRA_DEMAND_BYTES - sum(one.extra_demand_bytes for one in frameworks_of_team(cluster, owner))
    if size_bytes - FREE_DEMAND_BYTES > left_bytes:
        return (
            f"Demands have {size_bytes} bytes, and your team has {left_bytes + FREE_DEMAND_BYTES} left; declare fewer"
        )
    framework.extra_demand_bytes = size_bytes - FREE_DEMAND_BYTES
    return None


class TeamPorts:
    """The unreserved ports of a team on one agent, during one turn's launches. Among several teams, each gets the
    default limit's share of them, rounded up. The agent's tasks are counted at most once."""

    def __init__(self, cluster: ClusterState, framework: FrameworkEntry, agent: AgentEntry, role: Role) -> None:
        self._cluster = cluster
        self._agent = agent
        self._team = cluster.access.team_of(framework.info.principal, role) if cluster.access.team_count > 1 else ""
        self._taken: int | None = None

    def error(self, tasks: Sequence[Task], running: Container[ExecutorId]) -> str | None:
        """Why the team may not take the ports of `tasks`, which are one task or one group, or None. `running` are
        their framework's executors."""
        if not self._team or not (wanted := sum(_new_ports(task, running) for task in tasks)):
            return None
        taken = self._taken = self._count() if self._taken is None else self._taken
        most = -(-_ports((self._agent.total,)) * self._cluster.settings.default_limit_permille // 1_000)
        if taken + wanted <= most:
            return None
        return (
            f"request of 'ports' is {wanted}, and your team has {taken} of the {most} that it may have on "
            f"{self._agent.info.hostname}; request fewer, or have ports reserved"
        )

    def take(self, task: Task, running: Container[ExecutorId]) -> None:
        """Count a task that is launched."""
        if self._taken is not None:
            self._taken += _new_ports(task, running)

    def _count(self) -> int:
        team_of, frameworks = self._cluster.access.team_of, self._cluster.frameworks
        holders = [(task.framework_id, task.role, task.resources) for task in self._agent.tasks if task.held]
        for name, executors in self._agent.executors.items():
            holders += ((name, one.role, one.info.resources) for one in executors.values() if one.held)
        owners = ((frameworks.get(name), role, held) for name, role, held in holders)
        return _ports(held for one, role, held in owners if one and team_of(one.info.principal, role) == self._team)


def _new_ports(task: Task, running: Container[ExecutorId]) -> int:
    if task.queued:
        return 0  # it takes over ports that are counted
    if task.executor is None or task.executor.executor_id in running:
        return _ports((task.resources,))
    return _ports((task.resources, task.executor.resources))


def _ports(bundles: Iterable[Resources]) -> int:
    return sum(ranges.size(one.ranges) for some in bundles for one in some if one.name == "ports" and one.role == "*")


def _is_bounded(cluster: ClusterState, principal: Principal) -> bool:
    return cluster.access.enforced and principal not in TRUSTED


def _objects(info: FrameworkInfo) -> int:
    return len(info.labels) + len(info.capabilities or ())


def _extra_levels(info: FrameworkInfo) -> int:
    return max(0, sum(role.count("/") + 1 for role in info.roles) - MAX_ROLE_DEPTH)
