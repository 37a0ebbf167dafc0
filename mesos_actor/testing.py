"""The public API for tests: a simulated cluster in one thread, on virtual time, with faults as data.

    from mesos_actor.testing import cluster

    sim = cluster(agents=3, seed=7)
    mine = sim.add_framework(MyFramework)
    sim.until(lambda: mine.ended, within_s=60)
    sim.check()

`docs/python/simulator.md` is the guide. See `mesos_actor.simulation.world.plan` for how faults are written, and
`mesos_actor.simulation.world.world` for simulating other actors.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.raft.pysyncobj_core import Timing
from mesos_actor.simulation.any_cluster import AnyCluster, AnyMember, AnyScheduler
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.checks.base import ClusterInvariant, Watch
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import BrokenPromise, SimCluster
from mesos_actor.simulation.cluster.fault_builder import Faults
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.cluster.play import Play
from mesos_actor.simulation.harness.authors import ExecutorHarness, FrameworkHarness
from mesos_actor.simulation.harness.base import Harness
from mesos_actor.simulation.harness.daemons import AgentHarness, MasterHarness
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import Process
from mesos_actor.simulation.world import faults
from mesos_actor.simulation.world.commands import Run, run_of
from mesos_actor.simulation.world.faults import Fate, Key, RandomFaults
from mesos_actor.simulation.world.guards import NondeterminismError, unguarded
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.kernel import ActorFailed, WorldSettings
from mesos_actor.simulation.world.network import NetworkSettings
from mesos_actor.simulation.world.plan import Chances, Plan
from mesos_actor.simulation.world.trace import Event
from mesos_actor.simulation.world.world import Invariant, InvariantViolation, NotReached, World

if TYPE_CHECKING:
    from mesos_actor.simulation.cluster.user_actors import SimProgram
    from mesos_actor.simulation.pytest_plugin.local_cluster import LocalCluster, LocalMember
    from mesos_actor.simulation.runs.strategies import SIM_SETTINGS, ClusterMachine, fault_plans, workloads

_LATER = {
    "SimProgram": "mesos_actor.simulation.cluster.user_actors",
    "LocalCluster": "mesos_actor.simulation.pytest_plugin.local_cluster",
    "LocalMember": "mesos_actor.simulation.pytest_plugin.local_cluster",
    **dict.fromkeys(
        ("SIM_SETTINGS", "ClusterMachine", "fault_plans", "workloads"), "mesos_actor.simulation.runs.strategies"
    ),
}
"""The names that are imported on first use: `LocalCluster` needs ZeroMQ, `SimProgram` users' actors, and the strategies
hypothesis.
"""


def __getattr__(name: str) -> Any:
    home = _LATER.get(name)
    if home is None:
        raise AttributeError(f"module 'mesos_actor.testing' has no attribute {name!r}")
    import importlib

    return getattr(importlib.import_module(home), name)


__all__ = [
    "SIM_SETTINGS",
    "ActorFailed",
    "AgentHarness",
    "AnyCluster",
    "AnyMember",
    "AnyScheduler",
    "Breach",
    "BrokenPromise",
    "Chances",
    "ClusterInvariant",
    "ClusterMachine",
    "Event",
    "ExecutorHarness",
    "Fate",
    "Faults",
    "FrameworkHarness",
    "Harness",
    "Host",
    "Invariant",
    "InvariantViolation",
    "Key",
    "LaunchContainer",
    "LocalCluster",
    "LocalMember",
    "MasterHarness",
    "NetworkSettings",
    "NodeSettings",
    "NondeterminismError",
    "NotReached",
    "Plan",
    "Play",
    "Process",
    "Promise",
    "RandomFaults",
    "Run",
    "SimAgent",
    "SimCluster",
    "SimFramework",
    "SimMaster",
    "SimProgram",
    "Timing",
    "Watch",
    "World",
    "WorldSettings",
    "cluster",
    "fault_plans",
    "faults",
    "run_of",
    "unguarded",
    "workload",
    "workloads",
]
