"""Reads tasks' curves of memory and CPU, from their hosts or from what the hosts have saved on the masters."""

import asyncio
import contextlib
from collections.abc import Sequence

import msgspec

from mesos_actor.protocol.curves import Curve
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.containers import CURVE
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import SandboxClient
lazy from mesos_actor.protocol.rows.tasks import TaskRow

READ_S = 2.0
"""The time limit for reading all curves."""
MAX_BYTES = 64 << 10
"""The most that is read of one curve's file."""
MIN_DURATION_US = 2_000_000
"""The shortest task whose curve is read. A shorter task has no curve, so its host is not asked."""


def choose_drawn(tasks: Sequence[TaskRow]) -> list[TaskRow]:
    """Return the tasks whose curves are drawn: of the running, failed and other ones, each the largest."""
    largest: dict[str, TaskRow] = {}
    for task in sorted(tasks, key=lambda task: task.get("memory_peak_bytes") or task.get("rss_bytes") or 0):
        if task["state"] == "RUNNING":
            largest["running"] = task
        elif task["state"] in TERMINAL and task["updated_us"] - task["launched_us"] >= MIN_DURATION_US:
            largest["failed" if task["state"] == "FAILED" else "other"] = task
    return [largest[kind] for kind in sorted(largest)]


async def read_curves(client: Client, tasks: Sequence[TaskRow]) -> dict[str, Curve]:
    """Return the curves by the tasks' ids, in the tasks' order. Needs an asyncio loop.

    A task is left out if it was too short for a curve, if `logs` would not show its output, or if its host does not
    answer within READ_S.
    """
    found: dict[str, Curve] = {}

    async def read(task: TaskRow) -> None:
        with contextlib.suppress(MesosActorError, msgspec.DecodeError):
            answer = await SandboxClient(client, task).read(CURVE, 0, MAX_BYTES)
            curve = msgspec.json.decode(answer.data, type=Curve)
            if curve.points:
                found[task["task_id"]] = curve.for_task(task["launched_us"])

    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*map(read, tasks)), READ_S)
    return {task["task_id"]: found[task["task_id"]] for task in tasks if task["task_id"] in found}
