"""Builds a simulated cluster: a world, its masters and agents, and the invariants that are checked."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from mesos_actor.actors.allocator.drf_allocator import DrfAllocator
from mesos_actor.actors.allocator.interface import Allocator
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.simulation import recording
from mesos_actor.simulation.checks.access import ACCESS
from mesos_actor.simulation.checks.accounting import UsageIsCountedOnce
from mesos_actor.simulation.checks.agent_api import AGENT_API
from mesos_actor.simulation.checks.base import STANDARD, ClusterInvariant, Watch
from mesos_actor.simulation.checks.batches import BATCHES
from mesos_actor.simulation.checks.commands import COMMANDS
from mesos_actor.simulation.checks.endpoints import SignalledAfterTheDelay
from mesos_actor.simulation.checks.health import HealthFollowsProbes
from mesos_actor.simulation.checks.history import HISTORY
from mesos_actor.simulation.checks.hosts import CordonsAreRespected
from mesos_actor.simulation.checks.intruder import INTRUSION, SandboxesArePrivate
from mesos_actor.simulation.checks.jobs import JOBS
from mesos_actor.simulation.checks.lending import LENDING
from mesos_actor.simulation.checks.machines import MACHINES
from mesos_actor.simulation.checks.orders import ORDERS
from mesos_actor.simulation.checks.placement import CopiesKeepTheirDistance
from mesos_actor.simulation.checks.quarantine import QuarantineNeedsEvidence
from mesos_actor.simulation.checks.registry import REGISTRY
from mesos_actor.simulation.checks.services import SERVICES
from mesos_actor.simulation.checks.sharing import SHARING
from mesos_actor.simulation.checks.starvation import STARVATION
from mesos_actor.simulation.checks.task_groups import GroupsShareTheirFate
from mesos_actor.simulation.checks.task_queues import QueuedTasksTakeTurns
from mesos_actor.simulation.checks.tasks import TASKS
from mesos_actor.simulation.checks.team_disks import RequestedDiskIsFree
from mesos_actor.simulation.checks.team_memory import ExecutorsShrinkFirst
from mesos_actor.simulation.checks.team_shares import TEAM_SHARES
from mesos_actor.simulation.checks.user_actors import ActorInvariants
from mesos_actor.simulation.checks.volumes import VOLUMES
from mesos_actor.simulation.cluster.agents import Runs
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.containers import run_of
from mesos_actor.simulation.world.kernel import WorldSettings
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.simulation.world.world import World

ALONE_US = 5_000
"""Time for a single master with a healthy disk to create its registry and become leader. Agents start after it."""
INVARIANTS: tuple[type[ClusterInvariant], ...] = (
    *(*STANDARD, *TASKS, *ORDERS, *REGISTRY, *HISTORY, *JOBS),
    *(*MACHINES, *INTRUSION, *BATCHES, *SERVICES, *AGENT_API, HealthFollowsProbes, GroupsShareTheirFate),
    QueuedTasksTakeTurns,
    SignalledAfterTheDelay,
    CopiesKeepTheirDistance,
    SandboxesArePrivate,
    *ACCESS,
    CordonsAreRespected,
    *SHARING,
    *LENDING,
    *TEAM_SHARES,
    RequestedDiskIsFree,
    ExecutorsShrinkFirst,
    *STARVATION,
    QuarantineNeedsEvidence,
    *VOLUMES,
    *COMMANDS,
    UsageIsCountedOnce,
)
"""The invariants of every simulated cluster, in the order in which they are checked."""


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
    if invariants:
        ActorInvariants(sim)
        watched = [kind(sim) for kind in INVARIANTS]
        sim.final_checks += [invariant.finish for invariant in watched]
        world.invariants.append(Watch(watched))
    return sim
