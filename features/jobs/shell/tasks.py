"""The tasks of a job, from the leader and from the history."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from ....protocol.errors import NotFound
from ....protocol.ids import Address, AgentId, ContainerId, is_sidecar
from ....protocol.messages.history import REQUEUED
from ....protocol.task_state import TERMINAL
from ....runtime.client import Client
from ..summary import instance_of, state_of
from .lookup import label, latest_run, read_history

if TYPE_CHECKING:
    from ....protocol.rows import Amounts
    from ....protocol.rows.jobs import JobRow
    from ....protocol.rows.tasks import PastTask, TaskRow


class JobTarget(NamedTuple):
    """A job, as a row of the query `frameworks`; and a task's id or an instance in it, or "" for all of the job."""

    job: JobRow
    part: str = ""

    def has(self, task: TaskRow) -> bool:
        """Whether one of the job's tasks is meant."""
        return self.part in ("", task["task_id"], instance_of(task["task_id"]), f"{task['task_id']}.0")


async def tasks_of(client: Client, target: JobTarget, most: int | None = 0) -> list[TaskRow]:
    """Return the target's tasks, oldest first, as rows of the query `tasks`; for a cron job, those of its latest run.

    The `most` newest rows of the history (0: all; None: none) add tasks that the leader has forgotten, and fields.
    """
    match: dict[str, str] = {"framework_id": (await latest_run(client, target.job))["framework_id"]}
    tasks: dict[str, TaskRow] = {}
    if most is not None and (past := await read_history(client, "tasks", match, most)):
        addresses = {row["agent_id"]: row["address"] for row in await client.query("agents") if row["state"] != "gone"}
        tasks = {row["task_id"]: task_from_history(row, addresses) for row in reversed(past)}

    for task in sorted(await client.query("tasks", match), key=lambda task: task["launched_us"]):
        known = tasks.get(task["task_id"], task)
        task["container_id"] = task["container_id"] or known["container_id"]
        task["agent_address"] = task["agent_address"] or known["agent_address"]
        task["hostname"] = task["hostname"] or known["hostname"]
        if known["reason"] == REQUEUED:  # only the history tells a requeue from a failure
            task["reason"] = REQUEUED
        tasks[task["task_id"]] = known | task
    return sorted(filter(target.has, tasks.values()), key=lambda task: task["launched_us"])


def task_from_history(past: PastTask, addresses: Mapping[AgentId, Address]) -> TaskRow:
    """Return the row of a task that the leader may have forgotten. What the history does not keep is empty."""
    resources: Amounts = {
        "cpus": past.get("cpus_milli", 0) / 1e3,
        "mem": past.get("mem_bytes", 0) / 2**20,
        "gpus": past.get("gpus_milli", 0) / 1e3,
    }
    return {
        **past,
        "container_id": ContainerId(past.get("run_id", "")),
        "agent_address": addresses.get(past["agent_id"], Address("")),
        "resources": resources,
        "updated_us": past.get("seen_us", 0),
        "executor_id": "",
        "healthy": None,
        "labels": {},
    }


def latest_attempts(tasks: Sequence[TaskRow]) -> list[TaskRow]:
    """Return each instance's live tasks, or else its last one."""
    last = {instance_of(task["task_id"]): task for task in tasks}
    return [task for task in tasks if task["state"] not in TERMINAL or last[instance_of(task["task_id"])] is task]


async def chosen_tasks(client: Client, target: JobTarget, must_run: bool = False) -> list[TaskRow]:
    """Return the tasks that a command on `target` is about, without sidecars unless one is named. Raises NotFound if
    there are none, or with `must_run` if none is live."""
    tasks = await tasks_of(client, target, None if must_run else 0)
    tasks = [task for task in tasks if target.part or not is_sidecar(task["task_id"])]
    live = [task for task in tasks if task["state"] not in TERMINAL]
    found = live if must_run else latest_attempts(tasks)
    if found:
        return found
    job = target.job
    if target.part and tasks:
        raise NotFound(
            f"task {tasks[-1]['task_id']!r} is {tasks[-1]['state'].lower()}; this command needs a running task"
        )
    if target.part:
        raise NotFound(f"{label(job)} has started no task {target.part!r}; see: mesos-actor tasks {job['number']}")
    none = "no running task" if must_run else "started no task"
    raise NotFound(f"{label(job)} is {state_of(job)} and has {none}; see: mesos-actor why {job['number']}")
