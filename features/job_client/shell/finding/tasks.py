"""The tasks of a job, from the leader and from the history. A batch has the tasks of all its reruns."""

from collections.abc import Collection, Mapping, Sequence
from typing import Literal, NamedTuple

from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, label, latest_run, read_history
from mesos_actor.features.jobs.summary import instance_of, kind_of, state_of
from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, is_sidecar
from mesos_actor.protocol.messages.history import REQUEUED
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.client import Client
lazy from mesos_actor.protocol.rows import Amounts
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import PastTask, TaskRow
lazy from mesos_actor.protocol.suggestions import command


class JobTarget(NamedTuple):
    """The job that a command is about, as a row of the query `frameworks`, with a task's id or an instance in it, or ""
    for the whole job.
    """

    job: "JobRow"  # noqa: UP037 - the class would resolve the lazy import
    part: str = ""

    def names_attempt(self) -> bool:
        """Whether one attempt of an instance is meant, such as `web.0.3`."""
        return self.part != instance_of(self.part)

    def has(self, task: TaskRow) -> bool:
        """Whether one of the job's tasks is meant."""
        return self.part in ("", task["task_id"], instance_of(task["task_id"]), f"{task['task_id']}.0")


async def tasks_of(client: Client, target: JobTarget, most: int | None = 0) -> list[TaskRow]:
    """Return the target's tasks in all attempts of its job, oldest first, as rows of the query `tasks`; for a cron job,
    those of its latest run. A rerun uses the same ids for its tasks again.

    The `most` newest rows of the history (0: all; None: none) add tasks that the leader has forgotten, and fields.
    """
    run = await latest_run(client, target.job)
    if target.names_attempt() and (own := await tasks_of_attempt(client, JobTarget(run, target.part), most)):
        return own  # and not its namesake in a rerun

    tasks = []
    for job in await attempts_of(client, run):
        tasks += await tasks_of_attempt(client, JobTarget(job, target.part), most)
    return tasks


async def newest_tasks(client: Client, target: JobTarget, most: int = 0) -> list[TaskRow]:
    """Like `tasks_of`, but only each instance's live tasks, or else its last one."""
    # A service may have crashed any number of times. A batch has few tasks for each instance, but may have so many
    # instances that choosing anew for each page would cost more than reading them all.
    if kind_of(target.job) == "service" and target.part == instance_of(target.part):
        return latest_attempts(await tasks_of_attempt(client, target, most, view="newest"))
    return latest_attempts(await tasks_of(client, target, most))


async def tasks_of_attempt(
    client: Client, target: JobTarget, most: int | None = 0, view: Literal["", "newest"] = "", **period_us: int
) -> list[TaskRow]:
    """Like `tasks_of`, but without the other attempts of the target's job. `since_us` and `until_us` limit the rows of
    the history."""
    match: dict[str, str] = {"framework_id": target.job["framework_id"]}
    tasks: dict[str, TaskRow] = {}
    if most is not None:
        past = await read_history(client, "tasks", match | _instance_match(target.part), most, view=view, **period_us)
        tasks = {task["task_id"]: task for task in await locate_tasks(client, past)}

    for task in sorted(await client.query("tasks", match), key=lambda task: task["launched_us"]):
        known = tasks.get(task["task_id"], task)
        task["container_id"] = task["container_id"] or known["container_id"]
        task["agent_address"] = task["agent_address"] or known["agent_address"]
        task["hostname"] = task["hostname"] or known["hostname"]
        if known["reason"] == REQUEUED:  # only the history tells a requeue from a failure
            task["reason"] = REQUEUED
        tasks[task["task_id"]] = known | task
    return sorted(filter(target.has, tasks.values()), key=lambda task: task["launched_us"])


def _instance_match(part: str) -> dict[str, str]:
    """Return a filter for the history that passes at least the tasks of `JobTarget.has`."""
    if not part or "," in part or ":" in part:
        return {}
    return {"instance": f"{instance_of(part)},{instance_of(part.removesuffix('.0'))}"}


async def read_hosts(client: Client, agent_ids: Collection[AgentId]) -> list[HostRow]:
    """Return the rows of those of these agents that the leader knows. Raises Unavailable."""
    if not agent_ids:
        return []
    rows = await client.query("agents", {"agent_id": min(agent_ids)} if len(agent_ids) == 1 else {})
    return [row for row in rows if row["agent_id"] in agent_ids]


async def locate_tasks(client: Client, past: Sequence[PastTask]) -> list[TaskRow]:
    """Return rows of the history, which come newest first, in the order of their launches and with their agents."""
    agents = await read_hosts(client, {task["agent_id"] for task in past})
    addresses = {agent["agent_id"]: agent["address"] for agent in agents if agent["state"] != "gone"}
    return [task_from_history(task, addresses) for task in reversed(past)]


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
    running = {instance_of(task["task_id"]): task["task_id"] for task in tasks if task["state"] == "RUNNING"}

    def has_given_way(task: TaskRow) -> bool:
        """A service's update may kill a restart of the old version that is younger than the new version's task."""
        main_id = task["task_id"].partition(":")[0]
        return task["state"] == "KILLED" and running.get(instance_of(main_id), main_id) != main_id

    tasks = [task for task in tasks if not has_given_way(task)]
    last = {instance_of(task["task_id"]): task for task in tasks}
    return [task for task in tasks if is_live(task) or last[instance_of(task["task_id"])] is task]


def is_live(task: TaskRow) -> bool:
    """Whether the task may still run. The history calls a task LOST whose host has vanished before the task's end."""
    return task["state"] not in TERMINAL and task["state"] != "LOST"


def without_rerun(tasks: Sequence[TaskRow]) -> list[TaskRow]:
    """Leave out the ended tasks of instances that a later attempt of their job has run again."""
    last_job = {instance_of(task["task_id"]): task["framework_id"] for task in tasks}
    return [task for task in tasks if is_live(task) or last_job[instance_of(task["task_id"])] == task["framework_id"]]


async def chosen_tasks(client: Client, target: JobTarget, must_run: bool = False) -> list[TaskRow]:
    """Return the tasks that a command on `target` is about, without sidecars unless one is named. Raises NotFound if
    there are none, or with `must_run` if none is live."""
    tasks = await (tasks_of(client, target, most=None) if must_run else newest_tasks(client, target))
    tasks = [task for task in tasks if target.part or not is_sidecar(task["task_id"])]
    found = list(filter(is_live, tasks)) if must_run else tasks
    if found:
        return found

    job = target.job
    if target.part and tasks:
        raise NotFound(
            f"task {tasks[-1]['task_id']!r} is {tasks[-1]['state'].lower()}; this command needs a running task"
        )
    if target.part:
        raise NotFound(f"{label(job)} has started no task {target.part!r}; see: {command('tasks', job['number'])}")
    none = "no running task" if must_run else "started no task"
    raise NotFound(f"{label(job)} is {state_of(job)} and has {none}; see: {command('why', job['number'])}")
