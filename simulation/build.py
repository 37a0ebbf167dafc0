"""Builds a simulated cluster: a world, its masters and agents, and the invariants that are checked."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ..actors.allocator.drf_allocator import DrfAllocator
from ..actors.allocator.interface import Allocator
from ..actors.settings import MasterSettings
from ..features.optional import has_feature
from ..protocol.resources.bundle import Resources
from ..raft.node_settings import NodeSettings
from . import recording
from .checks import access, agent_api, base, history, hosts, jobs, orders, sharing, tasks, updates, volumes
from .checks import registry as replicas
from .checks.base import ClusterInvariant, Watch
from .cluster.agents import Runs
from .cluster.cluster import SimCluster
from .world.containers import run_of
from .world.kernel import WorldSettings
from .world.plan import Plan
from .world.world import World

ALONE_US = 5_000
"""Time for a single master with a healthy disk to create its registry and become leader. Agents start after it."""
INVARIANTS: tuple[type[ClusterInvariant], ...] = tuple(
    kind
    for module in (base, tasks, orders, replicas, history, hosts, access, jobs, updates, agent_api, sharing, volumes)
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
    allocator: Callable[[], Allocator] = DrfAllocator,
    runs: Runs = run_of,
    settings: WorldSettings | None = None,
    invariants: bool = True,
    tolerate_failures: bool = False,
) -> SimCluster:
    """Build a running cluster at virtual time 0, with `masters` masters (odd) and `agents` agents of `resources`.

    A single master's host is `master`; several are `master0`, `master1`, ... `registry`: their replica settings.
    `seed`: defaults to the pytest plugin's (`--sim-seed`), or 0. `plan`: the faults, none by default. When the plugin
    replays a file (`--sim-replay`), the file's seed and faults override both.
    `master` and `agent`: fields of MasterSettings and AgentSettings. `event_write_delay_ms` and `history_max_age_ms`
    are 0 unless given, because replay files count messages.
    `runs`: how commands behave. `invariants`: check the invariants (checks/). `tolerate_failures`: restart an actor
    that raises, as in production, instead of stopping the run.
    """
    recorded = recording.current
    if recorded is not None:
        seed = recorded.seed if seed is None or recorded.replays else seed
        plan = recorded.plan() or plan
    world = World(plan, seed=seed or 0, settings=settings, tolerate_failures=tolerate_failures)
    fields: dict[str, Any] = {"event_write_delay_ms": 0, "history_max_age_ms": 0, **(master or {})}
    sim = SimCluster(world, MasterSettings(**fields), allocator, runs, masters, registry)
    if recorded is not None:
        recorded.sims.append(sim)
        sim.faults.fixed = recorded.replays
    if masters == 1:
        world.run(ALONE_US)
    sim.agent_settings = agent or {}
    for _ in range(agents):
        sim.add_agent(resources, attributes, agent)
    if invariants and has_feature("user_actors"):
        from .checks.user_actors import ActorInvariants

        ActorInvariants(sim)
    if invariants:
        watched = [kind(sim) for kind in INVARIANTS]
        sim.final_checks += [invariant.finish for invariant in watched]
        world.invariants.append(Watch(watched))
    return sim
