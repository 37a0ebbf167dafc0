"""A simulated cluster with a cron job."""

from typing import Any

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, submit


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
