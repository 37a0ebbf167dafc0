"""Reads a JobFilter from a query, applies it to records in memory, and cuts pages. `shell/ended_jobs` has the SQL."""

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.ended_jobs import JobFilter
from mesos_actor.protocol.messages.questions import MAX_PAGE, Query
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.task_state import ENDED_JOB_STATES, state_of_outcome

MAX_VALUES = 100
"""The most values in one list of a job filter."""
MAX_PAGE_BYTES = 1 << 20
"""The size limit of a page of ended jobs. A page ends with the job that takes it beyond this size."""


class Page(NamedTuple):
    """One page of ended jobs, the last to end first."""

    records: tuple[FrameworkRecord, ...]
    has_more: bool


def read_filter(query: Query) -> JobFilter:
    """Return the filter whose fields the query's `match` has as texts; lists have commas. Raises InvalidInput."""
    match = query.match
    state = match.get("state", "")
    if state not in ("", *ENDED_JOB_STATES):
        raise InvalidInput(f"state must be one of {', '.join(ENDED_JOB_STATES)}")

    before = None
    if query.after:
        ended_us, _, framework_id = query.after.partition(" ")
        before = (read_number(ended_us), framework_id)

    return JobFilter(
        numbers=tuple(map(read_number, _read_list(match.get("numbers", "")))),
        or_lower="or_lower" in match,
        name=match.get("name", ""),
        owner=match.get("owner", ""),
        state=state,
        since_us=read_number(match.get("since_us", "0")),
        until_us=read_number(match.get("until_us", "0")),
        cron_ids=_read_list(match.get("cron_ids", "")),
        latest_runs="latest_runs" in match,
        reruns_of=_read_list(match.get("reruns_of", "")),
        before=before,
        limit=max(1, min(query.limit, MAX_PAGE)),
    )


def is_number(text: str) -> bool:
    """Whether the text is a whole number that SQLite can hold."""
    return text.isascii() and text.isdecimal() and len(text) <= 18


def read_number(text: str) -> int:
    """Return the whole number in a text, which SQLite must be able to hold. Raises InvalidInput."""
    if not is_number(text):
        raise InvalidInput(f"{text[:100]!r} is not a whole number of at most 18 digits")
    return int(text)


def _read_list(text: str) -> tuple[str, ...]:
    values = tuple(filter(None, text.split(",")))
    if len(values) > MAX_VALUES:
        raise InvalidInput(f"{len(values)} values are too many; ask for at most {MAX_VALUES} at once")
    return values


def position_of(record: FrameworkRecord) -> tuple[int, str]:
    """Return the sort key of an ended job."""
    return record.since_us, record.framework_id


def cursor_after(record: FrameworkRecord) -> str:
    """Return the `next` of a page that ends with this job."""
    return f"{record.since_us} {record.framework_id}"


def is_wanted(wanted: JobFilter, record: FrameworkRecord) -> bool:
    """Whether the filter selects this ended job. One record cannot tell `or_lower`, so its number must be given."""
    info = record.info
    cron_id = info.labels.get(CRON_LABEL, "")
    return (
        wanted.framework_id in ("", record.framework_id)
        and (not wanted.numbers or id_number(record.framework_id) in wanted.numbers)
        and wanted.name in ("", info.name)
        and wanted.owner in ("", info.principal)
        and wanted.state in ("", state_of_outcome(record.outcome))
        and wanted.since_us <= record.since_us <= (wanted.until_us or record.since_us)
        and (wanted.lists_runs or not cron_id)
        and (not wanted.cron_ids or cron_id in wanted.cron_ids)
        and (not wanted.reruns_of or info.labels.get(AGAIN_LABEL) in wanted.reruns_of)
        and (wanted.before is None or position_of(record) < wanted.before)
    )


def cut_page(wanted: JobFilter, records: Iterable[FrameworkRecord], *, with_logs: bool) -> Page:
    """Return the first page of records that are in order. A record that is given twice counts once."""
    page: dict[str, FrameworkRecord] = {}
    size_bytes = 0
    for record in records:
        key: str = record.framework_id
        if wanted.latest_runs:
            key = record.info.labels.get(CRON_LABEL, key)
        if key in page:
            continue
        if len(page) == wanted.limit or size_bytes > MAX_PAGE_BYTES:
            return Page(tuple(page.values()), has_more=True)

        page[key] = record
        size_bytes += len(msgspec.msgpack.encode(record.info))
        if with_logs:
            size_bytes += log_bytes(record)
    return Page(tuple(page.values()), has_more=False)


def log_bytes(record: FrameworkRecord) -> int:
    """Return the size of a job's log; 0 for another framework."""
    return sum(map(len, record.job.chunks)) if record.job else 0
