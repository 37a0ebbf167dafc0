"""Converts Slurm's own notations for dates and times of day to ISO 8601."""

import re
from datetime import date, timedelta

_NAMED_TIMES = {"MIDNIGHT": "00:00", "NOON": "12:00", "FIKA": "15:00", "TEATIME": "16:00"}
_NAMED_DAYS = {"TODAY": 0, "TOMORROW": 1}
_DAY = r"TODAY|TOMORROW|\d{4}-\d\d-\d\d|\d{4}(?:\d\d)?|\d\d?[/.]\d\d?(?:[/.]\d\d)?"


def to_iso(text: str, today: date, *, is_future: bool) -> str:
    """Rewrite a text such as `0131`, `01/31/30-4:00pm` or `noon` in ISO 8601. It checks nothing."""
    text = text.upper()
    match = re.fullmatch(rf"({_DAY})(?:[-T ](.+))?", text)
    if match is None:
        return _iso_time(text)

    day, clock = match.groups(default="00:00")
    return f"{_iso_day(day, today, is_future=is_future)}T{_iso_time(clock)}"


def _iso_day(text: str, today: date, *, is_future: bool) -> str:
    if text in _NAMED_DAYS:
        return str(today + timedelta(days=_NAMED_DAYS[text]))
    if "-" in text:
        return text

    month, day, *short_year = map(int, re.findall(r"\d\d?", text))
    year = today.year
    if short_year:
        year = 2000 + short_year[0]
    elif is_future and (month, day) < (today.month, today.day):
        year += 1
    elif not is_future and month > today.month:
        year -= 1
    return f"{year}-{month:02}-{day:02}"


def _iso_time(text: str) -> str:
    match = re.fullmatch(r"(0?\d|1[0-2])(:[\d:]+) ?(AM|PM)?", text)
    if match is None:
        return _NAMED_TIMES.get(text, text)

    digits, rest, half = match.groups()
    hour = int(digits)
    if half:
        hour %= 12
    if half == "PM":
        hour += 12
    return f"{hour:02}{rest}"
