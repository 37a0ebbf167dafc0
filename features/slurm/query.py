"""The leader's query `slurm/jobs`: each job's request, log and tasks, as they are at one moment.

The leader reads neither request nor log, which come from users; `listing` does that in the client. The keys of `match`:
`ids`, raw ids with commas; `age_s`, how long ago a job may have ended; `ended_tasks`, present to list those too;
`queue`, present to add the places of waiting jobs; `no_tasks`, present to list no tasks; `sandboxes`, present to add
where the tasks' sandboxes are; `own`, present to list only the asker's jobs unless `ids` are given; `number`,
in place of `ids`, one job that may have ended at any time.

`slurm/ended` has the same rows for the history's jobs, which its `match` selects as that of `jobs/ended` does.
"""

from bisect import bisect, bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice, takewhile

from mesos_actor.actors.master_parts.inspection.queries import (
    TASKS_PER_CANDIDATE,
    Candidate,
    View,
    is_stopping,
    number_position,
)
from mesos_actor.actors.master_parts.inspection.queue import queue_row_of
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.features.history.ended_jobs import EndedJobs, JobRows
from mesos_actor.features.history.job_filter import is_number
from mesos_actor.features.slurm.listing import ENDED_QUERY, QUERY, TaskAttempt
from mesos_actor.features.slurm.request import LABEL
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.registry import FrameworkRecord
lazy from mesos_actor.protocol.rows import JsonObject

MAX_TASKS = 10_000
"""The most tasks that one job's row lists."""
MAX_LOG_BYTES = 8 << 20
"""Limit on the log in one job's row, so that the row fits in a message. The log of the largest array that `sbatch`
takes is shorter.
"""


class JobQuery:
    """The part of the leader that answers the query `slurm/jobs`."""

    def __init__(self, term: LeaderTerm) -> None:
        term.operators.add_query(QUERY, (_jobs, number_position))
        ended_jobs = term.extensions.get(EndedJobs)
        ended_jobs.add_lookup(QUERY, JobRows(_ended_row, needs_logs=True))
        ended_jobs.add_listing(ENDED_QUERY, JobRows(_ended_row, needs_logs=True))


def _ended_row(view: View, job: FrameworkRecord, match: Mapping[str, str]) -> JsonObject | None:
    if not _is_listed(job, since_us=0):
        return None

    framework = next(
        (known for known in view.cluster.completed.frameworks if known.framework_id == job.framework_id), None
    )
    return _row(view, job, tasks_of(framework, with_ended="ended_tasks" in match), match)


def _jobs(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    raw_ids = None
    since_us = 0
    try:
        if "ids" in match:
            raw_ids = [int(word) for word in match["ids"].split(",")]
        if "number" in match:
            raw_ids = [int(match["number"])]
        if "age_s" in match:
            since_us = view.now_us - int(match["age_s"]) * 1_000_000
    except ValueError:
        raise InvalidInput("ids, number and age_s must be whole numbers") from None

    among: Iterable[FrameworkId | None] | None = None
    ended: Iterable[FrameworkRecord] = ()
    if raw_ids is not None:
        # An array's tasks have the numbers that follow its own, so an id belongs to the last job at or before it.
        among = map(view.cluster.framework_index.at_or_before, raw_ids)
        if "ids" in match:
            among = chain(among, _continuations(view.cluster, sorted(raw_ids)))
    else:
        ended = takewhile(lambda job: job.since_us >= since_us, view.viewer.ended(is_own="own" in match))
        if "own" in match:
            among = view.cluster.framework_index.find(view.viewer.person, ())

    completed = {framework.framework_id: framework for framework in view.cluster.completed.frameworks}

    def candidate(job: FrameworkEntry | FrameworkRecord) -> Candidate:
        number = id_number(job.framework_id)
        framework = view.cluster.frameworks.get(job.framework_id) or completed.get(job.framework_id)
        tasks = [] if "no_tasks" in match else tasks_of(framework, with_ended="ended_tasks" in match)
        cost = 1 + len(tasks) // TASKS_PER_CANDIDATE
        return str(number), partial(_row, view, job, tasks, match), cost

    return (candidate(job) for job in view.viewer.numbered_after(after, among, ended) if _is_listed(job, since_us))


def _continuations(cluster: ClusterState, sorted_ids: Sequence[int]) -> Iterator[FrameworkId]:
    """Yield the jobs that claim one of these raw ids (reopening.py). The client checks the claim."""
    for framework_id, numbers in cluster.framework_index.stand_ins().items():
        first, _, last = numbers.partition("-")
        if is_number(first) and is_number(last) and bisect_left(sorted_ids, int(first)) < bisect(sorted_ids, int(last)):
            yield framework_id


def _is_listed(framework: FrameworkEntry | FrameworkRecord, since_us: int) -> bool:
    """Whether it is a Slurm job that did not end before `since_us`."""
    if isinstance(framework, FrameworkRecord) and framework.since_us < since_us:
        return False
    return framework.job is not None and LABEL in framework.info.labels


def tasks_of(framework: FrameworkEntry | None, *, with_ended: bool) -> list[TaskEntry]:
    """Return the tasks that a job's row lists."""
    if framework is None:  # only its record in the registry is left
        return []

    tasks: Iterable[TaskEntry] = framework.tasks.values()
    if with_ended:
        tasks = chain(tasks, framework.completed)
    return list(islice(tasks, MAX_TASKS))


def job_row(
    cluster: ClusterState, now_us: int, job: FrameworkEntry | FrameworkRecord, tasks: list[TaskEntry]
) -> JsonObject:
    """Return the part of a job's row that is the same for every asker."""
    assert job.job is not None
    log = job.job.chunks[job.job.submitted_chunks :]
    row: JsonObject = {"framework_id": job.framework_id, "request": job.info.labels[LABEL], "now_us": now_us}
    row["owner"] = job.info.principal
    if cluster.restore.holds(job):
        row["is_held_by_restore"] = True
    if sum(map(len, log)) <= MAX_LOG_BYTES:
        row["log"] = log
    else:
        row["log"] = ()
        row["lacks_log"] = True

    row["tasks"] = [_task(cluster, task) for task in tasks]
    if isinstance(job, FrameworkRecord) and job.removed:
        row |= {"outcome": job.outcome, "ended_us": job.since_us}
    return row


def _row(
    view: View, job: FrameworkEntry | FrameworkRecord, tasks: list[TaskEntry], match: Mapping[str, str]
) -> JsonObject:
    row = job_row(view.cluster, view.now_us, job, tasks)
    row["asker"] = view.viewer.person
    if isinstance(job, FrameworkRecord):
        row["is_stopping"] = is_stopping(view, job)
    elif "queue" in match and job.time_refusal:
        row["queue"] = {"reason": "time-limit"}  # it has no place
    elif "queue" in match:
        row["queue"] = queue_row_of(view, job.framework_id)

    if "sandboxes" in match:
        runs = zip(row["tasks"], tasks, strict=True)
        row["tasks"] = [
            TaskAttempt(*run)._replace(agent_id=task.agent_id, container_id=task.container_id) for run, task in runs
        ]
    return row


def _task(cluster: ClusterState, task: TaskEntry) -> tuple[object, ...]:
    """The fields of `listing.TaskAttempt`."""
    agent = cluster.agents.get(task.agent_id) or cluster.inactive_agents.get(task.agent_id)
    host = agent.info.hostname if agent else ""
    ended_us = 0 if task.is_live else task.updated_us
    started_us = next((time_us for time_us, state, _, _ in task.history if state == "RUNNING"), task.launched_us)
    return task.task_id, host, task.resources.scalar("cpus"), started_us, ended_us
