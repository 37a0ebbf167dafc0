"""Checks from outside, as an operator would, that a cluster has recovered after faults end."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable

from ...protocol import environment
from ...protocol.errors import MesosActorError
from ...protocol.task_state import TaskState, is_terminal
from ...raft.backup import decode_backup, digest
from ...runtime.connection import Connection
from ...runtime.local_processes import read_process
from ...runtime.registry_client import describe, leader_of, read_registry

SHOWN_TASKS = 10


async def disagreement(cluster: Connection, master_count: int, agent_count: int) -> str:
    """Check for one leader, identical registries and all agents present. Returns the problem, or an empty string."""
    try:
        async with cluster.client() as client:
            standings = await describe(client)
            agents = await client.query("agents")
        texts = []
        for one in client.masters:
            async with cluster._replace(masters=(one,)).client() as single:
                texts.append(await read_registry(single, stale=True))
    except MesosActorError as error:
        return str(error)
    states = Counter(s.description.state if s.description is not None else s.problem for s in standings)
    wanted = Counter(leader=1, follower=master_count - 1)
    if +states != +wanted or leader_of(standings) is None:
        return f"states {dict(states)}"
    digests = {digest(decode_backup(text.data)) for text in texts}
    if len(digests) != 1 or len({text.source for text in texts}) != master_count:
        return f"registries {digests} of {[text.source for text in texts]}"
    if Counter(row["state"] for row in agents) != {"active": agent_count}:
        return f"agents {[(row['agent_id'], row['state']) for row in agents]}"
    return ""


async def open_tasks(cluster: Connection) -> str:
    """Describe the leading master's non-terminal tasks, for a failure report."""
    try:
        async with cluster.client() as client:
            rows = [row for row in await client.query("tasks") if not is_terminal(TaskState(row["state"]))]
            return "\n".join(json.dumps(row) for row in rows[:SHOWN_TASKS]) or "the master knows of no open task"
    except MesosActorError as error:
        return str(error)


def tasks_left(pids: Iterable[int]) -> list[str]:
    """Return the running task processes among `pids`."""
    name = f"{environment.TASK_ID}=".encode()
    found = []
    for pid in pids:
        variables = read_process(pid, "environ").split(b"\0")
        found += [f"process {pid} of task {v.removeprefix(name).decode()}" for v in variables if v.startswith(name)]
    return found
