"""What an operator does to restore a simulated cluster with one master."""

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.clients import ReleaseRestored
from mesos_actor.raft.backup import Backup
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import ask, data_of


def export(sim: SimCluster) -> Backup:
    sim.run(10)
    return sim.masters[0].export()


def restore(sim: SimCluster, backup: Backup, then_s: float = 30) -> None:
    sim.masters[0].restore(backup)
    sim.run(10)
    sim.masters[0].start()
    sim.run(then_s)


def release(sim: SimCluster) -> None:
    data_of(ask(sim, ReleaseRestored(OperationId(f"release-{len(sim.world.hosts)}")), "cluster"))
