"""Builds a simulated cluster: a world, its masters and agents, and the invariants that are checked."""

import sys
from collections.abc import Mapping
from functools import partial
from typing import Any

from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.simulation import recording
from mesos_actor.simulation.checks import (
    access,
    addresses,
    agent_api,
    base,
    history,
    hosts,
    jobs,
    pools,
    requests,
    sharing,
    tasks,
    updates,
    volumes,
)
from mesos_actor.simulation.checks import registry as replicas
from mesos_actor.simulation.checks.base import ClusterInvariant, Watch
from mesos_actor.simulation.checks.user_actors import ActorInvariants
from mesos_actor.simulation.cluster.agents import Runs
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.evictions import evict
from mesos_actor.simulation.cluster.fault_builder import host_name
from mesos_actor.simulation.cluster.nemesis import Nemesis
from mesos_actor.simulation.recorder.recorder import Recorder, TroubleWatch
from mesos_actor.simulation.world.commands import run_of
from mesos_actor.simulation.world.faults import RandomFaults
from mesos_actor.simulation.world.kernel import WorldSettings
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.simulation.world.world import NEEDS_TRACE, World
lazy from mesos_actor.simulation.cluster.coverage import report_coverage

ALONE_US = 5_000
"""The time that a single master with a healthy disk needs to create its registry and become leader. Agents start after
it.
"""
INVARIANTS: tuple[type[ClusterInvariant], ...] = tuple(
    kind
    for module in (
        base,
        tasks,
        requests,
        replicas,
        history,
        hosts,
        access,
        jobs,
        updates,
        agent_api,
        sharing,
        volumes,
        pools,
        addresses,
    )
    for kind in vars(module).values()
    if isinstance(kind, type) and issubclass(kind, ClusterInvariant) and kind.name
)
"""The invariants of every simulated cluster, in the order in which they are checked: all that have a name."""


def cluster(
    agents: int = 3,
    seed: int | None = None,
    plan: Plan | None = None,
    resources: str | Resources = "cpus:4;mem:1024",
    *,
    masters: int = 1,
    registry: NodeSettings | None = None,
    attributes: Mapping[str, str] | None = None,
    master: Mapping[str, Any] | None = None,
    agent: Mapping[str, Any] | None = None,
    runs: Runs = run_of,
    settings: WorldSettings | None = None,
    invariants: bool = True,
    tolerate_failures: bool = False,
) -> SimCluster:
    """Build a simulated cluster, running at virtual time 0.

    When the pytest plugin replays a file (`--sim-replay`), the file's seed and faults replace those given here.

    Example:
        sim = cluster(agents=2)
        hello = sim.add_framework(Hello)
        sim.until(lambda: hello.ended)

    Args:
        agents: The number of agents. Their hosts are `agent0`, `agent1`, ...
        seed: Determines every random choice. None: that of `--sim-seed`, or 0.
        plan: The faults. None: there are none.
        resources: What an agent has, such as `cpus:4;mem:1024`, with memory in MiB.
        masters: The number of masters, which is odd. A single one's host is `master`; several are `master0`, `master1`,
            ...
        registry: The settings of their replicas.
        attributes: An agent's attributes, for constraints.
        master: Fields of MasterSettings. `event_write_delay_ms` and `history_max_age_ms` are 0 unless given, because
            replay files count messages.
        agent: Fields of AgentSettings.
        runs: Says how each command behaves; see `run_of`.
        settings: The speed of the network and the disks.
        invariants: Whether the invariants are checked after every event, and a record is kept for the promises.
        tolerate_failures: Whether an actor that raises is restarted, as in production. Otherwise the run stops with
            ActorFailed.

    Raises:
        ConfigError: The number of masters or a fault is invalid.
        TypeError: `master` or `agent` names no setting.
    """
    if invariants and settings is not None and not settings.keeps_trace:
        raise ConfigError(NEEDS_TRACE)

    recorded = recording.current
    if recorded is not None:
        seed = recorded.seed if seed is None or recorded.replays else seed
        plan = recorded.plan() or plan
    if plan is not None:
        plan.rename_hosts(partial(host_name, has_one_master=masters == 1))

    world = World(plan, seed=seed or 0, settings=settings, tolerate_failures=tolerate_failures)
    fields: dict[str, Any] = {"event_write_delay_ms": 0, "history_max_age_ms": 0, **(master or {})}
    sim = SimCluster(world, MasterSettings(**fields), runs, masters, registry)
    world.on_random = partial(_draw_faults, sim)
    world.on_eviction = partial(evict, sim)
    recorder = Recorder(sim) if invariants else None
    if recorded is not None:
        recorded.add(sim)
        sim.tolerates_unfit_jobs = recorded.tolerates_unfit_jobs
        sim.faults.fixed = recorded.replays
    if "hypothesis" in sys.modules:  # it is optional, and only a program that has loaded it can be in one of its tests
        report_coverage(sim)
    if masters == 1:
        world.run(ALONE_US)
    sim.agent_settings = agent or {}
    for _ in range(agents):
        sim.add_agent(resources, attributes, agent)
    if invariants:
        ActorInvariants(sim)
    if recorder is not None:
        sim.read_record = recorder.read
        watched = [TroubleWatch(sim, recorder), *(kind(sim) for kind in INVARIANTS)]
        sim.final_checks += [invariant.finish for invariant in watched]
        world.invariants.append(Watch(watched).__call__)  # Python calls a method faster than an object
    return sim


def _draw_faults(sim: SimCluster, request: RandomFaults) -> None:
    Nemesis(sim, request).start()
