"""A simulated cluster with a cron job."""

from typing import Any

from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, rows, submit

DAY_S = 86_400
NIGHTLY = "0 3 * * *"
FAILING = [{"name": "t", "command": ["false"]}]


def now_s(sim: SimCluster) -> int:
    return sim.world.now_us // 1_000_000


def last_days(sim: SimCluster, days: int) -> dict[str, int]:
    return {"since_s": now_s(sim) - days * DAY_S, "until_s": now_s(sim)}


def batches(sim: SimCluster) -> list[Any]:
    """Return the batches that the cluster has, oldest first."""
    cluster = sim.leader.cluster
    known = (*cluster.frameworks.values(), *cluster.removed.values())
    return sorted((job for job in known if job.job.kind == "batch"), key=lambda job: id_number(job.framework_id))


def advice(sim: SimCluster) -> dict[str, str]:
    return {row["kind"]: row["command"].removeprefix("mesos-actor ") for row in rows(sim, "problems")}


def spec(lasts_s: int = 1, **fields: Any) -> dict[str, Any]:
    return {"name": "c", "schedule": "* * * * *", "task": [{"name": "t", "command": ["sleep", str(lasts_s)]}], **fields}


def started(lasts_s: int = 1, **fields: Any) -> tuple[SimCluster, FrameworkId]:
    """Return a cluster at 30 s past a full minute, and its new cron job."""
    sim = cluster(agents=1)
    sim.run((30 - sim.world.now_us / 1e6) % 60)
    job = submit(sim, "cron", spec(lasts_s, **fields))
    instruct(sim, job)
    return sim, job


def outcomes(sim: SimCluster, job: FrameworkId) -> list[str]:
    return [run["outcome"] for run in instruct(sim, job)["runs"]]


def outage(sim: SimCluster, lasts_s: float) -> None:
    sim.master.crash()
    sim.run(lasts_s)
    sim.master.start()
    sim.run(20)
