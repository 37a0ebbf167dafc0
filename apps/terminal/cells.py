"""Table cells: numbers with units, and text that is safe to print."""

import time
from typing import Any

from mesos_actor.protocol.durations import brief_text
from mesos_actor.protocol.resources.text import byte_unit, printable_text, size_text

MEBIBYTE_RESOURCES = ("mem", "disk")
"""The resources whose amounts are MiB."""


class Quantity(str):
    """A table cell with the text of a number. A table sorts it by `value`, and draws a bar for `fraction` (0 to 1) if
    there is space.
    """

    value: float
    fraction: float | None

    def __new__(cls, text: str, value: float, fraction: float | None = None) -> Quantity:
        self = super().__new__(cls, text)
        self.value = value
        self.fraction = fraction
        return self


def printable(value: Any) -> str:
    """Return the value as text without control characters; `-` if it is empty."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list | tuple):
        value = ",".join(str(item) for item in value)
    text = "" if value is None else str(value)
    return printable_text(text) or "-"


def duration(seconds: float) -> str:
    """Return a duration in its two largest units: `3d4h`, `12s`."""
    return Quantity(brief_text(seconds), seconds)


def cpu_time(ms: int | None) -> str:
    """Return a CPU time: `0.4s`, `3m20s`. None is empty."""
    if ms is None:
        return ""
    return Quantity(brief_text(ms / 1_000, decimals=1), ms / 1_000)


def age(us: int) -> str:
    """Return how long ago a time (microseconds since 1970) was, as `duration` does; `-` for 0."""
    return duration(time.time() - us / 1_000_000) if us else "-"


def size(count: float | None) -> str:
    """Return bytes with a unit: `3.1 MiB`. None is empty."""
    return "" if count is None else Quantity(size_text(count), count)


def number(value: float) -> str:
    """Return about three significant digits without an exponent: `2.25`, `13.4`, `1500`. Only zero becomes `0`."""
    if value >= 100:
        digits = 0
    elif value >= 10:
        digits = 1
    elif value >= 0.01:
        digits = 2
    else:
        digits = 3
    text = f"{max(value, 0.001) if value else 0:.{digits}f}"
    return text.rstrip("0").rstrip(".") if digits else text


def amount(resource: str, value: float) -> str:
    """Return an amount of a scalar resource: `0.5`, or `512 MiB` for mem and disk. Zero is empty."""
    if not value:
        return ""
    if resource not in MEBIBYTE_RESOURCES:
        return Quantity(number(value), value)
    divisor, unit = byte_unit(value * 2**20)
    return Quantity(f"{number(value * 2**20 / divisor)} {unit}", value)


def usage(resource: str, used: float, total: float) -> str:
    """Return a part of a scalar resource: `3.4/4`, or `1.5/8 GiB` for mem and disk. It sorts by the fraction."""
    if not total:
        return amount(resource, used)
    text = f"{number(used)}/{number(total)}"
    if resource in MEBIBYTE_RESOURCES:
        divisor, unit = byte_unit(total * 2**20)
        text = f"{number(used * 2**20 / divisor)}/{number(total * 2**20 / divisor)} {unit}"
    return Quantity(text, used / total, used / total)


def percent(fraction: float) -> str:
    """Return a fraction as `7.5 %`, with a bar."""
    return Quantity(f"{fraction * 100:.1f} %", fraction, fraction)
