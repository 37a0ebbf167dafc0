"""What `mesos-actor jobs` and `show` print: it joins the leader's rows with the history and the hosts' measurements."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence

from ....features.jobs.summary import count_waiting, has_ended, kind_of, state_of
from ....protocol.errors import InvalidInput, Unavailable
from ....protocol.task_state import TERMINAL
from ....runtime.client import Client, Row
from ....runtime.connection import Connection
from ...terminal.cells import age, amount, cpu_time, duration, printable, size
from ...terminal.style import Style
from ...terminal.table import WIDE, Column, View
from ...terminal.table import Row as Shown
from ..names import Target, chosen_tasks, label, read_history, runs_of, tasks_of
from ..output import print_object
from .tables import ends_in, progress_of, resource_columns, scalars

MAX_IDS = 100
"""Jobs in one question to the history, which takes no more."""
MAX_TASKS = 10
MAX_MEASURED = 1_000
"""`show` lists so many tasks of a job, and sums the use of so many ended ones."""


def _progress(job: Shown) -> str:
    """`40/100 done`; of a job that has ended, its tasks' ends, which count every attempt."""
    if not has_ended(job):
        return progress_of(job)
    words = {"finished": "finished", "failed": "failed attempt" + "s" * (job.get("failed") != 1)}
    return ", ".join(f"{job[end]} {word}" for end, word in words.items() if job.get(end))


def _took(job: Shown) -> str:
    end_us = job.get("ended_us") or (0 if has_ended(job) else time.time() * 1e6)
    return duration(max(0, end_us - job["submitted_us"]) / 1e6) if end_us and job.get("submitted_us") else ""


def _cause(job: Shown) -> str:
    state = state_of(job)
    outcome = job.get("outcome", "")
    return str(job.get("paused") or (outcome.removeprefix(f"{state}: ") if ":" in outcome or state == "failed" else ""))


JOBS = (
    Column("JOB", "number", right=True),
    Column("NAME", "name"),
    Column("KIND", kind_of, optional=1),
    Column("STATE", state_of),
    Column("PROGRESS", _progress, optional=1),
    Column("AGE", lambda job: age(job["submitted_us"]) if job.get("submitted_us") else "", right=True, optional=2),
    Column("TOOK", lambda job: _took(job) if has_ended(job) else "", right=True, optional=3),
    Column("ENDS IN", ends_in, right=True, optional=3),
    Column("OWNER", "principal", optional=4),
    *resource_columns("used", rank=4),
    Column("ID", "framework_id", optional=WIDE),
    Column("CAUSE", _cause, prose=True),
)


def _memory_bytes(task: Shown) -> int:
    return int(task.get("memory_peak_bytes") or task.get("rss_bytes") or 0)


TASKS = (
    Column("TASK", "task_id"),
    Column("STATE", "state"),
    Column("SINCE", lambda task: age(task["updated_us"]), right=True),
    Column("HOST", "hostname"),
    Column("CPU TIME", lambda task: cpu_time(task.get("cpu_time_ms")), right=True, optional=1),
    Column("MEM", lambda task: size(_memory_bytes(task)) if _memory_bytes(task) else "", right=True, optional=1),
    Column("REASON", lambda task: "" if task["state"] in ("FINISHED", "RUNNING") else task["message"], prose=True),
)


async def with_history(client: Client, jobs: Sequence[Row]) -> list[Row]:
    """Return the jobs with their times and their tasks' counts from the history, and with `job_state`."""
    past: dict[str, Row] = {}
    for at in range(0, len(jobs), MAX_IDS - 1):
        ids = ",".join(job["framework_id"] for job in jobs[at : at + MAX_IDS - 1])
        past |= {row["framework_id"]: row for row in await read_history(client, "frameworks", {"framework_id": ids})}
    return [past.get(job["framework_id"], {}) | job | {"job_state": state_of(job)} for job in jobs]


async def describe(client: Client, target: Target) -> Row:
    """Return all that is known of the target: its `job`, its `tasks` with their measured use, and `addresses`."""
    import asyncio

    from ....features.dns.shell.endpoints import read_endpoints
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
    measured = ("cpu_time_ms", "rss_bytes", "memory_peak_bytes")
    tasks = [task | {key: usage.get(task["container_id"], task).get(key) for key in measured} for task in tasks]
    ready = (await read_endpoints(client, job["framework_id"])).endpoints if hosts else ()
    ids = {task["task_id"] for task in tasks}
    return {
        "job": job,
        "tasks": tasks,
        "addresses": [endpoint.address("") for endpoint in ready if endpoint.task_id in ids and endpoint.ports],
    }


