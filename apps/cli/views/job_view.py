"""What `mesos-actor jobs` and `show` print: it joins the leader's rows with the history and the hosts' measurements."""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from ....features.jobs.shell.lookup import label, read_history, runs_of
from ....features.jobs.shell.tasks import JobTarget, chosen_tasks, tasks_of
from ....features.jobs.summary import CRON_LABEL, count_waiting, has_ended, kind_of, state_of
from ....protocol.errors import InvalidInput, Unavailable
from ....protocol.task_state import TERMINAL
from ....runtime.client import Client
from ....runtime.connection import Connection
from ...terminal.cells import age, amount, cpu_time, duration, printable, size
from ...terminal.style import Style
from ...terminal.table import WIDE, Column, View
from ..output import print_object
from .columns import ends_in, progress_of, resource_columns, scalars, task_reason
from .queue_view import queue_text, starts_in

if TYPE_CHECKING:
    from ....protocol.rows import Amounts
    from ....protocol.rows.explanations import Description, KeptFiles
    from ....protocol.rows.jobs import JobAccounting, JobRow, ListedJob, PastJob, ScaleState
    from ....protocol.rows.tasks import TaskRow


MAX_IDS = 100
"""Jobs in one question to the history, which takes no more."""
MAX_TASKS = 10
MAX_MEASURED = 1_000
"""`show` lists so many tasks of a job, and sums the use of so many ended ones."""


def _progress(job: ListedJob) -> str:
    """`40/100 finished`; of a job that has ended, its tasks' ends, which count every attempt but the requeued ones."""
    if not has_ended(job):
        return progress_of(job)
    if kind_of(job) == "calls":  # one task runs any number of calls, and only their caller counts those
        return ""

    ends = []
    if finished := job.get("finished", 0):
        ends.append(f"{finished} finished")
    if failed := job.get("failed", 0):
        ends.append(f"{failed} failed {'attempt' if failed == 1 else 'attempts'}")
    return ", ".join(ends)


def _age(job: ListedJob) -> str:
    submitted_us = job.get("submitted_us", 0)
    return age(submitted_us) if submitted_us else ""


def _took(job: ListedJob) -> str:
    submitted_us = job.get("submitted_us", 0)
    ended_us = job.get("ended_us", 0)
    if not (has_ended(job) and submitted_us and ended_us):
        return ""
    return duration(max(0, ended_us - submitted_us) / 1e6)


def _cause(job: ListedJob) -> str:
    if "paused" in job:
        return job["paused"]

    state = state_of(job)
    outcome = job.get("outcome", "")
    if ":" in outcome or state == "failed":
        return outcome.removeprefix(f"{state}: ")
    return ""


JOBS: Sequence[Column[ListedJob]] = [
    Column("JOB", lambda job: job["number"], right=True),
    Column("NAME", lambda job: job["name"]),
    Column("KIND", kind_of, optional=1),
    Column("STATE", state_of),
    Column("PLACE", lambda job: job["queue"]["place"] if "queue" in job else "", right=True, optional=1),
    Column("REASON", lambda job: job["queue"]["reason"] if "queue" in job else "", optional=1),
    Column("STARTS IN", lambda job: starts_in(job.get("queue")), right=True, optional=1),
    Column("PROGRESS", _progress, optional=1),
    Column("RESTARTS", lambda job: job.get("restarts", ""), right=True, optional=1),
    Column("AGE", _age, right=True, optional=2),
    Column("TOOK", _took, right=True, optional=3),
    Column("ENDS IN", ends_in, right=True, optional=3),
    Column("OWNER", lambda job: job["principal"], optional=4),
    *resource_columns(lambda job: job.get("used"), rank=4),
    Column("JOB ID", lambda job: job["framework_id"], optional=WIDE),
    Column("CAUSE", _cause, prose=True),
]


def _memory_bytes(task: TaskRow) -> int:
    return int(task.get("memory_peak_bytes") or task.get("rss_bytes") or 0)


def _size_if_known(size_bytes: int | None) -> str:
    return size(size_bytes) if size_bytes else ""


