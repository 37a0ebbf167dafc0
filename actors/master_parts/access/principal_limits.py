"""Limits on the tasks, offers, roles and demands of one client key and its teammates, over all their frameworks. They
keep one key from filling the leader's memory. The cluster's key has none."""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from mesos_actor.actors.master_parts.scheduling import Allocation
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.offer_table import OfferTable
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo
from mesos_actor.protocol.ownership import TRUSTED

NO_LIMIT = 1 << 62
"""The number of tasks or offers that are left to a principal without a limit."""
FREE_ITEMS = 50
"""The role levels, labels and capabilities that each framework may have without counting towards MAX_EXTRA_ITEMS."""
MAX_EXTRA_ITEMS = 50_000
"""The most role levels, labels and capabilities that a team's frameworks may have together, beyond FREE_ITEMS each. The
registry limits only their encoded size, and a level takes a hundred times as much memory.
"""
FREE_DEMAND_BYTES = 2 << 10
"""The encoded size of the demands that each framework may declare without counting towards MAX_EXTRA_DEMAND_BYTES."""
MAX_EXTRA_DEMAND_BYTES = 4 << 20
"""The most bytes of encoded demands that a team's frameworks may declare together, beyond FREE_DEMAND_BYTES each."""


def frameworks_of_team(cluster: ClusterState, principal: Principal) -> Iterator[FrameworkEntry]:
    """The frameworks of the principal and its teammates."""
    return (
        framework_id
        for name in cluster.access.teammates(principal)
        for framework_id in cluster.frameworks_of.get(name, ())
    )


class PrincipalLimits:
    """A check of the per-principal limits, which counts how many more tasks and offers a principal may get."""

    def __init__(self, cluster: ClusterState, outstanding: OfferTable) -> None:
        self._cluster = cluster
        self._outstanding = outstanding

    def tasks_left(self, principal: Principal) -> int:
        """Return how many more tasks the principal may launch."""
        cluster = self._cluster
        most = self._cluster.settings.max_tasks_per_principal
        if self._has_too_many_bytes(principal):
            return 0
        if not most or principal in TRUSTED:
            return NO_LIMIT
        usages = filter(None, map(cluster.usages.get, cluster.access.teammates(principal)))
        return max(0, most - sum([usage.tasks for usage in usages]))

    def _has_too_many_bytes(self, principal: Principal) -> bool:
        usage = self._cluster.usages.get(principal)
        return usage is not None and 0 < self._cluster.settings.max_task_bytes_per_principal <= usage.task_bytes

    def task_limit_text(self, principal: Principal) -> str:
        """Return the setting that limits the principal's tasks, with its value."""
        settings = self._cluster.settings
        if self._has_too_many_bytes(principal):
            size_bytes = settings.max_task_bytes_per_principal
            return f"max_task_bytes_per_principal ({size_bytes}); end some tasks, or use smaller labels and executors"
        return f"max_tasks_per_principal ({settings.max_tasks_per_principal})"

    def offers_left(self, principal: Principal) -> int:
        """Return how many more offers the principal may get: none while it may launch no task."""
        if not self.tasks_left(principal):
            return 0
        if not (most := self._cluster.settings.max_offers_per_principal) or principal in TRUSTED:
            return NO_LIMIT

        team = set(self._cluster.access.teammates(principal))
        holders = (self._cluster.frameworks[framework_id] for framework_id in self._outstanding.holders())
        own = (framework for framework in holders if framework.info.principal in team)
        return max(0, most - sum(self._outstanding.count_of(framework.framework_id) for framework in own))

    def divide(self, allocations: list[Allocation]) -> tuple[list[Allocation], list[Allocation]]:
        """Return (the allocations that may become offers, the others). A gang gets all of its offers or none."""
        offers_left_by_team: dict[str, int] = {}
        gangs: dict[str, bool] = {}
        kept = list[Allocation]()
        withheld = list[Allocation]()
        for allocation in allocations:
            framework = self._cluster.frameworks.get(allocation.framework_id)
            allowed = True
            if framework is not None and framework.usage is not None:
                principal = framework.info.principal
                if self._has_too_many_bytes(principal):
                    withheld.append(allocation)
                    continue
                team = self._cluster.access.team_of(principal)
                offers_left = offers_left_by_team[team] if team in offers_left_by_team else self.offers_left(principal)
                allowed = (
                    gangs.setdefault(allocation.framework_id, offers_left > 0)
                    if framework.wants_gang
                    else offers_left > 0
                )
                offers_left_by_team[team] = offers_left - allowed
            (kept if allowed else withheld).append(allocation)
        return kept, withheld

    def text(self, principal: Principal) -> str:
        """The sentence that says which limit the principal has reached."""
        who = self._cluster.access.holder_text(principal)
        if not self.tasks_left(principal):
            return f"{who} has reached {self.task_limit_text(principal)}"
        return f"{who} has reached max_offers_per_principal ({self._cluster.settings.max_offers_per_principal})"


def items_error(
    cluster: ClusterState, info: FrameworkInfo, pending: Iterable[FrameworkInfo], old: FrameworkEntry | None = None
) -> str | None:
    """Return why `info.principal` may not have so many roles and labels, or None. `pending` are the infos that are
    being written, and `old` is the framework that gets the info, if it exists."""
    extra = _extra_items(info)
    team = cluster.access.teammates(info.principal)
    if info.principal in TRUSTED or extra <= (0 if old is None else _extra_items(old.info)):
        return None
    others = [framework.info for framework in frameworks_of_team(cluster, info.principal) if framework is not old]
    others += (operation for operation in pending if operation.principal in team)
    if extra + sum(map(_extra_items, others)) <= MAX_EXTRA_ITEMS:
        return None
    return (
        f"{cluster.access.holder_text(info.principal)} asks for {extra + FREE_ITEMS} levels of roles and labels, and "
        f"may have {MAX_EXTRA_ITEMS} in all jobs, beyond {FREE_ITEMS} for each; use fewer"
    )


def _extra_items(info: FrameworkInfo) -> int:
    levels = sum(role.count("/") + 1 for role in info.roles)
    return max(0, levels + len(info.labels) + len(info.capabilities or ()) - FREE_ITEMS)


def reserve_demand_space(cluster: ClusterState, framework: FrameworkEntry, demands: Sequence[Demand]) -> str | None:
    """Count `demands` instead of the framework's earlier ones. If they do not fit, counts none and returns why."""
    framework.extra_demand_bytes = 0
    owner = framework.info.principal
    if owner in TRUSTED or (size_bytes := len(msgspec.msgpack.encode(demands))) <= FREE_DEMAND_BYTES:
        return None
    used_bytes = sum(member.extra_demand_bytes for member in frameworks_of_team(cluster, owner))
    if size_bytes > (left_bytes := FREE_DEMAND_BYTES + MAX_EXTRA_DEMAND_BYTES - used_bytes):
        return f"Demands have {size_bytes} bytes, and your team has {left_bytes} left; declare fewer"
    framework.extra_demand_bytes = size_bytes - FREE_DEMAND_BYTES
    return None
