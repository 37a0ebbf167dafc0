"""The leader's query `slurm/jobs`: each job's request, log and tasks, as they are at one moment.

The leader reads neither request nor log, which come from users; `listing` does that in the client. The keys of `match`:
`ids`, raw ids with commas; `age_s`, how long ago a job may have ended; `ended_tasks`, present to list those too.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import chain, islice

from ...actors.inspection.queries import TASKS_PER_CANDIDATE, Candidate, Row, View, is_stopping, number_place
from ...actors.leader_term import LeaderTerm
from ...actors.tables.entries import FrameworkEntry, TaskEntry
from ...protocol.errors import InvalidInput
from ...protocol.ids import id_number
from ...protocol.messages.registry import FrameworkRecord
from .listing import QUERY
from .request import LABEL

MAX_TASKS = 10_000
MAX_LOG_BYTES = 8 << 20
"""Of one job, so that its row fits in a message. The log of the largest array that `sbatch` takes is shorter."""


class JobQuery:
    """Adds the query to a leader's term."""

    def __init__(self, term: LeaderTerm) -> None:
        term.operators.sources[QUERY] = (_jobs, number_place)


def _jobs(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    try:
        ids = [int(one) for one in match["ids"].split(",")] if "ids" in match else None
        since_us = view.now_us - int(match["age_s"]) * 1_000_000 if "age_s" in match else 0
    except ValueError:
        raise InvalidInput("ids and age_s must be whole numbers") from None
    seen: list[FrameworkEntry | FrameworkRecord] = [*view.viewer.frameworks()]
    seen += (one for one in view.viewer.removed() if one.since_us >= since_us)
    jobs = {id_number(one.framework_id): one for one in seen if one.job is not None and LABEL in one.info.labels}
    numbers = sorted(jobs)
    if ids is not None:  # an array's tasks have the numbers that follow its own
        numbers = sorted({numbers[at - 1] for one in ids if (at := bisect_right(numbers, one))})
    remembered = {one.framework_id: one for one in view.cluster.completed}

    def candidate(number: int) -> Candidate:
        entry = view.cluster.frameworks.get(name := jobs[number].framework_id) or remembered.get(name)
        ended = entry.completed if entry and "ended_tasks" in match else ()
        tasks = list(islice(chain(entry.tasks.values() if entry else (), ended), MAX_TASKS))
        return str(number), partial(_row, view, jobs[number], tasks), 1 + len(tasks) // TASKS_PER_CANDIDATE

    return (candidate(number) for number in numbers if number > after)


def _row(view: View, job: FrameworkEntry | FrameworkRecord, tasks: list[TaskEntry]) -> Row:
    assert job.job is not None
    log = job.job.chunks[job.job.submitted_chunks :]
    row: Row = {"framework_id": job.framework_id, "request": job.info.labels[LABEL], "now_us": view.now_us}
    row |= {"log": log} if sum(map(len, log)) <= MAX_LOG_BYTES else {"log": (), "lacks_log": True}
    row["tasks"] = [_task(view, one) for one in tasks]
    if isinstance(job, FrameworkRecord):
        row |= {"outcome": job.outcome, "ended_us": job.since_us, "is_stopping": is_stopping(view, job)}
    return row


def _task(view: View, task: TaskEntry) -> tuple[object, ...]:
    """The fields of `listing.Run`."""
    agent = view.cluster.agents.get(task.agent_id) or view.cluster.inactive_agents.get(task.agent_id)
    host = agent.info.hostname if agent else ""
    ended_us = 0 if task.is_live else task.history[-1][0]
    started_us = next((change[0] for change in task.history if change[1] == "RUNNING"), task.history[0][0])
    return task.task_id, host, task.resources.scalar("cpus"), started_us, ended_us
