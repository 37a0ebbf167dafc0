"""Parses durations, wherever people write them: `90`, `500ms`, `1m30s`, `1:00:00`, and Slurm's `1-00:00:00`. Pure."""

import math
import re
from decimal import Decimal

from mesos_actor.protocol.resources.text import invalid

MAX_DURATION_MS = 100 * 365 * 24 * 3600 * 1000
"""The longest accepted duration. Longer durations are treated as mistakes: they could overflow a clock."""

FAILOVER_TIMEOUT_S = 660.0
"""The default for how long the work of a user's program outlives its contact with the cluster: ten minutes without
network, and one to connect again.
"""

_UNIT_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_UNIT_WORDS = {"sec": "s", "secs": "s", "min": "m", "mins": "m", "hrs": "h", "days": "d", "weeks": "w"}
"""Other spellings of the units of time, including Mesos' (3rdparty/stout/include/stout/duration.hpp)."""
_NUMBER = r"[0-9]{1,30}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}"
_PART = rf"({_NUMBER})\s*([A-Za-z]{{1,5}})\s*"
_CLOCK = r"(?:([0-9]{1,9})-)?([0-9]{1,9}):([0-5][0-9])(?::([0-5][0-9]))?"
_FIX = "write a duration like 500ms, 30s, 1m30s, 2d or 1:00:00"


def duration_ms(value: object, field: str, *, bare_ms: int | None = 1_000) -> int:
    """Parse a duration into whole milliseconds. Like `exact_ms`, but also refuses a fraction of a millisecond."""
    if type(value) is int and bare_ms and 0 <= value * bare_ms <= MAX_DURATION_MS:  # as most defaults in a large spec
        return value * bare_ms
    exact = exact_ms(value, field, bare_ms=bare_ms)
    if exact != int(exact):
        raise invalid(field, value, "is not a whole number of milliseconds", _FIX)
    return int(exact)


def exact_ms(value: object, field: str, *, bare_ms: int | None = 1_000) -> Decimal:
    """Return the milliseconds in `value`. A number without a unit counts `bare_ms` each, and is refused if that is
    None. Raises InvalidInput."""
    # Python refuses to print a very long integer.
    text = str(max(-1, min(value, MAX_DURATION_MS + 1)) if type(value) is int else value).strip()
    parts: list[tuple[str, int]] = []
    if bare_ms and re.fullmatch(_NUMBER, text):
        parts = [(text, bare_ms)]
    elif clock := re.fullmatch(_CLOCK, text):
        if not clock[1] and not clock[4]:  # minutes and seconds to Slurm, hours and minutes on a clock
            first = int(clock[2])
            second = int(clock[3])
            raise invalid(field, value, "is ambiguous", f"write {first}h{second}m or {first}m{second}s")
        parts = [(number, _UNIT_MS[unit]) for number, unit in zip(clock.groups("0"), "dhms", strict=True)]
    elif re.fullmatch(f"(?:{_PART}){{1,6}}", text):
        parts = [(number, _unit_ms(word)) for number, word in re.findall(_PART, text)]
    units = [unit for _, unit in parts]
    if not units or 0 in units or units != sorted(set(units), reverse=True):
        raise invalid(field, value, "is not a duration", _FIX)
    exact = sum((Decimal(number) * unit for number, unit in parts), Decimal())
    if exact > MAX_DURATION_MS:
        raise invalid(field, value, "is longer than 100 years", "write a shorter time")
    return exact


def exact_text(milliseconds: int) -> str:
    """Return a duration as `duration_ms` reads it, such as `2d` or `1h30m`."""
    text = ""
    for unit in ("d", "h", "m", "s", "ms"):
        count, milliseconds = divmod(milliseconds, _UNIT_MS[unit])
        if count:
            text += f"{count}{unit}"
    return text or "0s"


def brief_text(seconds: float, decimals: int = 0) -> str:
    """Return a duration in its two largest units: `3d4h`, `12s`. Below a minute it has `decimals`."""
    whole = max(0, int(seconds))
    for length, unit, smaller, smaller_unit in ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "m"), (60, "m", 1, "s")):
        if whole >= length:
            return f"{whole // length}{unit}{whole % length // smaller}{smaller_unit}"
    return f"{seconds:.{decimals}f}s" if decimals else f"{whole}s"


def rounded_up(seconds: float) -> str:
    """Return a duration for a sentence, such as `45 s` or `11 min`."""
    return f"{math.ceil(seconds)} s" if seconds < 120 else f"{math.ceil(seconds / 60)} min"


def _unit_ms(word: str) -> int:
    """Return the milliseconds in a unit; 0 for an unknown unit, and for `M`, which some read as months."""
    return 0 if word == "M" else _UNIT_MS.get(_UNIT_WORDS.get(word.lower(), word.lower()), 0)
