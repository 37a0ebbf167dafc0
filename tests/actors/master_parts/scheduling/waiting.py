"""Jobs that run until their time limits, and what the leader says of those that wait."""

from typing import Any

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import rows, submit


def batch(sim: SimCluster, name: str, limit_s: int, by: str = "ann", **group: Any) -> FrameworkId:
    """It takes a whole host of four cpus, unless `group` says otherwise."""
    keys = {key: group.pop(key) for key in ("role", "priority", "nice") if key in group}
    task = {"name": name, "command": ["sleep", str(limit_s - 0.1 if limit_s else 10**7)], "cpus": 4, "mem": 32}
    job = submit(sim, "batch", {"name": name, "task": [task | {"time_limit": limit_s} | group], **keys}, by)
    sim.run(0.1)
    return job


def queue(sim: SimCluster, reader: str = "cluster") -> dict[str, Any]:
    """The rows by name, in the order of the queue."""
    return {row["name"]: row for row in rows(sim, "queue", reader, by_place="")}


def now_us(sim: SimCluster) -> int:
    leader = sim.leading_host()
    assert leader is not None
    return leader.host.clock_us()


def table(sim: SimCluster) -> list[str]:
    """`NAME REASON MINUTES` for each waiting job, with `~` before an estimate."""
    lines = []
    for name, row in queue(sim).items():
        start = "-"
        if row["start_us"]:
            start = f"{'' if row['planned'] else '~'}{round((row['start_us'] - now_us(sim)) / 60e6)}"
        lines.append(f"{name} {row['reason']} {start}")
    return lines