TASKS: Sequence[Column[TaskRow]] = [
    Column("TASK", lambda task: task["task_id"]),
    Column("STATE", lambda task: task["state"].lower()),
    Column("SINCE", lambda task: age(task["updated_us"]), right=True),
    Column("HOST", lambda task: task["hostname"]),
    Column("CPU TIME", lambda task: cpu_time(task.get("cpu_time_ms")), right=True, optional=1),
    Column("MEM USED", lambda task: _size_if_known(task.get("rss_bytes")), right=True, optional=2),
    Column("PEAK MEM", lambda task: _size_if_known(task.get("memory_peak_bytes")), right=True, optional=1),
    Column("REASON", task_reason, prose=True),
]


async def with_history(client: Client, jobs: Sequence[JobRow]) -> list[ListedJob]:
    """Return the jobs with their times and their tasks' counts from the history, `job_state` and `queue`."""
    past: dict[str, PastJob] = {}
    for at in range(0, len(jobs), MAX_IDS - 1):
        ids = ",".join(job["framework_id"] for job in jobs[at : at + MAX_IDS - 1])
        past |= {row["framework_id"]: row for row in await read_history(client, "frameworks", {"framework_id": ids})}

    listed: list[ListedJob] = []
    for job in jobs:
        accounting: JobAccounting = past.get(job["framework_id"]) or {}
        if has_ended(job) and not accounting.get("ended_us"):
            # The history learns of an end a moment after the leader, and so after `wait` has returned.
            accounting["ended_us"] = job.get("since_us", 0)

        # pyright fears undeclared keys in the two rows.
        listed.append({**accounting, **job, "job_state": state_of(job)})  # pyright: ignore[reportArgumentType]

    await _add_places(client, [job for job in listed if not has_ended(job)])
    return listed


async def _add_places(client: Client, jobs: Sequence[ListedJob]) -> None:
    if not jobs:
        return

    by_id = {job["framework_id"]: job for job in jobs}
    match: dict[str, str] = {"framework_id": jobs[0]["framework_id"]} if len(jobs) == 1 else {}
    for row in await client.query("queue", match):
        if row["framework_id"] in by_id:
            by_id[row["framework_id"]]["queue"] = row


async def describe(client: Client, target: JobTarget) -> Description:
    """Return all that is known of the target: its `job`, its `tasks` with their measured use, and `addresses`."""
    import asyncio

    from ....features.dns.shell.endpoints import read_endpoints
    from ....features.job_client.shell.kept_files import describe_files
    from ....protocol.messages.jobs import OUTPUT_LABEL
    from .top_view import read_usage

    (job,) = await with_history(client, [target.job])
    if kind_of(job) == "cron":
        return {"job": job, "runs": await with_history(client, (await runs_of(client, job))[-MAX_TASKS:]), "tasks": []}
    tasks = await tasks_of(client, target, 0 if target.part else MAX_MEASURED)
    if target.part:
        task_id = (await chosen_tasks(client, target))[-1]["task_id"]
        tasks = [task for task in tasks if task["task_id"] == task_id]
    hosts = {task["agent_id"] for task in tasks if task["state"] not in TERMINAL}
    agents = [agent for agent in await client.query("agents") if agent["agent_id"] in hosts]
    answers = await asyncio.gather(*(read_usage(client, agent) for agent in agents))
    usage = {row["container_id"]: row for rows in answers for row in rows or ()}
    for task in tasks:
        measured = usage.get(task["container_id"], task)
        task["cpu_time_ms"] = measured.get("cpu_time_ms")
        task["gpu_time_ms"] = measured.get("gpu_time_ms")
        task["rss_bytes"] = measured.get("rss_bytes")
        task["memory_peak_bytes"] = measured.get("memory_peak_bytes")

    ready = (await read_endpoints(client, job["framework_id"])).endpoints if hosts else ()
    ids = {task["task_id"] for task in tasks}
    addresses = [endpoint.address("") for endpoint in ready if endpoint.task_id in ids and endpoint.ports]
    description: Description = {"job": job, "tasks": tasks, "addresses": list(filter(None, addresses))}

    if kind_of(job) not in ("calls", "actors"):  # their results go to the caller
        # The oldest tasks lose their files first, so the promise must cover them too.
        is_cut = len(tasks) >= MAX_MEASURED and kind_of(job) == "batch"
        description["files"] = await describe_files(client, await tasks_of(client, target) if is_cut else tasks)

    may_have_lost_files = job["state"] == "removed" or not all(task["agent_address"] for task in tasks)
    if not target.part and OUTPUT_LABEL in job["labels"] and may_have_lost_files:
        from ....features.job_client.shell.output_files import lost_instances

        with contextlib.suppress(InvalidInput):  # not everybody who sees a job may read its files
            description["lost_results"] = len(await lost_instances(client, job))
    return description


