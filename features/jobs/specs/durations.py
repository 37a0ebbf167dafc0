"""Amounts and durations as users write them in specs."""

from __future__ import annotations

import re

from ....protocol.errors import InvalidInput
from ....protocol.resources.text import shown
from ....protocol.validation.rules import MAX_DURATION_MS

_MAX_YEARS = MAX_DURATION_MS // (365 * 24 * 3_600 * 1_000)
_UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}

Amount = int | float | str
"""An amount in user syntax: `2`, `0.5`, `"512MiB"`. Floats are parsed from their shortest representation."""


def duration_ms(value: Amount, field: str) -> int:
    """Milliseconds in `value`: a number of seconds, or a text with a unit such as `10m` or `500ms`."""
    match = re.fullmatch(r"(\d+(?:\.\d{1,3})?)\s*([a-z]*)", str(value).strip())
    unit = _UNITS_MS.get(match[2] or "s") if match else None
    if match is None or unit is None:
        raise InvalidInput(
            f"{field}: cannot read {shown(value)} as a duration; write a number and one of ms, s, m, h, d"
        )
    whole, _, fraction = match[1].partition(".")
    # Check the length first: Python refuses to convert very long digit strings.
    if len(whole) > len(str(MAX_DURATION_MS)):
        milliseconds = MAX_DURATION_MS + 1
    else:
        milliseconds = int(whole) * unit + int(fraction.ljust(3, "0") or 0) * unit // 1_000
    if milliseconds > MAX_DURATION_MS:
        raise InvalidInput(f"{field}: {shown(value)} is longer than {_MAX_YEARS} years; write a shorter time")
    return milliseconds
