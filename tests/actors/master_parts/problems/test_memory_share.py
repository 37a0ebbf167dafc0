"""The memory that goes with a task's cpus."""

from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, rows


def share_mib(sim: SimCluster, resources: str, *constraints: str) -> int:
    sim.run(2)
    (row,) = rows(sim, "memory-share", **Needs(Role("lab"), Resources.parse(resources), constraints).match())
    return int(row["mem_mib"])


def test_the_smallest_share_of_the_hosts_that_could_run_the_task_counts() -> None:
    sim = cluster(0)
    assert share_mib(sim, "cpus:2") == 2_048

    sim.add_agent("cpus:4;mem:1000")
    sim.add_agent("cpus:8;mem:32000;gpus:2", {"rack": "r2"})

    assert share_mib(sim, "cpus:2") == 500
    assert share_mib(sim, "cpus:2;gpus:1") == share_mib(sim, "cpus:2", "rack==r2") == 8_000
    assert share_mib(sim, "cpus:8") == 32_000


def test_the_share_fits_the_quota() -> None:
    sim = cluster(1, resources="cpus:8;mem:32000")
    quota = Quota(Role("lab"), limits={"cpus": 4_000, "mem": 2_000_000})
    data_of(ask(sim, UpdateQuotas(OperationId("q"), (quota,)), "cluster"))

    assert share_mib(sim, "cpus:1") == 500
