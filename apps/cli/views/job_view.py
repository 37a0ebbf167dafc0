"""The output of `mesos-actor jobs` and `show`, which joins the leader's rows with the history and the hosts'
measurements.
"""

import contextlib
import sys
import time
from collections.abc import Sequence

import msgspec

from mesos_actor.apps.cli.output import print_object
from mesos_actor.apps.cli.views.columns import ends_in, progress_of, resource_columns, task_reason
from mesos_actor.apps.cli.views.queue_view import queue_text, starts_in
from mesos_actor.apps.terminal.cells import age, amount, cpu_time, duration, size
from mesos_actor.apps.terminal.style import Style
from mesos_actor.apps.terminal.table import WIDE, Column, View
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, id_lists, label, read_history, runs_of
from mesos_actor.features.job_client.shell.finding.tasks import (
    JobTarget,
    chosen_tasks,
    is_live,
    locate_tasks,
    newest_tasks,
    read_hosts,
)
from mesos_actor.features.jobs.report.interruptions import count_interruptions, interruptions_text
from mesos_actor.features.jobs.summary import (
    CRON_LABEL,
    count_waiting,
    has_ended,
    instance_of,
    kind_of,
    outcome_text,
    state_of,
)
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.resources.text import scalars
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.client import Client
lazy from mesos_actor.actors.master_parts.problems.problem import counted, named
lazy from mesos_actor.apps.cli.views.curve_view import curve_lines
lazy from mesos_actor.apps.cli.views.top_view import read_usage
lazy from mesos_actor.features.curves.shell.reading import choose_drawn, read_curves
lazy from mesos_actor.features.dns.shell.endpoints import read_endpoints
lazy from mesos_actor.features.job_client.shell.finding.report import read_report
lazy from mesos_actor.features.job_client.shell.outputs.kept_files import describe_files
lazy from mesos_actor.features.job_client.shell.outputs.output_files import lost_instances
lazy from mesos_actor.features.jobs.report.origin import rerun_command
lazy from mesos_actor.features.jobs.report.record import JobReport
lazy from mesos_actor.protocol.curves import Curve
lazy from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
lazy from mesos_actor.protocol.rows import Amounts
lazy from mesos_actor.protocol.rows.explanations import Description, KeptFiles
lazy from mesos_actor.protocol.rows.jobs import JobAccounting, JobRow, ListedJob, PastJob, ScaleState
lazy from mesos_actor.protocol.rows.tasks import TaskRow
lazy from mesos_actor.protocol.suggestions import command
lazy from mesos_actor.runtime.clients.removal_text import utc_text
lazy from mesos_actor.runtime.fan_out import fan_out

MAX_TASKS = 10
"""The most tasks of a job that `show` lists."""
MAX_SANDBOXES = 1_000
"""The most tasks, newest first, whose files `show` checks."""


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


def _restarts(job: ListedJob) -> int | str:
    return job.get("restarts") or count_interruptions(job.get("interruptions", ())) or ""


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
    if "rerun_as" in job:
        return f"rerun as job {job['rerun_as']}"
    return "; ".join(filter(None, (outcome_text(job), interruptions_text(job.get("interruptions", ())))))


JOBS: Sequence[Column[ListedJob]] = [
    Column("JOB", lambda job: job["number"], right=True),
    Column("NAME", lambda job: job["name"]),
    Column("KIND", lambda job: "cron run" if CRON_LABEL in job["labels"] else kind_of(job), optional=1),
    Column("STATE", state_of),
    Column("PLACE", lambda job: job["queue"]["place"] if "queue" in job else "", right=True, optional=1),
    Column("REASON", lambda job: job["queue"]["reason"] if "queue" in job else "", optional=1),
    Column("STARTS IN", lambda job: starts_in(job.get("queue")), right=True, optional=1),
    Column("PROGRESS", _progress, optional=1),
    Column("RESTARTS", _restarts, right=True, optional=1),
    Column("AGE", _age, right=True, optional=2),
    Column("TOOK", _took, right=True, optional=3),
    Column("ENDS IN", ends_in, right=True, optional=3),
    Column("OWNER", lambda job: job["principal"], optional=4),
    *resource_columns(lambda job: job.get("used"), rank=4),
    Column("JOB ID", lambda job: job["framework_id"], optional=WIDE),
    Column("CAUSE", _cause, prose=True),
]
"""The columns of `jobs`."""


def _memory_bytes(task: TaskRow) -> int:
    return int(task.get("memory_peak_bytes") or task.get("rss_bytes") or 0)