def _with_defaults(cluster: Connection, job: JobRow, data: dict[str, Any]) -> dict[str, Any]:
    """Add the default time limits to the run of a cron job. Other batches got theirs from the client."""
    if has_ended(job) or CRON_LABEL not in job["labels"]:
        return data

    from ....features.job_client.shell.advice import apply_time_limits
    from ....features.jobs.specs.jobs import batch_spec

    try:
        return apply_time_limits(cluster, batch_spec(data), data)
    except InvalidInput:  # its own limit is above a newer maximum, which `why` reports
        return data


def read_definition(cluster: Connection, job: JobRow) -> str:
    """Return the job's definition as TOML, a comment that says why there is none, or "" if it never had one."""
    from ....features.job_client.shell import jobs
    from ....features.jobs.batch.scheduler import with_changes
    from ....features.jobs.specs.definition import definition_text

    if (kind := job.get("job", {}).get("kind")) not in ("batch", "service", "cron"):
        return ""
    try:
        if kind == "batch":
            submission, kept = jobs.read(cluster, job["framework_id"])
            return definition_text(kind, _with_defaults(cluster, job, with_changes(submission.spec, kept)))
        if not has_ended(job):
            (shown,) = jobs.describe(cluster, [job])
            return definition_text(kind, shown["spec"]) if "spec" in shown else f"# {shown.get('away')}"
    except (InvalidInput, Unavailable) as error:
        if job.get("outcome") != "finished":
            return f"# {error}"
    return "# not kept after the job's end"


def print_description(found: Description, is_task: bool) -> None:
    """Print the result of `describe`, and its `definition` if it has one."""
    job = found["job"]
    tasks = found["tasks"]
    commands = (task.get("command", "") for task in reversed(tasks))
    fields = _task_fields(job, tasks[0]) if is_task else _job_fields(job)
    if kind_of(job) not in ("calls", "actors"):  # their command only starts our worker
        fields["command"] = next(filter(None, commands), "")
    fields["addresses"] = " ".join(found.get("addresses", ()))
    if "files" in found:
        fields |= _file_fields(found["files"])
    if lost := found.get("lost_results"):
        fields["lost files"] = f"those of {lost:,} instances; run them with: mesos-actor submit --again {job['number']}"
    fields["measured"] = _measured(tasks)
    print_object({name: text for name, text in fields.items() if text}, as_json=False)

    if definition := found.get("definition"):
        print("", *(line and f"  {printable(line)}" for line in definition.splitlines()), sep="\n")
    if is_task:
        return

    style = Style.of(sys.stdout)
    if runs := found.get("runs"):
        print("", *View().lines(runs, JOBS, style), sep="\n")
    elif tasks:
        print("", *View().lines(sorted(tasks, key=_by_interest)[:MAX_TASKS], TASKS, style), sep="\n")
        if len(tasks) > MAX_TASKS:
            print(f"and more; see: mesos-actor tasks {job['number']}")


def _file_fields(files: KeptFiles) -> dict[str, str]:
    from ....runtime.removal_text import utc_text

    fields = {}
    if "kept_until_us" in files:
        fields["files"] = f"kept until {utc_text(files['kept_until_us'] / 1e6)}, unless a disk fills or a host leaves"
    if files["removed"]:
        (task_id, cause), *others = files["removed"].items()
        more = f" (and {len(others):,} more, which --json lists)" if others else ""
        fields["files gone"] = f"those of {task_id}: {cause}{more}"
    if "saved_until_us" in files:
        saved = f"whatever the masters have saved of these is kept until {utc_text(files['saved_until_us'] / 1e6)}"
        fields["hosts gone"] = f"with the sandboxes of {files['on_former_hosts']:,} of the tasks; {saved}"
    if files["unknown"]:
        fields["files unknown"] = f"for {files['unknown']:,} of the tasks, whose hosts do not answer"
    return fields


