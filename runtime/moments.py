"""Parses the points in time that people type: a date, a time of day, or a delay. Durations are
protocol/durations.py.
"""

import re
from datetime import datetime, time, timedelta
from typing import Literal, NamedTuple

from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput


def parse_moment(text: str, now: datetime, day: Literal["next", "last", "today"]) -> datetime | None:
    """Return the moment of an ISO 8601 date from 1970 to 2999, or of a time of day. None for any other text.

    `day` chooses among the days that have such a time, seen from `now`. A text without a zone is in that of `now`.
    """
    try:
        if re.match(r"(19[7-9]|2\d\d)\d-", text):
            moment = datetime.fromisoformat(text)
            return moment.replace(tzinfo=moment.tzinfo or now.tzinfo)
        if not re.match(r"\d\d?:", text):
            return None
        hour, _, rest = text.partition(":")
        clock = time.fromisoformat(f"{hour.zfill(2)}:{rest}")
    except ValueError:
        return None

    moment = datetime.combine(now.date(), clock, clock.tzinfo or now.tzinfo)
    ahead_s = moment.timestamp() - int(now.timestamp())
    if day == "next" and ahead_s < 0:
        return moment + timedelta(days=1)
    if day == "last" and ahead_s > 0:
        return moment - timedelta(days=1)
    return moment


def distance_ms(text: str, option: str) -> int:
    """Return a duration that stands for a moment, by its distance from now. Raises InvalidInput.

    It needs a unit, since 22.00, 2200 and 22 are also ways to write ten in the evening, and 2030 is a year.
    """
    if text.strip() == "0":
        return 0
    if re.fullmatch(r"[\d.,\s]+", text):
        raise InvalidInput(f"{option}: {text!r} is ambiguous; write a time of day like 22:00, or add a unit, as in 30m")
    return duration_ms(text, option)


class Period(NamedTuple):
    """A span of time, in microseconds since 1970. Without an end, `until_us` is infinite."""

    since_us: int
    until_us: float


def period_us(since: str, until: str, now: datetime) -> Period:
    """Parse `--since` and `--until` into microseconds since 1970. A time of day is its latest past occurrence; for
    `until`, the first one after `since`. Times are in the zone of `now`. Raises InvalidInput."""
    start = _moment("--since", since, now) if since else None
    end = _moment("--until", until, now, after=start) if until else None
    if start and end and end.timestamp() < start.timestamp():
        raise InvalidInput(f"--until: {until!r} is before --since {since!r}; exchange them")
    return Period(round(start.timestamp() * 1e6) if start else 0, end.timestamp() * 1e6 if end else float("inf"))


def _moment(option: str, text: str, now: datetime, after: datetime | None = None) -> datetime:
    moment = parse_moment(text, after or now, "next" if after else "last")
    if moment is not None:
        return moment

    try:
        return datetime.fromtimestamp(now.timestamp() - distance_ms(text, option) / 1_000, now.tzinfo)
    except ValueError, OverflowError, InvalidInput:
        raise InvalidInput(f"{option}: {text!r} is not a time; write 10m, 03:05 or 2026-12-24T03:05") from None


def unix_time_s(text: str, option: str) -> int:
    """Return the time that a date, the next such time of day, or a delay names. Raises InvalidInput."""
    now = datetime.now()
    if "-" not in text and ":" not in text:
        return int(now.timestamp()) + distance_ms(text.removeprefix("in "), option) // 1_000

    moment = parse_moment(text, now, "next")
    if moment is None:
        raise InvalidInput(f"{option}: cannot read {text!r}; write 2030-01-31T22:00, 22:00, or a delay such as 2h")
    return int(moment.timestamp())
