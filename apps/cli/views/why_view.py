"""The text of `mesos-actor why`."""

import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from mesos_actor.actors.master_parts.problems.problem import counted
from mesos_actor.apps.cli.events import event_texts, holder_text, local_time
from mesos_actor.apps.cli.output import age, print_rows, printable
from mesos_actor.apps.cli.views.columns import REFUSALS, agent_state, ends_in, progress_of
from mesos_actor.apps.cli.views.queue_view import queue_text
from mesos_actor.apps.cli.views.status_view import lines_of_problem
from mesos_actor.apps.terminal.style import Style
from mesos_actor.features.jobs import waits
from mesos_actor.features.jobs.summary import AGAIN_LABEL, RESTORE_ADVICE, count_waiting, submitted_kind
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import HELD_BY_RESTORE
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.explanations import ExplainedJob, Explanation, HostRefusal
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_FETCHES = 3
"""The most hosts and fetches that are named for the tasks that have not started yet."""


def print_answer(
    rows: Sequence[Explanation],
    problems: Sequence[JsonObject],
    names: Mapping[str, str],
    in_full: bool,
    staging: Sequence[TaskRow] = (),
) -> None:
    """Print the subject's problems, and then the rows of the query `why`. `names` are the frameworks' by id.
    `staging` are the job's tasks in that state."""
    fetching = [task for task in staging if task["message"]]
    _print_fetches(fetching)

    style = Style.of(sys.stdout)
    first = rows[0]
    for problem in problems:
        command = "" if problem["command"].startswith("mesos-actor why") else problem["command"]
        print(*lines_of_problem({**problem, "command": command}, style), "", sep="\n")
    refusals = waits.refusals_in(rows)

    for row in rows:
        for text in _sentences(row, refusals, len(fetching)):
            indent = " " * (len(text) - len(text.lstrip(" ")))
            print(indent + f"\n{indent}  ".join(style.wrap(printable(text.strip()), len(indent) + 2)))
    if first["kind"] == "framework" and first["state"] != "removed" and not waits.is_content(refusals):
        if in_full or not refusals:
            print_rows(refusals, REFUSALS, as_json=False, empty="no host refuses the job now")
        else:
            for line in waits.reasons_with_hosts(refusals):
                print(*style.wrap(printable(line)), sep="\n  ")
    if recent := [event for row in rows for event in _events_of(row)]:
        print("recent events:", *event_texts(recent, style, names, sums_up=not in_full), sep="\n")


def _print_fetches(fetching: Sequence[TaskRow]) -> None:
    """Print how far the images and files have come for which these tasks wait."""
    counts = Counter((task["hostname"], task["message"]) for task in fetching)
    for (host, progress), count in counts.most_common(MAX_FETCHES):
        tasks = counted(count, "task has", "tasks have")
        print(printable(f"{tasks} not started yet, because {host} is {progress}."))
    if len(counts) > MAX_FETCHES:
        print(f"Further tasks wait likewise; see: {command('show', id_number(fetching[0]['framework_id']))}")


def waiting_reason(rows: Sequence[Explanation]) -> str:
    """Return one line from the rows of `why` about a job. It has no times, so it changes only with the reason."""
    job = next((row for row in rows if row["kind"] == "framework"), None)
    if job is None:
        return "the job has ended"

    refusals = [row for row in rows if row["kind"] == "agent" and row["reason"] != "suppressed"]
    of_hosts = next(waits.reasons_with_hosts(refusals), "the job has not started yet")
    reason = job.get("paused") or job.get("limit") or of_hosts
    if queue := job.get("queue"):
        return f"place {queue['place']:,} in the queue. {reason}"
    return reason


def _events_of(row: Explanation) -> list[JsonObject]:
    if row["kind"] == "framework" or row["kind"] == "host" or row["kind"] == "forgotten-task":
        return row.get("events", [])
    return []


def _progress(framework: JobRow, is_content: bool, fetching: int) -> Iterator[str]:
    """Say how far a job is, and why a batch that asks for nothing has instances left."""
    is_held_by_restore = framework.get("paused") == HELD_BY_RESTORE
    if is_held_by_restore:
        yield f"The job is {RESTORE_ADVICE}"

    text = progress_of(framework)
    if not text or "progress" not in framework:
        return
    counts = framework["progress"]
    left = ends_in(framework)
    running = counts["running"]
    if submitted_kind(framework) == "batch":  # it counts all that it has launched
        running = max(0, running - fetching)
    text += f", {running} running"
    if fetching:
        text += f", {fetching} starting"
    if AGAIN_LABEL in framework.get("labels", ()):  # earlier attempts may have running tasks too
        text += " in this rerun"
    yield f"Progress: {text}." + (f" At this speed the job ends in {left}." if left else "")
    waiting = count_waiting(counts)
    if is_held_by_restore:
        return
    if wait := framework.get("files_wait"):
        yield f"{wait}."
    if wait := framework.get("checkpoint_wait"):
        number = framework["number"]
        yield f"The instance {wait}."
        again = command("submit", "--again", number, "--from-scratch")
        yield f"To start without it: {command('cancel', number)}; {again}"
    elif paused := framework.get("paused"):
        yield (
            f"The job is held; see: {command('release', framework['number'])}" if paused == "held" else f"It {paused}."
        )
    elif is_content and waiting > 0 and submitted_kind(framework) == "batch":
        yield f"Not started: {waiting}. The cause is the batch's own max_running or after, or the delay of a retry."


def _job_sentences(job: ExplainedJob, refusals: Sequence[HostRefusal], fetching: int) -> Iterator[str]:
    is_content = waits.is_content(refusals)
    text = "It asks for no resources now" if is_content and "mesos-actor/kind" in job["labels"] else job["text"]
    yield f"job {job['name']} ({job['number']}): {text[:1].lower()}{text[1:]}."
    if "queue" in job:
        yield f"The job has {queue_text(job['queue'], time.time())}."
    yield from _progress(job, is_content, fetching)
    yield from waits.obstacles_of(job, refusals)


def _sentences(row: Explanation, refusals: Sequence[HostRefusal], fetching: int) -> Iterator[str]:
    match row["kind"]:
        case "framework":
            yield from _job_sentences(row, refusals, fetching)
        case "task":
            job = f"{row['framework_name']} ({id_number(row['framework_id'])})"
            yield f"task {row['task_id']} of {job} is {row['state'].lower()} on {row['hostname'] or '-'}:"
            for step in row["history"]:
                cause = step["message"] or step["reason"]
                yield f"  {age(step['time_us'])} ago {step['state'].lower()}{cause and ': '}{cause}"
        case "host":
            cordon = row["cordon"]
            reason = f" ({cordon['reason']})" if cordon and "reason" in cordon else ""
            where = f"host {row['hostname']}"
            tasks = row.get("tasks", 0)
            yield f"{where} is {agent_state(row)}{reason} and has {tasks} {'task' if tasks == 1 else 'tasks'}"
            if cordon and (deadline_ms := cordon.get("drain", {}).get("deadline_ms")):
                yield f"The drain's deadline is {local_time(cordon['since_us'] + deadline_ms * 1_000)}."
        case "holder":
            yield holder_text(row)
        case "refused-launch":
            when = age(row["time_us"])
            yield f"launch of {row['task_id']} was refused {when} ago: {row['text']}"
        case _:
            pass
