"""The client's side of Slurm's `--test-only`, which estimates when a job would start; trial.py has the
leader's side.
"""

from typing import Any

import msgspec

from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.hosts import natural
from mesos_actor.features.slurm.listing import TRIAL_QUERY, Place
from mesos_actor.features.slurm.planning import batch_of
from mesos_actor.features.slurm.request import Request
from mesos_actor.features.slurm.scheduler import SlurmJob
from mesos_actor.features.slurm.shell.formats import date
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.runtime.client import Client

MAX_TRIES = 100
"""The most times that the leader is asked for its forecast."""
PAUSE_S = 0.2
"""The pause before the leader is asked again for its forecast."""


async def _ask_place(client: Client, request: Request, group: dict[str, Any], role: str) -> Place:
    unhindered = request._replace(array=[], dependencies=[], task_dependencies=[])
    demands = SlurmJob(batch_of(unhindered, group, role, after=())).idle_demands()
    assert demands, "a new batch waits for its first task"

    match = {"demand": msgspec.json.encode(demands[0]).decode(), "nice": str(request.nice)}
    for _ in range(MAX_TRIES):
        rows = await client.query(TRIAL_QUERY, match)
        if rows:
            return msgspec.convert(rows[0], Place)
        await client.sleep(PAUSE_S)
    raise Unavailable("the leader is busy with other estimates; try again later")


async def describe_start(client: Client, request: Request, group: dict[str, Any], role: str) -> str:
    """Return Slurm's line for the job, or for the first task of an array. It uses up no id, and has 0 in its place."""
    place = await _ask_place(client, request, group, role)
    start_s = 0
    if place.start_us and not (request.is_held or request.dependencies or request.task_dependencies):
        start_s = max(place.start_us // 1_000_000, request.begin_s)

    cpus = request.cpus * len(request.layout)
    nodes = hostlist.compress(sorted(place.hosts, key=natural)) or "(null)"
    return (
        f"Job 0 to start at {date(start_s)} using {cpus} processors on nodes {nodes} in partition {request.partition}"
    )
