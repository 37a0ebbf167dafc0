"""Finds the later jobs that have run an unfinished batch again, for the lists of `jobs` and of the web page."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched

from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL, SCHEDULED_LABEL, has_ended, state_of
from mesos_actor.protocol.ids import Principal, id_number
from mesos_actor.protocol.messages.history import MAX_IDS
from mesos_actor.protocol.ownership import may_act_for
lazy from mesos_actor.protocol.rows.jobs import JobStanding

MAX_LATER_JOBS = 200
"""The most jobs that are read with one of the `rerun_filters`. A cron job may have finished any number of runs."""


def is_rerun(later: JobStanding, earlier: JobStanding, owner: Principal | None = None) -> bool:
    """Whether `later` runs `earlier` again. Any job can have the label, so its number and its owner count too.

    `owner` is that of the first attempt, in case an operator has submitted `earlier`.
    """
    return later["labels"].get(AGAIN_LABEL) == earlier["framework_id"] and _may_follow(later, earlier, owner)


def _may_follow(later: JobStanding, earlier: JobStanding, owner: Principal | None = None) -> bool:
    is_entitled = may_act_for(owner or earlier["principal"], later["principal"])
    return is_entitled and id_number(later["framework_id"]) > id_number(earlier["framework_id"])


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
            repeats |= {job["framework_id"]: number for job in by_time[time] if _may_follow(later, job)}
    return repeats | reruns


def _time_of(job: JobStanding) -> tuple[str, str] | None:
    """Return the cron job and the scheduled time of a run."""
    labels = job["labels"]
    return (labels[CRON_LABEL], labels[SCHEDULED_LABEL]) if labels.keys() >= {CRON_LABEL, SCHEDULED_LABEL} else None
