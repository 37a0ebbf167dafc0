"""Unmet demand has only what more hosts would start."""

from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask, data_of, rows
from tests.features.pools.pool_cluster import batch, new_id


def test_demand_is_summed_by_shape_without_what_could_not_start() -> None:
    sim = cluster(1, resources="cpus:1;mem:1024")
    sim.run(5)
    data_of(ask(sim, UpdateQuotas(new_id(sim), (Quota(Role("lab"), limits={"cpus": 5_000}),)), "cluster"))
    batch(sim, 2, job={"role": "lab/a"})
    sim.run(2)
    batch(sim, 4, gang=True)
    batch(sim, 40)
    batch(sim, 9, job={"role": "free", "hold": True})
    batch(sim, 9, job={"role": "free"}, max_running=2)
    batch(sim, 1, job={"role": "free"})
    batch(sim, 2, job={"role": "free"}, cpus=4, gang=True)
    sim.run(5)

    found = [(row["role"], row["resources"]["cpus"], row["gang_size"], row["tasks"]) for row in rows(sim, "demand")]
    assert found == [("free", 1, 0, 3), ("free", 4, 2, 2), ("lab", 1, 0, 3), ("lab/a", 1, 0, 1)]
