"""Limits on the tasks and the offers of one principal and its teammates, over all their frameworks. The cluster's key
has none."""

from __future__ import annotations

from collections.abc import Iterator

from ...protocol.ids import Principal
from ...protocol.ownership import TRUSTED
from ..allocator.interface import Allocation
from ..master_parts.tables.cluster_state import ClusterState
from ..master_parts.tables.entries import FrameworkEntry
from ..master_parts.tables.offer_table import OfferTable

NO_LIMIT = 1 << 62


def frameworks_of_team(cluster: ClusterState, principal: Principal) -> Iterator[FrameworkEntry]:
    """The frameworks of the principal and its teammates."""
    return (one for name in cluster.access.teammates(principal) for one in cluster.frameworks_of.get(name, ()))


class PrincipalLimits:
    """Counts from the tables when asked, so a cluster without these limits pays nothing."""

    def __init__(self, cluster: ClusterState, outstanding: OfferTable) -> None:
        self._cluster = cluster
        self._outstanding = outstanding

    @property
    def _max_tasks(self) -> int:
        return self._cluster.settings.max_tasks_per_principal

    @property
    def _max_offers(self) -> int:
        return self._cluster.settings.max_offers_per_principal

    @property
    def are_set(self) -> bool:
        settings = self._cluster.settings
        return bool(settings.max_tasks_per_principal or settings.max_offers_per_principal)

    def task_room(self, principal: Principal) -> int:
        """How many more tasks the principal may launch."""
        if not self._max_tasks or principal in TRUSTED:
            return NO_LIMIT
        return max(0, self._max_tasks - sum(len(one.tasks) for one in frameworks_of_team(self._cluster, principal)))

    def offer_room(self, principal: Principal) -> int:
        """How many more offers the principal may get: none while it may launch no task."""
        if not self.task_room(principal):
            return 0
        if not self._max_offers or principal in TRUSTED:
            return NO_LIMIT
        own = frameworks_of_team(self._cluster, principal)
        return max(0, self._max_offers - sum(self._outstanding.count_of(one.framework_id) for one in own))

    def divide(self, allocations: list[Allocation]) -> tuple[list[Allocation], list[Allocation]]:
        """Return (the allocations that may become offers, the others). A gang gets all of its offers or none."""
        rooms: dict[str, int] = {}
        gangs: dict[str, bool] = {}
        kept, withheld = list[Allocation](), list[Allocation]()
        for one in allocations:
            framework = self._cluster.frameworks.get(one.framework_id)
            allowed = True
            if framework is not None:
                principal = framework.info.principal
                team = self._cluster.access.home_of(principal)
                room = rooms[team] if team in rooms else self.offer_room(principal)
                allowed = gangs.setdefault(one.framework_id, room > 0) if framework.wants_gang else room > 0
                rooms[team] = room - allowed
            (kept if allowed else withheld).append(one)
        return kept, withheld

    def text(self, principal: Principal) -> str:
        """The sentence that says which limit the principal has reached."""
        who = self._cluster.access.holder_text(principal)
        if not self.task_room(principal):
            return f"{who} has {self._max_tasks} tasks, the most it may (max_tasks_per_principal)"
        return f"{who} has {self._max_offers} offers, the most it may (max_offers_per_principal)"