def _measured(tasks: Sequence[TaskRow]) -> str:
    """What the tasks have used, and which part of their request that is."""
    used = []
    if timed := [task for task in tasks if task.get("cpu_time_ms") is not None]:
        time_ms = sum(task.get("cpu_time_ms") or 0 for task in timed)
        used.append(f"{cpu_time(time_ms)} of CPU{_part_of(time_ms, _requested_ms(timed, 'cpus'))}")

    if timed := [task for task in tasks if task.get("gpu_time_ms") is not None]:
        time_ms = sum(task.get("gpu_time_ms") or 0 for task in timed)
        used.append(f"{cpu_time(time_ms)} of GPU{_part_of(time_ms, _requested_ms(timed, 'gpus'))}")

    largest = max(tasks, key=_memory_bytes, default=None)
    if largest and (most_bytes := _memory_bytes(largest)):
        where = " in the largest task" if len(tasks) > 1 else ""
        part = _part_of(most_bytes, scalars(largest["resources"]).get("mem", 0) * 2**20)
        used.append(f"{size(most_bytes)} of memory{where}{part}")
    return ", ".join(used)


def _requested_ms(tasks: Sequence[TaskRow], resource: str) -> float:
    return sum(scalars(task["resources"]).get(resource, 0) * _elapsed_ms(task) for task in tasks)


def _elapsed_ms(task: TaskRow) -> float:
    end_us = (task.get("ended_us") or task["updated_us"]) if task["state"] in TERMINAL else time.time() * 1e6
    return (end_us - task["launched_us"]) / 1e3


def _part_of(used: float, requested: float) -> str:
    return f" ({used / requested:.0%} of the request)" if requested > 0 else ""


def _by_interest(task: TaskRow) -> tuple[bool, bool, int]:
    return task["state"] in TERMINAL, task["state"] == "FINISHED", -task["launched_us"]


def _amounts(resources: Amounts | None) -> str:
    return ", ".join(f"{amount(name, value)} {name}" for name, value in scalars(resources).items() if value)


def _job_fields(job: ListedJob) -> dict[str, str]:
    counts = job.get("progress")
    live = f", {counts['running']} running, {count_waiting(counts)} waiting" if counts and counts["wanted"] else ""
    left_s = job.get("start_us", 0) / 1e6 - time.time()
    return {
        "job": f"{label(job)}, {kind_of(job)}",
        "state": ": ".join(filter(None, (state_of(job), _cause(job)))),
        "queue": queue_text(job["queue"], time.time()) if "queue" in job else "",
        "progress": (_progress(job) + live).removeprefix(", "),
        **(_scale_fields(job["scale"]) if "scale" in job else {}),
        "owner": f"{job['principal']}, in the role {', '.join(job['roles'])}",
        "submitted": f"{_age(job)} ago" if job.get("submitted_us") else "",
        "took": _took(job),
        "starts in": duration(left_s) if left_s > 0 else "",
        "ends in": ends_in(job),
        "holds": _amounts(job.get("used")),
    }


def _scale_fields(scale: ScaleState) -> dict[str, str]:
    fields = {
        "scales": f"from {scale['min']} to {scale['max']} copies, one for each {scale['per_copy']:,.12g} of the number",
        "number": "none yet",
        "no answer": scale["error"],
    }
    if scale["value"] is not None:
        fields["number"] = f"{scale['value']:,.12g}, read {age(scale['read_us'])} ago"
    if "decision" in scale:
        change = scale["decision"]
        when = f"{age(change['time_us'])} ago, when the number was {change['value']:,.12g}"
        fields["last scaled"] = f"from {change['before']} to {change['after']}, {when}"
    return fields


def _task_fields(job: ListedJob, task: TaskRow) -> dict[str, str]:
    return {
        "task": task["task_id"],
        "job": f"{label(job)}, {kind_of(job)}",
        "state": ": ".join(filter(None, (f"{task['state'].lower()} for {age(task['updated_us'])}", task["message"]))),
        "host": task["hostname"],
        "launched": f"{age(task['launched_us'])} ago",
        "asked for": _amounts(task["resources"]),
    }
