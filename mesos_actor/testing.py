"""The public API for tests: a simulated cluster in one thread, on virtual time, with faults as data.

    from mesos_actor.testing import cluster

    sim = cluster(agents=3, seed=7)
    mine = sim.add_framework(MyFramework)
    sim.until(lambda: mine.ended, within_s=60)
    sim.check()

`docs/python/simulator.md` is the guide. See `mesos_actor.simulation.world.plan` for how faults are written, and
`mesos_actor.simulation.world.world` for simulating other actors.
"""

# The lazy imports need ZeroMQ, users' actors or hypothesis.
from mesos_actor.protocol.messages.containers import LaunchContainer as LaunchContainer
from mesos_actor.raft.node_settings import NodeSettings as NodeSettings
from mesos_actor.raft.pysyncobj_core import Timing as Timing
from mesos_actor.simulation.any_cluster import AnyCluster as AnyCluster
from mesos_actor.simulation.any_cluster import AnyMember as AnyMember
from mesos_actor.simulation.any_cluster import AnyScheduler as AnyScheduler
from mesos_actor.simulation.build import cluster as cluster
from mesos_actor.simulation.checks.base import ClusterInvariant as ClusterInvariant
from mesos_actor.simulation.checks.base import Watch as Watch
from mesos_actor.simulation.cluster import workload as workload
from mesos_actor.simulation.cluster.agents import SimAgent as SimAgent
from mesos_actor.simulation.cluster.cluster import BrokenPromise as BrokenPromise
from mesos_actor.simulation.cluster.cluster import SimCluster as SimCluster
from mesos_actor.simulation.cluster.fault_builder import Faults as Faults
from mesos_actor.simulation.cluster.frameworks import SimFramework as SimFramework
from mesos_actor.simulation.cluster.masters import SimMaster as SimMaster
from mesos_actor.simulation.cluster.play import Play as Play
from mesos_actor.simulation.harness.authors import ExecutorHarness as ExecutorHarness
from mesos_actor.simulation.harness.authors import FrameworkHarness as FrameworkHarness
from mesos_actor.simulation.harness.base import Harness as Harness
from mesos_actor.simulation.harness.daemons import AgentHarness as AgentHarness
from mesos_actor.simulation.harness.daemons import MasterHarness as MasterHarness
from mesos_actor.simulation.judge.promises import Breach as Breach
from mesos_actor.simulation.judge.promises import Promise as Promise
from mesos_actor.simulation.judge.record import Process as Process
from mesos_actor.simulation.world import faults as faults
from mesos_actor.simulation.world.commands import Run as Run
from mesos_actor.simulation.world.commands import run_of as run_of
from mesos_actor.simulation.world.faults import Fate as Fate
from mesos_actor.simulation.world.faults import Key as Key
from mesos_actor.simulation.world.faults import RandomFaults as RandomFaults
from mesos_actor.simulation.world.guards import NondeterminismError as NondeterminismError
from mesos_actor.simulation.world.guards import unguarded as unguarded
from mesos_actor.simulation.world.host import Host as Host
from mesos_actor.simulation.world.kernel import ActorFailed as ActorFailed
from mesos_actor.simulation.world.kernel import WorldSettings as WorldSettings
from mesos_actor.simulation.world.network import NetworkSettings as NetworkSettings
from mesos_actor.simulation.world.plan import Chances as Chances
from mesos_actor.simulation.world.plan import Plan as Plan
from mesos_actor.simulation.world.trace import Event as Event
from mesos_actor.simulation.world.world import Invariant as Invariant
from mesos_actor.simulation.world.world import InvariantViolation as InvariantViolation
from mesos_actor.simulation.world.world import NotReached as NotReached
from mesos_actor.simulation.world.world import World as World
lazy from mesos_actor.simulation.cluster.user_actors import SimProgram as SimProgram
lazy from mesos_actor.simulation.pytest_plugin.local_cluster import LocalCluster as LocalCluster
lazy from mesos_actor.simulation.pytest_plugin.local_cluster import LocalMember as LocalMember
lazy from mesos_actor.simulation.runs.strategies import SIM_SETTINGS as SIM_SETTINGS
lazy from mesos_actor.simulation.runs.strategies import ClusterMachine as ClusterMachine
lazy from mesos_actor.simulation.runs.strategies import fault_plans as fault_plans
lazy from mesos_actor.simulation.runs.strategies import workloads as workloads

__all__ = [*sorted(name for name in globals() if name[0] != "_")]  # noqa: PLE0604  # pyright: ignore
