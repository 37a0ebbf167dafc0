"""Decides in each pass of the autoscaler which pool hosts the waiting jobs need, and remembers how long the jobs have
waited.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection.demand import FreeQuota, Unmet, waiting_work
from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.inspection.supply import HostWait
from mesos_actor.features.pools.lifecycle import Lifecycle
from mesos_actor.features.pools.planning import CapacityPlan, PlannedHost, PlannedPlacement, PoolSupply
from mesos_actor.features.pools.survey import (
    count_peers,
    find_host_services,
    find_hosts_kept_for_gangs,
    is_kept_on_a_guess,
    measure_agent,
    measure_new_host,
)
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.hosts import PoolState
from mesos_actor.protocol.validation.time_limits import exceeds

UNUSED_US = 60 * SECOND_US
"""How long a waiting job may leave a suitable host idle before it is barred from the pool."""
BARRED_US = 3_600 * SECOND_US
"""How long a job starts no hosts of a pool after it has left a suitable host idle for UNUSED_US. The job has a reason
that its demand does not show, and would have hosts started and ended for ever.
"""


class HostLaunch(NamedTuple):
    """A set of hosts of one pool that are started together."""

    hosts: int
    gang: str = ""


class Needs:
    """The hosts that pools must start or keep for the waiting jobs, as of the latest `update`."""

    def __init__(self) -> None:
        self.launches: defaultdict[str, list[HostLaunch]] = defaultdict(list)
        """By pool."""
        self.kept: set[str] = set()
        """The hosts on which waiting work counts."""
        self.lacking: set[str] = set()
        """The pools that may not start all the hosts that waiting work needs."""
        self.waits: dict[FrameworkId, HostWait] = {}
        self.waiting_since_us: dict[FrameworkId, int] = {}
        self._unused_since_us: dict[tuple[FrameworkId, str], int] = {}
        self._barred_until_us: dict[tuple[FrameworkId, str], int] = {}

    def update(self, view: View, states: Mapping[Lifecycle, PoolState], idle_since_us: Mapping[str, int]) -> None:
        """Plan all waiting work. `idle_since_us` has the idle hosts."""
        now_us = view.now_us
        frameworks = view.cluster.frameworks
        waiting = [work for work in waiting_work(view) if not frameworks[work.framework_id].is_on_every_host]
        jobs = (work.framework_id for work in waiting)
        self.waiting_since_us = {job: self.waiting_since_us.get(job, now_us) for job in jobs}
        self._barred_until_us = {key: end_us for key, end_us in self._barred_until_us.items() if now_us < end_us}
        self.launches.clear()
        self.kept = find_hosts_kept_for_gangs(view)
        self.lacking.clear()
        self.waits.clear()
        if not waiting:
            self._unused_since_us.clear()
            return

        sources = _make_sources(view, states)
        planned_hosts = _measure_hosts(view, states, sources, waiting)
        for planned_host in planned_hosts:
            if planned_host.info.hostname in self.kept:
                planned_host.kind = "busy"

        plan = CapacityPlan(planned_hosts, FreeQuota(view), partial(count_peers, view))
        obstacles = {life.pool.name: _obstacle_of(life, state) for life, state in states.items()}
        unused: list[tuple[FrameworkId, str]] = []
        for work in waiting:
            usable = [source for source in sources if self._may_use(view, work, source)]
            too_brief = [source for source in usable if _ends_before_default_limit(view, work, source)]
            outcome = plan.place(work, [source for source in usable if source not in too_brief])
            self._record_outcome(work, outcome, obstacles, now_us)
            if too_brief:
                text = f"hosts of the pool {too_brief[0].pool.name} end before its default time limit; ask for less"
                self.waits.setdefault(work.framework_id, HostWait(text, is_starting=False))

            if not any(planned_host.is_coming for planned_host in outcome.planned_hosts):
                idle = (
                    planned_host
                    for planned_host in outcome.planned_hosts
                    if idle_since_us.get(planned_host.info.hostname, now_us) < now_us
                )
                unused += (
                    (work.framework_id, planned_host.pool) for planned_host in idle if planned_host.kind == "open"
                )
        self._bar_jobs(unused, now_us)

    def lift_bars(self, pool: str) -> None:
        """Let all jobs try the pool again: its operator may have mended what kept them from its hosts."""
        self._barred_until_us = {key: end_us for key, end_us in self._barred_until_us.items() if key[1] != pool}
        self._unused_since_us.clear()

    def _may_use(self, view: View, work: Unmet, source: PoolSupply) -> bool:
        if (work.framework_id, source.pool.name) in self._barred_until_us:
            return False

        limits = view.cluster.time_limits
        if not limits.binds(view.cluster.frameworks[work.framework_id]):
            return True
        max_ms = limits.strictest_for(source.empty.info, work.demands[0].role).max_ms
        return not any(demand.time_limit_ms and exceeds(demand.time_limit_ms, max_ms) for demand in work.demands)

    def _record_outcome(
        self, work: Unmet, outcome: PlannedPlacement, obstacles: Mapping[str, str], now_us: int
    ) -> None:
        job = work.framework_id
        self.kept.update(planned_host.info.hostname for planned_host in outcome.planned_hosts)
        if outcome.lacking is not None:
            self.lacking.add(outcome.lacking.pool.name)

        coming = [planned_host for planned_host in outcome.planned_hosts if planned_host.is_coming]
        if coming:
            hosts = "a host is starting" if len(coming) == 1 else f"a host is starting, and {len(coming) - 1} more,"
            self.waits[job] = HostWait(f"{hosts} in the pool {coming[0].pool}", is_starting=True)
        elif outcome.lacking is not None:
            self.waits.setdefault(job, HostWait(obstacles[outcome.lacking.pool.name], is_starting=False))

        waited_ms = (now_us - self.waiting_since_us[job]) // 1_000
        due = [planned_host for planned_host in outcome.new_hosts if waited_ms >= planned_host.start_after_ms]
        if not work.is_gang:
            for planned_host in due:
                self.launches[planned_host.pool].append(HostLaunch(1))
        elif due == outcome.new_hosts:
            for pool, count in Counter(planned_host.pool for planned_host in due).items():
                self.launches[pool].append(HostLaunch(count, job))

    def _bar_jobs(self, unused: Sequence[tuple[FrameworkId, str]], now_us: int) -> None:
        self._unused_since_us = {key: self._unused_since_us.get(key, now_us) for key in unused}
        for key, since_us in self._unused_since_us.items():
            if now_us - since_us >= UNUSED_US:
                self._barred_until_us.setdefault(key, now_us + BARRED_US)

        for job, pool in self._barred_until_us:
            text = (
                f"the pool {pool} started a host that this job left unused, so the pool starts no more hosts for "
                "this job for an hour"
            )
            self.waits.setdefault(job, HostWait(text, is_starting=False))


def _ends_before_default_limit(view: View, work: Unmet, source: PoolSupply) -> bool:
    """Whether a new host's lifetime is too short for the work's default time limit. A demand gets a partition's default
    only once that has a host, which would then have been started in vain.
    """
    limits = view.cluster.time_limits
    host = source.empty
    if host.left_ms is None or not limits.binds(view.cluster.frameworks[work.framework_id]):
        return False

    unlimited = (demand for demand in work.demands if not demand.time_limit_ms)
    too_long = (demand for demand in unlimited if limits.default_for(host.info, demand.role) >= host.left_ms)
    return any(map(source.serves, too_long))


def _make_sources(view: View, states: Mapping[Lifecycle, PoolState]) -> list[PoolSupply]:
    """Return the supply of each pool: the highest priority first, and then the smallest hosts."""

    def rank(source: PoolSupply) -> tuple[int, list[int], str]:
        pool = source.pool
        return -pool.priority, [pool.resources.scalar(name) for name in ("gpus", "cpus", "mem")], pool.name

    host_services = find_host_services(view.cluster)
    sources = [
        PoolSupply(life.pool, measure_new_host(life.pool, host_services), life.count_startable(state, view.now_us))
        for life, state in states.items()
        if not life.record.is_removed
    ]
    return sorted(sources, key=rank)


def _measure_hosts(
    view: View, states: Mapping[Lifecycle, PoolState], sources: Sequence[PoolSupply], waiting: Sequence[Unmet]
) -> list[PlannedHost]:
    """Return the free capacity of each host. Lasting hosts come first, and starting ones last."""
    hosts = {life.pool.name: state.hosts for life, state in states.items()}
    pool_of = {host.name: pool for pool in hosts for host in hosts[pool]}
    agents = sorted(view.cluster.agents.values(), key=lambda agent: agent.info.ephemeral)
    if not any(work.is_gang for work in waiting):
        agents = [agent for agent in agents if agent.info.hostname in pool_of or is_kept_on_a_guess(view, agent)]

    measured = (measure_agent(view, agent, pool_of.get(agent.info.hostname, "")) for agent in agents)
    planned_hosts = [planned_host for planned_host in measured if planned_host is not None]
    for source in sources:
        starting = (host for host in hosts[source.pool.name] if host.phase == "starting")
        planned_hosts += (source.plan_host(host.name, "starting") for host in starting)
    return planned_hosts


def _obstacle_of(life: Lifecycle, state: PoolState) -> str:
    """Why the pool starts no more hosts than it does."""
    error = life.error_of("list") or state.error
    if error:
        return f"the pool {life.pool.name} cannot start hosts: {error}"
    return f"the pool {life.pool.name} would need more than its max of {life.pool.max_hosts} hosts"
