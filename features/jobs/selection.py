"""Decides which jobs a list has, and finds their reruns, for the command `jobs` and the web page."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import NamedTuple

from mesos_actor.features.jobs.summary import (
    AGAIN_LABEL,
    CRON_LABEL,
    SCHEDULED_LABEL,
    has_ended,
    is_rerun,
    kind_of,
    may_follow,
    state_of,
)
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.history import MAX_IDS
from mesos_actor.protocol.task_state import ENDED_JOB_STATES
lazy from mesos_actor.protocol.rows.jobs import JobStanding

MAX_LATER_JOBS = 200
"""The most jobs that are read with one of the `rerun_filters`. A cron job may have finished any number of runs."""


class JobSelection(NamedTuple):
    """A filter that selects the jobs to list. An empty field selects all."""

    owner: str = ""
    state: str = ""
    since_us: int = 0
    until_us: int = 0
    """The period in which they ended. A period without an end includes the live jobs."""

    def has_live(self, job: JobStanding) -> bool:
        """Whether this live job is selected."""
        return self.owner in ("", job["principal"]) and self.state in ("", state_of(job)) and not self.until_us

    def has_ended_jobs(self) -> bool:
        """Whether any ended job can be selected."""
        return self.state in ("", *ENDED_JOB_STATES)

    def match(self) -> dict[str, str]:
        """Return the filter for the query of ended jobs."""
        return {name: str(value) for name, value in self._asdict().items() if value}

    def cron_ids(self, all_live: Sequence[JobStanding]) -> list[str]:
        """Return the cron jobs whose last selected run is listed. The other ended runs would fill the list."""
        with_live_run = {job["labels"].get(CRON_LABEL) for job in all_live if self.has_live(job)}
        cron_jobs = (job for job in all_live if kind_of(job) == "cron" and self.owner in ("", job["principal"]))
        return [job["framework_id"] for job in cron_jobs if job["framework_id"] not in with_live_run]


def rerun_filters(unfinished: Sequence[JobStanding]) -> Iterator[dict[str, str]]:
    """Yield the filters that find the ended ones among the later jobs."""
    for ids in batched(sorted(job["framework_id"] for job in unfinished), MAX_IDS, strict=False):
        yield {"reruns_of": ",".join(ids)}

    cron_ids = {time[0] for time in map(_time_of, unfinished) if time}
    for chunk in batched(sorted(cron_ids), MAX_IDS, strict=False):
        yield {"cron_ids": ",".join(chunk), "state": "finished"}


def find_reruns(unfinished: Sequence[JobStanding], others: Iterable[JobStanding]) -> dict[str, int]:
    """Return the id of an unfinished batch -> the number of the job among `others` that has run it again: its rerun,
    or a run of its cron job for the same time that has finished or is under way."""
    by_id: dict[str, JobStanding] = {job["framework_id"]: job for job in unfinished}
    by_time: dict[tuple[str, str], list[JobStanding]] = defaultdict(list)
    for job in unfinished:
        if time := _time_of(job):
            by_time[time].append(job)

    reruns: dict[str, int] = {}
    repeats: dict[str, int] = {}
    for later in others:
        number = id_number(later["framework_id"])
        earlier = by_id.get(later["labels"].get(AGAIN_LABEL, ""))
        if earlier is not None and is_rerun(later, earlier):
            reruns[earlier["framework_id"]] = number
        if (time := _time_of(later)) and (not has_ended(later) or state_of(later) == "finished"):
            repeats |= {job["framework_id"]: number for job in by_time[time] if may_follow(later, job)}
    return repeats | reruns


def _time_of(job: JobStanding) -> tuple[str, str] | None:
    """Return the cron job and the scheduled time of a run."""
    labels = job["labels"]
    return (labels[CRON_LABEL], labels[SCHEDULED_LABEL]) if labels.keys() >= {CRON_LABEL, SCHEDULED_LABEL} else None
