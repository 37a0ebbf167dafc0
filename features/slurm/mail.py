"""Slurm's `--mail-type` and `--mail-user`: works out which mails are due between two listings of a job."""

from collections.abc import Iterator
from typing import NamedTuple

from mesos_actor.features.slurm.listing import (
    CANCELLED,
    COMPLETED,
    COMPLETING,
    PENDING,
    RUNNING,
    ListingEntry,
    SlurmJobRow,
)
from mesos_actor.features.slurm.options import BadOption
from mesos_actor.features.slurm.request import NEVER

LABEL = "slurm/mail"
"""The label that marks the framework of a job that wants mail, so that the leader need not read the jobs' requests."""
QUERY = "slurm/mail"
"""The name of a query that only a leader with a mail program has."""
_ALL = ("BEGIN", "END", "FAIL", "INVALID_DEPEND", "REQUEUE", "STAGE_OUT")
_PERCENTS = {"TIME_LIMIT_50": 50, "TIME_LIMIT_80": 80, "TIME_LIMIT_90": 90}
_TYPES = (*_ALL, "TIME_LIMIT", *_PERCENTS, "ARRAY_TASKS")
JOB_TIMEOUT_S = 300
"""The time limit for writing the mails of one change of one job. Then the next job has its turn."""


class Mail(NamedTuple):
    """One notification mail about a Slurm job. `event` is Slurm's word, such as `Began`. A summary is about a whole
    array, of which `entry` is one task.
    """

    entry: ListingEntry
    event: str
    is_summary: bool = False

    @property
    def key(self) -> tuple[str, int | None]:
        """Equal for the same mail in two listings."""
        return self.event, None if self.is_summary else self.entry.indexes[0]


def unknown_mail_types(text: str) -> list[str]:
    """Return the words in a value of `--mail-type` that mean nothing."""
    return sorted(set(text.upper().split(",")) - {*_TYPES, "ALL", "NONE", ""})


def parse_mail_types(text: str) -> list[str]:
    """Read a value of `--mail-type`. As in Slurm, one known word is enough. Raises BadOption."""
    _, _, after_none = text.upper().rpartition("NONE")
    words = set(filter(None, after_none.split(",")))
    if words and words.issubset(unknown_mail_types(text)):
        raise BadOption(f"Invalid --mail-type specification {text}; give NONE, ALL or some of {','.join(_TYPES)}")

    if "ALL" in words:
        words.update(_ALL)
    return [name for name in _TYPES if name in words]


def mails_due(before: SlurmJobRow, after: SlurmJobRow) -> Iterator[Mail]:
    """Yield the mails for what has happened in between."""
    # An event recurs only after a restart. A job that has finished has no log, and so seems to have had none.
    restarts_when_sent = {mail.key: mail.entry.restarts for mail in _mails_so_far(before)}
    for mail in _mails_so_far(after):
        restarts = restarts_when_sent.get(mail.key)
        if restarts is None or (mail.entry.restarts > restarts and not mail.is_summary):
            yield mail


def _mails_so_far(job: SlurmJobRow) -> Iterator[Mail]:
    """Yield the mails that the job's present state implies."""
    if job.request.array and "ARRAY_TASKS" not in job.request.mail_types:
        return _summaries(job)

    tasks = (task for entry in job.entries for task in entry.one_by_one())
    if job.request.earlier_ids:  # an earlier job has told of the tasks that have not run again
        tasks = (task for task in tasks if task.runs or task.state == PENDING)
    return (Mail(task, event) for task in tasks for event in _events(task))


def _summaries(job: SlurmJobRow) -> Iterator[Mail]:
    """An array has each event once, with its first task that has it. It ends with its last task."""
    firsts: dict[str, ListingEntry] = {}
    for entry in job.entries:
        for event in _events(entry):
            firsts.setdefault(event, entry)
        if entry.restarts and "BEGIN" in job.request.mail_types:
            firsts.setdefault("Began", entry)

    firsts.pop("Ended", None)
    firsts.pop("Failed", None)
    if all(entry.state not in (PENDING, RUNNING) for entry in job.entries):
        worst = max(job.entries, key=lambda entry: (_has_failed(entry), entry.state != COMPLETED))
        firsts |= dict.fromkeys(_end_events(worst), worst)
    return (Mail(entry, event, is_summary=True) for event, entry in firsts.items())


def _events(entry: ListingEntry) -> Iterator[str]:
    job = entry.job
    types = job.request.mail_types
    if entry.reason == NEVER and "INVALID_DEPEND" in types:
        yield "Invalid dependency"
    if entry.restarts and "REQUEUE" in types:
        yield "Requeued"
    if entry.has_started and "BEGIN" in types:
        yield "Began"

    if entry.state == RUNNING and entry.runs and job.limit_s:
        elapsed_s = job.now_s - entry.runs[0].started_us // 1_000_000
        for name, percent in _PERCENTS.items():
            if name in types and elapsed_s * 100 >= job.limit_s * percent:
                yield f"Reached {percent}% of time limit"
    if entry.state == "TIMEOUT" and "TIME_LIMIT" in types:
        yield "Reached time limit"

    if entry.state not in (PENDING, RUNNING):
        yield from _end_events(entry)


def _has_failed(entry: ListingEntry) -> bool:
    return entry.state not in (COMPLETED, CANCELLED, COMPLETING)


def _end_events(entry: ListingEntry) -> list[str]:
    types = entry.job.request.mail_types
    if _has_failed(entry) and "FAIL" in types:
        return ["Failed"]
    if "END" in types:
        return ["Ended"]
    return []
