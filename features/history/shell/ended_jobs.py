"""Finds ended jobs in the history's database, at a cost that follows the answer and not the size of the history.

Each filter is served by an index whose last column is the job's end. A query takes the newest jobs for each of a few
keys of that index, such as the asker's teams and the four states, and merges those.
"""

import heapq
import json
import sqlite3
from contextlib import closing
from typing import Any

from mesos_actor.features.history.job_filter import cut_page, position_of
from mesos_actor.features.history.job_rows import to_record
from mesos_actor.features.history.shell.queries import MAX_INTEGER
from mesos_actor.features.history.shell.store import FRAMEWORKS, IS_LISTED, JOB_NUMBER, JOB_STATE, TOP_ROLE
from mesos_actor.features.history.usage import MAX_NAME_CHARS
from mesos_actor.protocol.job_keys import owner_of
from mesos_actor.protocol.messages.ended_jobs import FindJobs, JobsFound
from mesos_actor.protocol.messages.history import FrameworkHistory, Horizon
from mesos_actor.protocol.task_state import ENDED_JOB_STATES

_IS_WANTED = f"""
    ended_us BETWEEN :since_us AND :until_us
    AND (ended_us, framework_id) < (:before_us, :before_id)
    AND :name IN ('', name)
    AND :owner IN ('', principal)
    AND (:state IS NULL OR {JOB_STATE} = :state)
    AND (:top_roles IS NULL OR principal = :asker OR {TOP_ROLE} IN (SELECT value FROM json_each(:top_roles)))
"""
_BY_STATE = f"{JOB_STATE} = states.value"
_HIGHEST_NUMBER = f"(SELECT max({JOB_NUMBER}) FROM frameworks WHERE {JOB_NUMBER} <= keys.value)"


def find_jobs(db: sqlite3.Connection, request: FindJobs) -> JobsFound:
    """Return a page of the stored and the unstored jobs. Raises sqlite3.Error."""
    positions = " UNION ALL ".join(_searches(request))
    newest = f"SELECT framework_id FROM frameworks WHERE position IN ({positions}) ORDER BY ended_us DESC, 1 DESC"
    (ids,) = db.execute(f"SELECT json_group_array(framework_id) FROM ({newest})", _values(request)).fetchone()

    # A record may be large, so each is read only when the page has space for it.
    columns = ", ".join(FRAMEWORKS.columns)
    rows = db.execute(f"SELECT {columns} FROM json_each(?) CROSS JOIN frameworks ON framework_id = value", (ids,))
    stored = (to_record(FrameworkHistory(*row), with_log=request.with_logs) for row in rows)
    with closing(rows):
        merged = heapq.merge(request.unstored, stored, key=position_of, reverse=True)
        page = cut_page(request.wanted, merged, with_logs=request.with_logs)

    horizon = db.execute("SELECT name, ended_us, number FROM horizons").fetchone()
    return JobsFound(request, page.records, page.has_more, Horizon(*horizon or ()))


def _searches(request: FindJobs) -> list[str]:
    """Return the statements that together select the wanted jobs' positions."""
    wanted = request.wanted
    if wanted.framework_id:
        return [f"SELECT position FROM frameworks WHERE framework_id = :framework_id AND {_IS_WANTED}"]
    if wanted.numbers:
        return [_search("number", ":numbers", f"{JOB_NUMBER} = {_HIGHEST_NUMBER if wanted.or_lower else 'keys.value'}")]
    if wanted.reruns_of:
        return [_search("rerun", ":reruns_of", "rerun_of != '' AND rerun_of = keys.value")]
    if wanted.cron_ids:
        return [_search("cron", ":cron_ids", f"cron_id != '' AND cron_id = keys.value AND {_BY_STATE}")]
    if wanted.name and wanted.owner:
        return [_search("own_name", "json_array(:name)", "name = keys.value AND principal = :owner")]
    if wanted.name:
        return [_search("name", "json_array(:name)", "name = keys.value")]

    of_owner = f"{IS_LISTED} AND principal = keys.value AND {_BY_STATE}"
    if wanted.owner:
        return [_search("owner", "json_array(:owner)", of_owner)]
    if request.top_roles is None:
        return [_search("state", ":states", f"{IS_LISTED} AND {JOB_STATE} = keys.value")]
    return [
        _search("owner", "json_array(:asker)", of_owner),
        _search("role", ":top_roles", f"{IS_LISTED} AND {TOP_ROLE} = keys.value AND {_BY_STATE}"),
    ]


def _search(index: str, keys: str, condition: str) -> str:
    """Select the newest jobs for each value in the JSON list `keys`, and for each state if the index has states."""
    states = ":states" if _BY_STATE in condition else "'[0]'"
    newest = (
        f"SELECT position FROM frameworks INDEXED BY frameworks_by_{index} WHERE {condition} AND {_IS_WANTED} "
        "ORDER BY ended_us DESC, framework_id DESC LIMIT :limit"
    )
    return (
        f"SELECT found.position FROM json_each({keys}) AS keys CROSS JOIN json_each({states}) AS states "
        f"CROSS JOIN frameworks AS found ON found.position IN ({newest})"
    )


def _values(request: FindJobs) -> dict[str, Any]:
    wanted = request.wanted
    before_us, before_id = wanted.before or (MAX_INTEGER, "")
    states = [at for at, state in enumerate(ENDED_JOB_STATES) if wanted.state in ("", state)]
    return {
        "framework_id": wanted.framework_id,
        "numbers": json.dumps(wanted.numbers),
        "name": wanted.name[:MAX_NAME_CHARS],
        "owner": wanted.owner,
        "state": states[0] if wanted.state else None,
        "states": json.dumps(states),
        "since_us": max(1, wanted.since_us),
        "until_us": min(before_us, wanted.until_us or MAX_INTEGER),
        "before_us": before_us,
        "before_id": before_id,
        "cron_ids": json.dumps(wanted.cron_ids),
        "reruns_of": json.dumps(wanted.reruns_of),
        "asker": owner_of(request.principal),  # the leader then leaves out what a credential may not see
        "top_roles": None if request.top_roles is None else json.dumps(request.top_roles),
        "limit": 1 if wanted.latest_runs else wanted.limit + 1,  # one more tells whether another page follows
    }
