"""Rates the victims of a preemption by their services' disruption budgets, so that a plan knows which instances the
services need.
"""

from mesos_actor.actors.master_parts.scheduling import Cost, Occupant, VictimCosts
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.disruption_budget import DisruptionBudget, is_ready, minimum_of
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.protocol.ids import FrameworkId, TaskId


def minimum_for(cluster: ClusterState, victim: Occupant, *, is_elastic: bool) -> int:
    """Return how many instances must be ready if this capacity is to be taken from its job.

    The capacity of an instance that is unready or restarting has the same minimum, because a service that is short of
    instances needs that one back. Elastic instances are the exception: by never getting ready, they could keep any
    share.
    """
    task = victim.subject
    if not victim.job.preferences.is_service or victim.is_victim:
        return 0
    if is_elastic and isinstance(task, TaskEntry) and not is_ready(cluster, task):
        return 0
    return minimum_of(cluster, cluster.frameworks[victim.job.framework_id])


class BudgetedCosts(VictimCosts):
    """The costs of one preemption plan's victims, by their services' disruption budgets. With `is_elastic`, the plan
    takes only elastic tasks.
    """

    def __init__(self, cluster: ClusterState, now_us: int, *, is_elastic: bool) -> None:
        self._cluster = cluster
        self._now_us = now_us
        self._is_elastic = is_elastic
        self._budgets: dict[FrameworkId, DisruptionBudget] = {}

    def of(self, occupant: Occupant) -> Cost:
        minimum = minimum_for(self._cluster, occupant, is_elastic=self._is_elastic)
        if not minimum:
            return super().of(occupant)

        service_id = occupant.job.framework_id
        if service_id not in self._budgets:
            service = self._cluster.frameworks[service_id]
            self._budgets[service_id] = DisruptionBudget(self._cluster, service, self._now_us)
        task_id = occupant.subject.task_id if isinstance(occupant.subject, TaskEntry) else TaskId("")
        return Cost.SPARE_INSTANCE if self._budgets[service_id].allows(task_id, minimum) else Cost.NEEDED_INSTANCE

    def mark(self, occupant: Occupant, *, is_taken: bool) -> None:
        budget = self._budgets.get(occupant.job.framework_id)
        if budget is not None and isinstance(occupant.subject, TaskEntry):
            change = budget.remove if is_taken else budget.restore
            change(occupant.subject.task_id)