TASKS: Sequence[Column[TaskRow]] = [
    Column("TASK", lambda task: task["task_id"]),
    Column("STATE", lambda task: task["state"].lower()),
    Column("SINCE", lambda task: age(task["updated_us"]), right=True),
    Column("HOST", lambda task: task["hostname"]),
    Column("CPU TIME", lambda task: cpu_time(task.get("cpu_time_ms")), right=True, optional=1),
    Column("MEM USED", lambda task: size(task.get("rss_bytes") or None), right=True, optional=2),
    Column("PEAK MEM", lambda task: size(task.get("memory_peak_bytes") or None), right=True, optional=1),
    Column("REASON", task_reason, prose=True),
]
"""The columns of the tasks that `show` lists."""


async def with_history(client: Client, jobs: Sequence[JobRow], *, sums_live_jobs: bool = True) -> list[ListedJob]:
    """Return the jobs with their times and their tasks' counts from the history, `job_state` and `queue`."""
    past: dict[str, PastJob] = {}
    # A live service may have had a year of crashes. Of a live batch, the user must see the interruptions.
    summed = [job for job in jobs if sums_live_jobs or has_ended(job) or kind_of(job) == "batch"]
    for ids in id_lists([job["framework_id"] for job in summed]):
        past |= {row["framework_id"]: row for row in await read_history(client, "frameworks", {"framework_id": ids})}

    listed: list[ListedJob] = []
    for job in jobs:
        accounting: JobAccounting = past.get(job["framework_id"]) or {}
        if "admitted_us" in job:
            accounting["submitted_us"] = job["admitted_us"]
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


async def describe_task(client: Client, target: JobTarget) -> Description:
    """Return the target's newest task, with its measured use."""
    task = (await chosen_tasks(client, target))[-1]
    attempts = {job["framework_id"]: job for job in await attempts_of(client, target.job)}
    return await _describe(client, attempts.get(task["framework_id"], target.job), [task])


async def describe_job(client: Client, job: JobRow) -> tuple[Description, JobReport]:
    """Return the job's report, and what `show` adds to it: the present use, the addresses, and the files."""
    report = await read_report(client, job)
    if kind_of(job) == "cron":
        listed, *runs = await with_history(client, [job, *(await runs_of(client, job))[-MAX_TASKS:]])
        return {"job": listed, "runs": runs, "tasks": []}, report

    attempts = await attempts_of(client, job)
    tasks = await newest_tasks(client, JobTarget(job), MAX_SANDBOXES)
    is_sampled = report.totals.tasks > MAX_SANDBOXES and kind_of(job) != "service"
    oldest = []
    if is_sampled:  # the task that has ended first loses its files first, so the promise must cover it
        match: dict[str, str] = {"framework_id": attempts[0]["framework_id"]}
        past = await read_history(client, "tasks", match, until_us=report.totals.first_end_us + 1)
        known = {instance_of(task["task_id"]) for task in tasks}
        oldest = [task for task in await locate_tasks(client, past) if instance_of(task["task_id"]) not in known]

    description = await _describe(client, attempts[-1], tasks, oldest)
    if kind_of(job) == "service" and report.totals.failed:
        await _add_last_crash(client, description)
    if is_sampled and "files" in description:
        description["files"]["sampled"] = len(tasks) + len(oldest)
    if has_ended(attempts[-1]) or not all(task["agent_address"] for task in tasks):
        await _add_lost_results(client, description, attempts)
    return description, report


async def _describe(client: Client, job: JobRow, tasks: list[TaskRow], older: Sequence[TaskRow] = ()) -> Description:
    """Describe a job with its tasks. Of the `older` tasks, only the files count."""
    (listed,) = await with_history(client, [job])
    description: Description = {"job": listed, "tasks": tasks, "addresses": []}
    if live := list(filter(is_live, tasks)):
        await _add_present_use(client, live)
        description["addresses"] = await _read_addresses(client, job, live)
    if kind_of(job) not in ("calls", "actors"):  # their results go to the caller
        description["files"] = await describe_files(client, [*older, *tasks])
    description["curves"] = msgspec.to_builtins(await read_curves(client, choose_drawn(tasks)))
    return description


async def _add_last_crash(client: Client, description: Description) -> None:
    """Add the last crashed instance to the description. The instance that has crashed shows a leak best, but its
    replacement has taken its place among the tasks.
    """
    match = {"framework_id": description["job"]["framework_id"], "state": "FAILED"}
    for task in await locate_tasks(client, await read_history(client, "tasks", match, 1)):
        description["last_crashed"] = task
        description.setdefault("curves", {}).update(msgspec.to_builtins(await read_curves(client, [task])))


