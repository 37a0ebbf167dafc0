"""Runs or gives up past times of a cron job, for the command line and for Python."""

import re
import time
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.jobs.summary import HOPELESS
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.moments import distance_ms, parse_moment
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.backfills import Backfill

Moment = str | date | datetime
"""A day, a point in time, or a distance from now such as `30d`. Without an offset, it is in the cron job's zone."""
POLL_INTERVAL_S = 1.0
"""The pause between two looks at a backfill that is awaited."""
MAX_REFUSED_LOOKS = 60
"""After so many looks in a row at a job whose run the cluster refuses, a wait ends."""
MAX_OVERTAKING_RUNS = 5
"""After so many scheduled runs in a row have gone before a backfill, a wait ends."""
LOOKS_A_STATUS = 30
"""After so many looks without progress, a wait asks for the cluster's problems."""
MAX_NAMED_TIMES = 5
"""The most times that a message names."""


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
    since_s, until_s = _read_period(cluster, cron_id, at, since, until)
    answer = jobs.instruct(cluster, cron_id, instructions.Backfill(since_s, until_s, max_running, again, dry_run))
    if "backfill" in answer:
        times = answer["backfill"]
    else:
        # The request was repeated after a change of leader, and the job has only shown its state.
        times = jobs.instruct(cluster, cron_id, instructions.Backfill(since_s, until_s, dry_run=True))["backfill"]
    return {"added": times["added"], "active": times["active"], "finished": times["finished"]}


def give_up(
    cluster: Connection,
    cron_id: str,
    *,
    at: Moment | None = None,
    since: Moment | None = None,
    until: Moment | None = None,
) -> list[str]:
    """Release a cron job from the queued, failed and missed times of one time or day, or of a period, and return them.
    Raises InvalidInput if there are none, and Unavailable."""
    since_s, until_s = _read_period(cluster, cron_id, at, since, until)
    before = jobs.instruct(cluster, cron_id, instructions.Show())
    answer = jobs.instruct(cluster, cron_id, instructions.GiveUp(since_s, until_s))
    if "given_up" not in answer:  # the request was repeated after a change of leader
        left = {owed["scheduled"] for owed in read_owed(answer)}
        return [owed["scheduled"] for owed in read_owed(before) if owed["scheduled"] not in left]

    if not answer["given_up"] and answer["owes_more"] == before["owes_more"]:
        history = command("cron", "history", id_number(cron_id))
        raise InvalidInput(
            f"{answer['name']} has no queued or failed time then, and no whole gap of missed ones; see: {history}"
        )
    return list(answer["given_up"])


def read_owed(job: Mapping[str, Any]) -> list[JsonObject]:
    """Return the times that a cron job owes, given its state. A scheduler of release 0.8 knows only those that wait."""
    if "owed" in job:
        return list(job["owed"])
    return [run | {"state": "queued"} for run in job["runs"] if run["queued"]]


def describe_times(times: Sequence[str], *, is_complete: bool = True) -> str:
    """Return `2 times: FIRST, SECOND`. Of many times, only the first and the last are named."""
    count = "1 time" if len(times) == 1 else f"{len(times):,} times"
    if not is_complete:
        count = f"at least {count}"

    named = times if len(times) <= MAX_NAMED_TIMES else [*times[: MAX_NAMED_TIMES - 1], "...", times[-1]]
    return f"{count}: {', '.join(named)}"


