"""Reads the leader's tables for the pools' capacity plan: what is free on each host, and what a pool's new host would
have.
"""

from collections import Counter
from collections.abc import Sequence

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection.demand import Unmet
from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.obstacles import AnyAgent
from mesos_actor.actors.master_parts.scheduling import Peers, ResourceRequest
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.pools.planning import PlannedHost
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.hosts import POOL_ATTRIBUTE, Cordon, Pool
from mesos_actor.protocol.messages.values import AgentInfo, Demand
from mesos_actor.protocol.resources.bundle import Attributes, Resources

JUST_JOINED_US = 35 * SECOND_US
"""How long a pool's host counts as just joined. This is longer than a host is kept for the services with
`every_host`.
"""
USUAL_PORTS = Resources.parse("ports:[31000-32000]")
"""The ports that a new host is assumed to have if its pool names none."""

MAX_OVERHEAD_MS = 120_000
"""The most of a host's lifetime that is set aside for joining and leaving. A host spends a part of its lifetime on
joining and leaving. A task that needs that too would start hosts in vain.
"""


def describe_host(pool: Pool) -> AgentInfo:
    """Return what a host of the pool will say of itself."""
    attributes = Attributes.parse(";".join([*map(str, pool.attributes), f"{POOL_ATTRIBUTE}:{pool.name}"]))
    resources = pool.resources if pool.resources.ranges("ports") else pool.resources + USUAL_PORTS
    return AgentInfo(f"{pool.name}-new", Address(""), resources, attributes, isolation=pool.isolation, ephemeral=True)


def find_ephemeral_agents(cluster: ClusterState) -> dict[str, AnyAgent]:
    """Return the ephemeral agents that are not gone, by their hosts' names."""
    unreachable = [record for record in cluster.inactive_agents.values() if record.state == "unreachable"]
    agents: list[AnyAgent] = [*unreachable, *cluster.agents.values()]
    return {agent.info.hostname: agent for agent in agents if agent.info.ephemeral}


def find_cordons(cluster: ClusterState) -> dict[str, Cordon]:
    """Return the cordons of ephemeral agents, also of those that are gone, by their hosts' names."""
    agents: list[AnyAgent] = [*cluster.inactive_agents.values(), *cluster.ephemeral.values()]
    return {agent.info.hostname: agent.cordon for agent in agents if agent.info.ephemeral and agent.cordon is not None}


def count_work(cluster: ClusterState, agent: AgentEntry) -> int:
    """How many jobs have tasks, executors or kept capacity there. Services with `every_host` do not count."""
    users = {*(task.framework_id for task in agent.tasks if task.is_live), *agent.executors}
    users.update(
        job.framework_id for job, keeping in cluster.scheduling.state.kept.on(agent.agent_id).items() if keeping.held
    )
    return sum(not cluster.frameworks[user].is_on_every_host for user in users if user in cluster.frameworks)


def find_hosts_kept_for_gangs(view: View) -> set[str]:
    """Return the hosts on which a gang's start is planned. They may be idle until its other hosts are free."""
    state = view.scheduling.state
    plans = (plan for job, plan in state.plans.items() if job.pending is not None and job.pending.is_gang)
    agents = (view.cluster.agents.get(host.agent_id) for plan in plans for host in plan.hosts)
    return {agent.info.hostname for agent in agents if agent is not None}


def count_peers(view: View, work: Unmet) -> list[Peers | None]:
    """Return, for each of the work's demands, where the running tasks are that its relations count."""
    state = view.scheduling.state
    job = state.frameworks[work.framework_id].jobs[work.demands[0].role]
    return [
        state.count_peers(job, ResourceRequest.of(demand)) if demand.constraints else None for demand in work.demands
    ]


def find_host_services(cluster: ClusterState) -> list[Demand]:
    """Return one instance of each service with `every_host`."""
    instances = []
    for framework in cluster.frameworks.values():
        instance = None if framework.progress is None else framework.progress.per_host
        if instance is not None and framework.info.roles:
            instances.append(Demand(framework.info.roles[0], instance.resources, 1, constraints=instance.constraints))
    return instances


def measure_new_host(pool: Pool, host_services: Sequence[Demand]) -> PlannedHost:
    """Return the capacity that a new host will have for waiting work."""
    free = Counter(pool.resources.scalars())
    info = describe_host(pool)
    planned_host = PlannedHost(
        info, "open", free, info.resources.ranges("ports"), pool.name, start_after_ms=pool.start_after_ms
    )
    if pool.lifetime_ms:
        overhead_ms = min(MAX_OVERHEAD_MS, pool.lifetime_ms // 4)
        planned_host.left_ms = pool.lifetime_ms - overhead_ms

    for instance in host_services:
        request = ResourceRequest.of(instance, is_on_every_host=True)
        if planned_host.count_fitting(request):
            planned_host.add_tasks(request, 1)

    # Only now, because a new host with GPUs refuses work without any. These instances run there all the same.
    planned_host.kind = "new"
    return planned_host


def is_kept_on_a_guess(view: View, agent: AgentEntry) -> bool:
    """Whether capacity gathers there for a framework that may not want it. No host is rented in place of such
    capacity."""
    state = view.scheduling.state
    return state.hosts.get(agent.agent_id) in state.gatherings.on


def measure_agent(view: View, agent: AgentEntry, pool: str) -> PlannedHost | None:
    """Return the free capacity on a host of `pool`, or with "" of none. None: it takes no tasks."""
    if not agent.connected or agent.cordon is not None:
        return None

    # An idle host counts even if it is unhealthy, or a broken image would take the pool to its max.
    work = count_work(view.cluster, agent)
    is_open = bool(pool) and (not work or view.now_us < agent.registered_us + JUST_JOINED_US)
    if not (is_open or agent.ready):
        return None
    is_open |= is_kept_on_a_guess(view, agent)

    free = agent.total.without(view.cluster.in_use(agent))
    for keeping in view.scheduling.state.kept.on(agent.agent_id).values():
        free = free.without(keeping.held)

    scalars = Counter(free.scalars())
    for outstanding in view.offers.on_agent(agent.agent_id):
        if view.cluster.frameworks[outstanding.framework_id].demands:  # those tasks do not count as waiting
            scalars.subtract(outstanding.offer.resources.scalars())

    planned_host = PlannedHost(
        agent.info, "open" if is_open else "busy", scalars, free.ranges("ports"), pool, agent.agent_id
    )
    planned_host.taken_slots = work
    planned_host.unlisted_ports = agent.unlisted_ports_in_use()
    if agent.info.ends_us:
        planned_host.left_ms = agent.time_left_ms(view.now_us)
    return planned_host