async def _add_present_use(client: Client, tasks: Sequence[TaskRow]) -> None:
    agents = await read_hosts(client, {task["agent_id"] for task in tasks})
    answers = await fan_out(agents, lambda agent: read_usage(client, agent))
    usage = {row["container_id"]: row for rows in answers for row in rows or ()}
    for task in tasks:
        measured = usage.get(task["container_id"], {})
        task["cpu_time_ms"] = measured.get("cpu_time_ms")
        task["gpu_time_ms"] = measured.get("gpu_time_ms")
        task["oom_kills"] = measured.get("oom_kills", 0)
        task["rss_bytes"] = measured.get("rss_bytes")
        task["memory_peak_bytes"] = measured.get("memory_peak_bytes")


async def _read_addresses(client: Client, job: JobRow, tasks: Sequence[TaskRow]) -> list[str]:
    try:
        ready = (await read_endpoints(client, job["framework_id"])).endpoints
    except NotFound:  # the job has ended, and its tasks are stopping
        return []
    ids = {task["task_id"] for task in tasks}
    addresses = [endpoint.address("") for endpoint in ready if endpoint.task_id in ids and endpoint.ports]
    return list(filter(None, addresses))


async def _add_lost_results(client: Client, description: Description, attempts: Sequence[JobRow]) -> None:
    if OUTPUT_LABEL in description["job"]["labels"]:
        with contextlib.suppress(InvalidInput):  # not everybody who sees a job may read its files
            lost = await lost_instances(client, attempts)
            description["lost_results"] = sum(map(len, lost.values()))


def print_task(found: Description) -> None:
    """Print the result of `describe_task`."""
    (task,) = found["tasks"]
    _print_fields(_task_fields(found["job"], task), found, _measured([task]))
    _print_curves(found)


def print_job(found: Description, report: JobReport) -> None:
    """Print the result of `describe_job`."""
    job = found["job"]
    style = Style.of(sys.stdout)
    if "runs" in found:
        _print_fields(_job_fields(job), found, measured="")
        if found["runs"]:
            print("", *View().lines(found["runs"], JOBS, style), "", "The latest run:", report, sep="\n")
        return

    live = list(filter(is_live, found["tasks"]))
    fields = _job_fields(job) | {name: text for name, text in report.heading().items() if text}
    _print_fields(fields, found, _measured(live, report))
    for line in report.details():
        print(line)
    _print_curves(found)

    # The report speaks for the ended tasks, unless there are so few that all can be listed.
    listed = found["tasks"] if len(found["tasks"]) <= MAX_TASKS else live
    if listed:
        running_first = sorted(listed, key=lambda task: task["state"] != "RUNNING")
        print("", *View().lines(running_first[:MAX_TASKS], TASKS, style), sep="\n")
    if len(listed) > MAX_TASKS:
        print(f"and more; see: {command('tasks', job['number'])}")


def _print_curves(found: Description) -> None:
    crashed = [found["last_crashed"]] if "last_crashed" in found else []
    drawn = {task["task_id"]: task for task in (*crashed, *choose_drawn(found["tasks"]))}
    for task in drawn.values():
        if curve := found.get("curves", {}).get(task["task_id"]):
            print("", *curve_lines(task, msgspec.convert(curve, Curve), Style.of(sys.stdout)), sep="\n")


def _print_fields(fields: dict[str, str], found: Description, measured: str) -> None:
    fields["addresses"] = " ".join(found.get("addresses", ()))
    if "files" in found:
        fields |= _file_fields(found["files"])
    if lost := found.get("lost_results"):
        rerun = rerun_command(found["job"])
        fields["lost files"] = f"those of {lost:,} instances; run them with: {rerun}"
    fields["measured"] = measured
    fields["killed"] = _killed_processes(found["tasks"])
    print_object({name: text for name, text in fields.items() if text}, as_json=False)


def _killed_processes(tasks: Sequence[TaskRow]) -> str:
    harmed = [task["task_id"] for task in tasks if task.get("oom_kills")]
    if not harmed:
        return ""

    count = sum(task.get("oom_kills", 0) for task in tasks)
    return f"{counted(count, 'process', 'processes')} for lack of memory, in the running task {named(harmed, 1)}"