def read_definition(cluster: Connection, job: Row) -> str:
    """Return the job's definition as TOML, a comment that says why there is none, or "" if it never had one."""
    from ....features.jobs.batch.scheduler import with_changes
    from ....features.jobs.specs.definition import definition_text
    from ..submission import jobs

    if (kind := job.get("job", {}).get("kind")) not in ("batch", "service", "cron"):
        return ""
    try:
        if kind == "batch":
            submission, kept = jobs.read(cluster, job["framework_id"])
            return definition_text(kind, with_changes(submission.spec, kept))
        if not has_ended(job):
            (shown,) = jobs.describe(cluster, [job])
            return definition_text(kind, shown["spec"]) if "spec" in shown else f"# {shown.get('away')}"
    except (InvalidInput, Unavailable) as error:
        if job.get("outcome") != "finished":
            return f"# {error}"
    return "# not kept after the job's end"


def print_description(found: Row, is_task: bool) -> None:
    """Print the result of `describe`, and its `definition` if it has one."""
    job = found["job"]
    tasks = found["tasks"]
    commands = dict.fromkeys(task["command"] for task in reversed(tasks) if task.get("command"))
    fields = _task_fields(job, tasks[0]) if is_task else _job_fields(job)
    fields |= {"command": next(iter(commands), ""), "addresses": " ".join(found.get("addresses", ()))}
    print_object({name: text for name, text in (fields | {"measured": _measured(tasks)}).items() if text}, False)
    if definition := found.get("definition"):
        print("", *(line and f"  {printable(line)}" for line in definition.splitlines()), sep="\n")
    rows = found.get("runs") or sorted(tasks, key=_by_interest)
    if rows and not is_task:
        print("", *View().lines(rows[:MAX_TASKS], JOBS if "runs" in found else TASKS, Style.of(sys.stdout)), sep="\n")
        if len(rows) > MAX_TASKS:
            print(f"and more; see: mesos-actor tasks {job['number']}")


def _measured(tasks: Sequence[Row]) -> str:
    """What the tasks have used, and which part of their request that is."""
    used = []
    if timed := [task for task in tasks if task["cpu_time_ms"] is not None]:
        time_ms = sum(task["cpu_time_ms"] for task in timed)
        used.append(f"{cpu_time(time_ms)} of CPU{_part_of(time_ms, sum(map(_requested_cpu_ms, timed)))}")
    if tasks and (most_bytes := _memory_bytes(largest := max(tasks, key=_memory_bytes))):
        part = _part_of(most_bytes, scalars(largest["resources"]).get("mem", 0) * 2**20)
        used.append(f"{size(most_bytes)} of memory{' in the largest task' * (len(tasks) > 1)}{part}")
    return ", ".join(used)


def _requested_cpu_ms(task: Row) -> float:
    end_us = (task.get("ended_us") or task["updated_us"]) if task["state"] in TERMINAL else time.time() * 1e6
    return float(scalars(task["resources"]).get("cpus", 0) * (end_us - task["launched_us"]) / 1e3)


def _part_of(used: float, requested: float) -> str:
    return f" ({used / requested:.0%} of the request)" if requested > 0 else ""


def _by_interest(task: Row) -> tuple[bool, bool, int]:
    return task["state"] in TERMINAL, task["state"] == "FINISHED", -task["launched_us"]


def _amounts(resources: Shown | None) -> str:
    return ", ".join(f"{amount(name, value)} {name}" for name, value in scalars(resources).items() if value)


def _job_fields(job: Row) -> dict[str, str]:
    counts = job.get("progress")
    live = f", {counts['running']} running, {count_waiting(counts)} waiting" if counts and counts["wanted"] else ""
    return {
        "job": f"{label(job)}, {kind_of(job)}",
        "id": job["framework_id"],
        "state": ": ".join(filter(None, (state_of(job), _cause(job)))),
        "progress": (_progress(job) + live).removeprefix(", "),
        "owner": f"{job['principal']}, in the role {', '.join(job['roles'])}",
        "submitted": f"{age(job['submitted_us'])} ago" if job.get("submitted_us") else "",
        "took": _took(job) if has_ended(job) else "",
        "starts in": duration(left_s) if (left_s := job.get("start_us", 0) / 1e6 - time.time()) > 0 else "",
        "ends in": ends_in(job),
        "holds": _amounts(job.get("used")),
    }


def _task_fields(job: Row, task: Row) -> dict[str, str]:
    return {
        "task": task["task_id"],
        "job": f"{label(job)}, {kind_of(job)}",
        "state": ": ".join(filter(None, (f"{task['state']} for {age(task['updated_us'])}", task["message"]))),
        "host": task["hostname"],
        "launched": f"{age(task['launched_us'])} ago",
        "asked for": _amounts(task["resources"]),
    }
