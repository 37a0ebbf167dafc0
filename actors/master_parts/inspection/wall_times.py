"""Converts the times in a query's row, after the leader's wall clock has jumped (actors/wall_clock.py)."""

from collections.abc import Mapping
from typing import Any

from mesos_actor.actors.wall_clock import WallClock

UNCONVERTED = frozenset({"elapsed_us", "maintenance_start_us", "maintenance_end_us", "next_run_us"})
"""The fields that are not converted after a clock jump: a duration, and the times that people or schedules have named
by the wall clock.
"""


def row_by_wall_clock(row: Mapping[str, Any], what: str, clock: WallClock) -> Mapping[str, Any]:
    """Return a row of the query `what` with each time, at any depth, as the wall clock has it now."""
    converted: dict[str, Any] = _convert("", row, clock)
    if what == "frameworks" and "start_us" in row:  # its user has named that time
        converted["start_us"] = row["start_us"]
    return converted


def _convert(key: object, value: Any, clock: WallClock) -> Any:
    if isinstance(value, Mapping):
        return {name: _convert(name, item, clock) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_convert(key, item, clock) for item in value]
    if isinstance(value, int) and str(key).endswith("_us") and key not in UNCONVERTED:
        return clock.to_wall_us(value)
    return value