def _file_fields(files: KeptFiles) -> dict[str, str]:
    fields = {}
    if "kept_until_us" in files:
        kept = "kept at least" if "unfetched" in files else "kept"
        fields["files"] = f"{kept} until {utc_text(files['kept_until_us'] / 1e6)}, unless a disk fills or a host leaves"
    if "unfetched" in files:
        fields["not fetched"] = f"the files of {files['unfetched']:,} of the tasks, which stay until they are fetched"
    if files["removed"]:
        (task_id, cause), *others = files["removed"].items()
        more = f" (and {len(others):,} more, which --json lists)" if others else ""
        fields["files gone"] = f"those of {task_id}: {cause}{more}"
    if "saved_until_us" in files:
        saved = f"whatever the masters have saved of these is kept until {utc_text(files['saved_until_us'] / 1e6)}"
        saved += ", and output files until they are fetched"
        fields["hosts gone"] = f"with the sandboxes of {files['on_former_hosts']:,} of the tasks; {saved}"
    if files["unknown"]:
        fields["files unknown"] = f"for {files['unknown']:,} of the tasks, whose hosts do not answer"
    if fields and "sampled" in files:
        fields["files checked"] = f"only those of the first and the last tasks, {files['sampled']:,} in all"
    return fields


def _measured(tasks: Sequence[TaskRow], report: JobReport | None = None) -> str:
    """What the tasks have used together with the ended ones of the report, and which part of their request that is."""
    on_cpus = [task for task in tasks if task.get("cpu_time_ms") is not None]
    on_gpus = [task for task in tasks if task.get("gpu_time_ms") is not None]
    cpu_ms = sum(task.get("cpu_time_ms") or 0 for task in on_cpus)
    gpu_ms = sum(task.get("gpu_time_ms") or 0 for task in on_gpus)
    held_cpu_ms = _requested_ms(on_cpus, "cpus")
    held_gpu_ms = _requested_ms(on_gpus, "gpus")
    peaks = [(_memory_bytes(task), scalars(task["resources"]).get("mem", 0) * 2**20) for task in tasks]
    count = len(tasks)
    if report is not None:
        cpu_ms += round(report.totals.cpu_time_ms)
        gpu_ms += round(report.totals.gpu_time_ms)
        held_cpu_ms += report.totals.held_cpu_ms
        held_gpu_ms += report.totals.held_gpu_ms
        peaks += [(use.largest_bytes or 0, use.mem_bytes) for use in report.uses]
        count += report.totals.ended

    used = []
    if cpu_ms or held_cpu_ms:
        used.append(f"{cpu_time(cpu_ms)} of CPU{_part_of(cpu_ms, held_cpu_ms)}")
    if gpu_ms or held_gpu_ms:
        used.append(f"{cpu_time(gpu_ms)} of GPU{_part_of(gpu_ms, held_gpu_ms)}")
    most_bytes, requested_bytes = max(peaks, default=(0, 0))
    if most_bytes:
        where = " in the largest task" if count > 1 else ""
        used.append(f"{size(most_bytes)} of memory{where}{_part_of(most_bytes, requested_bytes)}")
    return ", ".join(used)


def _requested_ms(tasks: Sequence[TaskRow], resource: str) -> float:
    return sum(scalars(task["resources"]).get(resource, 0) * _elapsed_ms(task) for task in tasks)


def _elapsed_ms(task: TaskRow) -> float:
    end_us = (task.get("ended_us") or task["updated_us"]) if task["state"] in TERMINAL else time.time() * 1e6
    return (end_us - task["launched_us"]) / 1e3


def _part_of(used: float, requested: float) -> str:
    return f" ({used / requested:.0%} of the resource request)" if requested > 0 else ""


def _amounts(resources: Amounts | None) -> str:
    return ", ".join(f"{amount(name, value)} {name}" for name, value in scalars(resources).items() if value)


def _job_fields(job: ListedJob) -> dict[str, str]:
    counts = job.get("progress")
    live = f", {counts['running']} running, {count_waiting(counts)} waiting" if counts and counts["wanted"] else ""
    left_s = job.get("start_us", 0) / 1e6 - time.time()
    return {
        "job": f"{label(job)}, {kind_of(job)}",
        "state": ": ".join(filter(None, (state_of(job), outcome_text(job)))),
        "queue": queue_text(job["queue"], time.time()) if "queue" in job else "",
        "progress": (_progress(job) + live).removeprefix(", "),
        **(_scale_fields(job["scale"]) if "scale" in job else {}),
        "slow stop": job.get("slow_stop", ""),
        "owner": f"{job['principal']}, in the role {', '.join(job['roles'])}",
        "submitted": f"{_age(job)} ago" if job.get("submitted_us") else "",
        "took": _took(job),
        "starts in": duration(left_s) if left_s > 0 else "",
        "ends in": ends_in(job),
        "holds": _amounts(job.get("used")),
    }


def _scale_fields(scale: ScaleState) -> dict[str, str]:
    fields = {
        "scales": f"from {scale['min']} to {scale['max']} instances, one for each {scale['per_copy']:,.12g} "
        "of the number",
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
        # The command of calls and actors only starts our worker.
        "command": "" if kind_of(job) in ("calls", "actors") else task.get("command", ""),
        "item": task.get("item", ""),
    }
