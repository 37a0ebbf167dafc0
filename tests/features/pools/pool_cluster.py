"""A simulated cluster with a pool, and work for it."""

from typing import Any

from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.hosts import ApplyPool
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, rows, submit

FILE = {
    "name": "spot",
    "resources": "cpus:2;mem:1024",
    "max": 3,
    "idle_time": "10s",
    "boot_timeout": "30s",
    "call_timeout": "5s",
    "list_delay": "10s",
    "commands": {"launch": "up", "terminate": "down"},
}


def new_id(sim: SimCluster) -> OperationId:
    return OperationId(f"order-{sim.world.events}")


def apply(sim: SimCluster, **keys: Any) -> None:
    data_of(ask(sim, ApplyPool(new_id(sim), read_pool(FILE | keys)), "cluster"))


def with_pool(agents: int = 0, masters: int = 1, seed: int = 0, **keys: Any) -> SimCluster:
    sim = cluster(agents, seed, resources="cpus:2;mem:1024;ports:[1-9]", masters=masters)
    sim.cloud.weather.boot_s = 10
    sim.cloud.rng.seed(seed)
    sim.run(5)
    apply(sim, **keys)
    return sim


def batch(sim: SimCluster, instances: int, run_s: int = 20, job: Any = None, **group: Any) -> FrameworkId:
    task = {"name": "t", "command": ["sleep", str(run_s)], "cpus": 1, "instances": instances} | group
    return submit(sim, "batch", {"name": f"b{sim.world.events}", "role": "lab", "task": [task]} | (job or {}))


def has_finished(sim: SimCluster, job: FrameworkId) -> bool:
    leader = sim.leading()
    return leader is not None and job in leader.cluster.removed and leader.cluster.removed[job].outcome == "finished"


def problems(sim: SimCluster) -> dict[str, str]:
    return {row["kind"]: row["text"] for row in rows(sim, "problems")}


def wait_text(sim: SimCluster, job: FrameworkId) -> str:
    return str(rows(sim, "why", framework_id=job)[0]["queue"]["text"])


def restart_leader(sim: SimCluster) -> None:
    leader = sim.leading_host()
    if leader is not None:
        leader.crash()
        leader.start()
