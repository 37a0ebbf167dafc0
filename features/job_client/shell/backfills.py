"""Runs past times of a cron job, for the command line and for Python."""

import re
import time
from contextlib import suppress
from datetime import date, datetime, timedelta
from zoneinfo import ZoneInfo

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.moments import distance_ms, parse_moment
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.protocol.rows.backfills import Backfill

Moment = str | date | datetime
"""A day, a point in time, or a distance from now such as `30d`. Without an offset, it is in the cron job's zone."""
POLL_INTERVAL_S = 1.0
"""The pause between two looks at a backfill that is awaited."""


def start_backfill(
    cluster: Connection,
    cron_id: str,
    *,
    at: Moment | None = None,
    since: Moment | None = None,
    until: Moment | None = None,
    max_running: int = 1,
    again: bool = False,
    dry_run: bool = False,
) -> Backfill:
    """Queue the runs of one time or day, or of a period. Raises InvalidInput, Unavailable."""
    if at and (since or until):
        raise InvalidInput("give either one time, or a period with since and until")
    start = at or since
    if not start:
        raise InvalidInput("give a time such as 2026-12-24, or the start of a period, such as --since 30d")

    now = datetime.now(ZoneInfo(jobs.instruct(cluster, cron_id, instructions.Show())["time_zone"]))
    since_s, _ = span_s(start, now)
    _, until_s = span_s(at or until or now, now)
    if until_s < since_s <= now.timestamp():
        raise InvalidInput(f"the period ends before it begins: {until} is before {since}; exchange them")

    answer = jobs.instruct(cluster, cron_id, instructions.Backfill(since_s, until_s, max_running, again, dry_run))
    if "backfill" in answer:
        times = answer["backfill"]
    else:
        # The request was repeated after a change of leader, and the job has only shown its state.
        times = jobs.instruct(cluster, cron_id, instructions.Backfill(since_s, until_s, dry_run=True))["backfill"]
    return {"added": times["added"], "active": times["active"], "finished": times["finished"]}


def span_s(moment: Moment, now: datetime) -> tuple[int, int]:
    """Return the first and the last second of a moment, which differ for a day. Raises InvalidInput."""
    text = moment if isinstance(moment, str) else moment.isoformat()
    start = parse_moment(text, now, "last")
    if start is None:
        try:
            time_s = int(now.timestamp()) - distance_ms(text, "time") // 1_000
        except InvalidInput:
            raise InvalidInput(f"{text!r} is not a time; write 2026-12-24, 2026-12-24T03:05 or 30d") from None
        return max(1, time_s), max(1, time_s)

    first_s = max(1, int(start.timestamp()))
    if re.fullmatch(r"\d{4}-\d\d-\d\d", text):
        return first_s, int((start + timedelta(days=1)).timestamp()) - 1
    return first_s, first_s


def await_backfill(cluster: Connection, cron_id: str, backfill: Backfill) -> Backfill:
    """Return the backfill, with its `unfinished` times, once none of its runs is left. Raises Unavailable."""
    times = {_time_s(text): text for text in (*backfill["added"], *backfill["active"])}
    if not times:
        return backfill | {"unfinished": []}

    #: The number of each run that was seen under way -> its time.
    watched_s: dict[int, int] = {}
    finished_s: set[int] = set()
    with activity("waiting for the backfill") as waiting:
        while True:
            job = jobs.instruct(cluster, cron_id, instructions.Show())
            open_s = {run["run"]: _time_s(run["scheduled"]) for run in job["runs"] if not run["outcome"]}
            watched_s |= open_s
            finished = {run["run"] for run in job["runs"] if run["outcome"] == "finished"}
            finished_s.update(watched_s[number] for number in finished & watched_s.keys())

            left = times.keys() & {*open_s.values(), _time_s(job["next"]) if job["next"] else 0}
            if not left:
                break
            waiting.text = f"waiting for the backfill: {len(left):,} of {len(times):,} times are left"
            time.sleep(POLL_INTERVAL_S)

    # The history may be shorter than the backfill, so the job is asked which of the times have finished. It knows that
    # only of the times of its present schedule, and refuses the question if a new schedule has none or too many.
    with suppress(InvalidInput):
        answer = jobs.instruct(cluster, cron_id, instructions.Backfill(min(times), max(times), dry_run=True))
        finished_s.update(map(_time_s, answer["backfill"]["finished"]))
    return backfill | {"unfinished": [text for time_s, text in sorted(times.items()) if time_s not in finished_s]}


def cancel_backfill(cluster: Connection, cron_id: str) -> int:
    """End the queued and the active runs of all backfills, and return their number. Raises InvalidInput,
    Unavailable."""
    runs = jobs.instruct(cluster, cron_id, instructions.Show())["runs"]
    jobs.instruct(cluster, cron_id, instructions.CancelBackfill())
    return sum(run["backfill"] and not run["outcome"] for run in runs)


def _time_s(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())
