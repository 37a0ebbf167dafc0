"""Finds drivers that hold the capacity for which their own jobs wait. A driver is a job that has started or owns
others."""

from collections.abc import Collection, Iterator
from itertools import islice

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection.consumption import Holding, consumption
from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.actors.master_parts.scheduling import ALL_SLOTS, HostSpec, Peers, ResourceRequest, fit
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.jobs import PARENT_LABEL, STARTED_BY_LABEL
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.validation.quotas import lineage

GRACE_US = 20 * SECOND_US
"""How long a driver's job must have waited before the driver counts as blocking it. A job may just submit others, and
end.
"""
MAX_CHECKED = 10
"""The most waiting jobs, and the most demands of each, that are compared with the hosts."""
SMALLEST_TASK = Resources.parse("cpus:0.01;mem:32")
"""The resources assumed for a task of a framework that declares no demand."""


def of_drivers(view: View) -> Iterator[Problem]:
    """Yield one problem for the drivers whose jobs would not fit even if all other batches ended."""
    state = view.cluster.scheduling.state
    blocked = _blocked_drivers(view)
    if not blocked:
        return

    services = {
        framework_id
        for framework_id, framework in state.frameworks.items()
        if framework.preferences.is_service and framework.preferences.min_tasks is None
    }
    lasting = services | {driver.framework_id for driver in blocked}
    stuck = []
    for driver in islice(blocked, MAX_CHECKED):
        job = blocked[driver]
        if _fits_beside(view, job, services) and not _fits_beside(view, job, lasting):
            stuck.append(driver)
    if not stuck:
        return

    names = named([f"{driver.info.name} ({id_number(driver.framework_id)})" for driver in stuck])
    tasks = counted(sum(len(driver.tasks) for driver in stuck), "task")
    yield Problem(
        kind="drivers-deadlocked",
        severity="critical",
        title="Drivers hold the capacity that their own jobs wait for",
        text=f"{names}: the jobs of these {tasks} cannot start until a driver ends.",
        remedy="Cancel a driver. Then run fewer drivers at once, or give each driver its workers as a "
        "[[service]] of its job file.",
        command=command("cancel", str(id_number(stuck[-1].framework_id))),
        since_us=min(blocked[driver].admitted_us for driver in stuck),
        count=len(stuck),
        framework_id=stuck[-1].framework_id,
    )


def _blocked_drivers(view: View) -> dict[FrameworkEntry, FrameworkEntry]:
    """Each running driver that the asker sees and of whose jobs none runs, with the oldest that waits."""
    frameworks = {framework.framework_id: framework for framework in view.viewer.frameworks()}
    waiting: dict[FrameworkEntry, FrameworkEntry] = {}
    served = set()
    for job in frameworks.values():
        labels = job.info.labels
        driver = frameworks.get(FrameworkId(labels.get(PARENT_LABEL) or labels.get(STARTED_BY_LABEL, "")))
        if driver is None or not driver.tasks or driver.info.principal != job.info.principal:
            continue

        if job.tasks:
            served.add(driver)
        elif job.is_active and not job.suppressed and view.now_us - job.admitted_us >= GRACE_US:
            waiting.setdefault(driver, job)
    return {driver: job for driver, job in waiting.items() if driver not in served}


def _demands_of(job: FrameworkEntry) -> tuple[Demand, ...]:
    return job.demands[:MAX_CHECKED] or tuple(Demand(role, SMALLEST_TASK, 1) for role in job.info.roles[:1])


def _fits_beside(view: View, job: FrameworkEntry, lasting: Collection[str]) -> bool:
    """Whether the hosts and the limits would have capacity for one of the job's demands, if only `lasting` jobs ran."""
    of_owner = {entry.framework_id for entry in view.cluster.frameworks_of[job.info.principal]}.intersection(lasting)
    for demand in _demands_of(job):
        needed = demand.count if demand.gang else 1
        request = ResourceRequest.of(demand)
        peers = Peers(request)
        fitting_count = 0
        held: list[tuple[str, Resources]] = []
        held_by_owner: list[tuple[str, Resources]] = []
        for agent in view.cluster.agents.values():
            own = [(role, used) for (framework_id, role), used in agent.used.items() if framework_id in lasting]
            held += own
            held_by_owner += [(role, used) for (holder, role), used in agent.used.items() if holder in of_owner]
            if agent.ready and fitting_count < needed:
                spec = HostSpec.of(agent.agent_id, agent.info)
                free = agent.total.without(total(used for _, used in own)).for_role(demand.role)
                tenants = {framework_id for framework_id, _ in agent.used if framework_id in lasting}
                slots = ALL_SLOTS - sum(not view.cluster.frameworks[tenant].is_on_every_host for tenant in tenants)
                count = fit(request, spec, request.free_capacity_in(spec, free, slots), peers).count
                peers.add(spec, count)
                fitting_count += count

        if fitting_count >= needed and _is_within_limits(view, demand, needed, held, held_by_owner):
            return True
    return False


def _is_within_limits(view: View, demand: Demand, count: int, held: list[Holding], of_owner: list[Holding]) -> bool:
    quotas = [quota for role, quota in view.cluster.quotas.items() if role in lineage(demand.role)]
    for quota in quotas:
        for limits, holdings in ((quota.limits, held), (quota.user_limits, of_owner)):
            consumed = consumption([quota.role], holdings)[quota.role]
            if any(consumed[name] + count * demand.shape.scalar(name) > limit for name, limit in limits.items()):
                return False
    return True
