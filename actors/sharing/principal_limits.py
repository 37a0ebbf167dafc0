"""Limits on the tasks and the offers of one principal, over all its frameworks. The cluster's key has none."""

from __future__ import annotations

from mesos_actor.actors.allocator.interface import Allocation
from mesos_actor.actors.master_parts.tables.cluster_state import ClusterState
from mesos_actor.actors.master_parts.tables.offer_table import OfferTable
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.ownership import TRUSTED

NO_LIMIT = 1 << 62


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
        return max(0, self._max_tasks - sum(len(one.tasks) for one in self._cluster.frameworks_of.get(principal, ())))

    def offer_room(self, principal: Principal) -> int:
        """How many more offers the principal may get: none while it may launch no task."""
        if not self.task_room(principal):
            return 0
        if not self._max_offers or principal in TRUSTED:
            return NO_LIMIT
        own = self._cluster.frameworks_of.get(principal, ())
        return max(0, self._max_offers - sum(self._outstanding.count_of(one.framework_id) for one in own))

    def divide(self, allocations: list[Allocation]) -> tuple[list[Allocation], list[Allocation]]:
        """Return (the allocations that may become offers, the others). A gang gets all of its offers or none."""
        rooms: dict[Principal, int] = {}
        gangs: dict[str, bool] = {}
        kept, withheld = list[Allocation](), list[Allocation]()
        for one in allocations:
            framework = self._cluster.frameworks.get(one.framework_id)
            allowed = True
            if framework is not None:
                principal = framework.info.principal
                room = rooms[principal] if principal in rooms else self.offer_room(principal)
                allowed = gangs.setdefault(one.framework_id, room > 0) if framework.wants_gang else room > 0
                rooms[principal] = room - allowed
            (kept if allowed else withheld).append(one)
        return kept, withheld

    def text(self, principal: Principal) -> str:
        """The sentence that says which limit the principal has reached."""
        if not self.task_room(principal):
            return f"Principal '{principal}' has {self._max_tasks} tasks, the most it may (max_tasks_per_principal)"
        return f"Principal '{principal}' has {self._max_offers} offers, the most it may (max_offers_per_principal)"