def _read_period(
    cluster: Connection, cron_id: str, at: Moment | None, since: Moment | None, until: Moment | None
) -> tuple[int, int]:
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
    return since_s, until_s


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
    """Return the backfill, with its `unfinished` times, once none of its runs is left. Raises MesosActorError if the
    rest cannot start without a person's help, and Unavailable."""
    times = {_time_s(text): text for text in (*backfill["added"], *backfill["active"])}
    if not times:
        return backfill | {"unfinished": []}

    cluster = cluster.patient()
    standstill = _Standstill()
    with activity("waiting for the backfill") as waiting:
        while True:
            job = jobs.instruct(cluster, cron_id, instructions.Show())
            open_runs = [run for run in job["runs"] if not run["outcome"] and _time_s(run["scheduled"]) in times]
            late_s = times.keys() & ({_time_s(job["next"])} if job["next"] else set())
            left = late_s | {_time_s(run["scheduled"]) for run in open_runs}
            if not left:
                break

            if cause := standstill.explain(job, open_runs) or standstill.ask_status(cluster, job, open_runs):
                waiting_times = describe_times([times[time_s] for time_s in sorted(left)])
                raise MesosActorError(f"{job['name']}: {cause}. Still to run are {waiting_times}")
            waiting.text = f"waiting for the backfill: {len(left):,} of {len(times):,} times are left"
            time.sleep(POLL_INTERVAL_S)

    finished_s = _ask_finished(cluster, job, sorted(times))
    return backfill | {"unfinished": [text for time_s, text in sorted(times.items()) if time_s not in finished_s]}


def _ask_finished(cluster: Connection, job: JsonObject, times_s: list[int]) -> set[int]:
    """The history may be shorter than a backfill, so the job is asked."""
    if "owed" in job:
        return set(jobs.instruct(cluster, job["framework_id"], instructions.Show(times_s=tuple(times_s)))["finished_s"])

    # A scheduler of release 0.8 tells that only in the plan of a backfill.
    answer = jobs.instruct(cluster, job["framework_id"], instructions.Backfill(times_s[0], times_s[-1], dry_run=True))
    return set(map(_time_s, answer["backfill"]["finished"]))


class _Standstill:
    """Notices when the runs that are waited for would never start."""

    def __init__(self) -> None:
        #: The awaited runs at the last look, and the job's newest run when they last changed.
        self._awaited: list[JsonObject] = []
        self._newest_run = 0
        self._refusals = 0
        self._overtaking: set[int] = set()
        self._looks = 0

    def explain(self, job: JsonObject, awaited: list[JsonObject]) -> str:
        """Take one more look at the job, and return why the wait is in vain; empty if it is not."""
        if awaited != self._awaited:
            self._awaited = awaited
            self._newest_run = max((run["run"] for run in job["runs"]), default=0)
            self._refusals = self._looks = 0
            self._overtaking = set()
        if any(run["framework_id"] for run in awaited):
            return ""

        number = id_number(job["framework_id"])
        if not job["next"] and awaited and all(run["queued"] and not run["backfill"] for run in awaited):
            return f"it is {job['state']}; see: {command('cron', 'resume', number)}"

        self._refusals = self._refusals + 1 if job["problem"] else 0
        if self._refusals > MAX_REFUSED_LOOKS:
            return str(job["problem"])

        newer = (run for run in job["runs"] if run["run"] > self._newest_run)
        self._overtaking.update(run["run"] for run in newer if run["framework_id"] and not run["manual"])
        if len(self._overtaking) >= MAX_OVERTAKING_RUNS:
            return "its scheduled runs leave no gap for a backfill; to run both at once, repeat it with --max-running 2"
        return ""

    def ask_status(self, cluster: Connection, job: JsonObject, awaited: list[JsonObject]) -> str:
        """Now and then, return the problem for which no awaited run can start; empty if there is none."""
        self._looks += 1
        if self._looks % LOOKS_A_STATUS:
            return ""

        started = {run["framework_id"] for run in awaited if run["framework_id"]}
        blocking = started or {run["framework_id"] for run in job["runs"] if not run["outcome"]}
        for problem in cluster.query("problems"):
            is_unfit = problem["kind"] in HOPELESS and problem["framework_id"] in blocking
            is_held = problem["kind"] == "cron-runs-skipped" and problem["framework_id"] == job["framework_id"]
            if is_unfit or (is_held and not started):
                return f"{problem['title']}; see: {command('status')}"
        return ""


def cancel_backfill(cluster: Connection, cron_id: str) -> int:
    """End the queued and the active runs of all backfills, and return their number. Raises InvalidInput,
    Unavailable."""
    runs = jobs.instruct(cluster, cron_id, instructions.Show())["runs"]
    jobs.instruct(cluster, cron_id, instructions.CancelBackfill())
    return sum(run["backfill"] and run["manual"] and not run["outcome"] for run in runs)


def _time_s(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())
