"""The web page's lists of past jobs and tasks: the query to the history for one page of a list, and the rows of the
answer.
"""

import msgspec

from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.jobs.summary import CRON_LABEL
from mesos_actor.features.page.filters import has_words
from mesos_actor.features.page.lookups import ASKING, FAILURES, UNSET, mirror_job, mirror_task
from mesos_actor.features.page.scene import DEFAULT_ROWS, Query, Scene, number
from mesos_actor.features.page.views import job_rows, task_row
from mesos_actor.protocol.messages import questions
from mesos_actor.protocol.messages.history import ENDED_JOBS, QueryHistory
from mesos_actor.protocol.task_state import TaskState
lazy from mesos_actor.protocol.rows import JsonObject

_JOB_FILTERS = ("name", "numbers", "owner", "state", "cron_ids")
_STATES = {
    **{state.lower(): state.value for state in TaskState},
    "failed": ",".join(FAILURES),
    "gone": "GONE,GONE_BY_OPERATOR,LOST",
    # A batch queues tasks at hosts, and drops those that another host can start sooner.
    "": ",".join(state for state in (*TaskState, "LOST") if state != TaskState.DROPPED),
}
"""A state in a filter -> the history's states that it means."""


def ask_for_jobs(query: Query) -> questions.Query:
    match = {name: query[name] for name in _JOB_FILTERS if query.get(name)}
    limit = number(query, "limit", DEFAULT_ROWS, DEFAULT_ROWS)
    return questions.Query(UNSET, ENDED_JOBS, match, query.get("after", ""), limit)


def list_jobs(scene: Scene, query: Query, answer: questions.QueryResult) -> JsonObject:
    """With the parameter `live`, the first page begins with the newest live jobs of the `owner` or the cron job."""
    jobs = []
    if "live" in query and not query.get("after"):
        scene.scanned += len(scene.visibility.state.frameworks)
        for job in scene.visibility.frameworks():
            is_of_owner = query.get("owner") in (None, job.row.info.principal)
            is_of_cron_job = query.get("cron_ids") == job.row.info.labels.get(CRON_LABEL)
            if is_of_owner and is_of_cron_job and not job.row.unregistered_us:
                jobs.append(job)

    ended = [mirror_job(msgspec.json.decode(row)) for row in answer.rows]
    ended = [job for job in ended if has_words(job, query.get("words", ""))]
    by_id = {job.row.framework_id: job for job in (*reversed(jobs[-DEFAULT_ROWS:]), *ended)}
    rows = job_rows(scene, list(by_id.values()))
    return {"rows": rows, "next": answer.next, "is_preliminary": scene.finder.obstacle == ASKING}


def ask_for_tasks(query: Query) -> QueryHistory:
    """Return the query for one page of a job's tasks, or of all jobs' tasks with the id `task`. Raises CallError for
    an unknown state."""
    state = query.get("state", "")
    if state not in _STATES:
        raise CallError(400, f"state: give one of {', '.join(filter(None, _STATES))}")

    match = {"framework_id": query.get("id", ""), "state": _STATES[state]}
    if "task" in query:
        match = {"task_id": query["task"]}
    match |= {name: query[name] for name in ("hostname", "instance", "words") if query.get(name)}
    return QueryHistory(
        UNSET, "tasks", match, after=query.get("after", ""), limit=number(query, "limit", DEFAULT_ROWS, DEFAULT_ROWS)
    )


def list_tasks(scene: Scene, _query: Query, answer: questions.QueryResult) -> JsonObject:
    rows = []
    for past in map(msgspec.json.decode, answer.rows):
        row = task_row(scene.visibility, mirror_task(past))
        rows.append(row | {"host": past["hostname"], "item": past.get("item"), "peak_bytes": past["memory_peak_bytes"]})
    return {"rows": rows, "next": answer.next, "gap": answer.gap}
