"""Limits and formats the conditions that agents report to the master."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from ....protocol.messages.values import MAX_CONDITION_TEXT, MAX_CONDITIONS, Condition

_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def bounded(conditions: tuple[Condition, ...]) -> tuple[Condition, ...]:
    """Apply size limits to an agent's conditions. They are informational, so they are truncated instead of refused."""
    kept = conditions[:MAX_CONDITIONS]
    if all(len(one.kind) + len(one.text) <= MAX_CONDITION_TEXT for one in kept):
        return kept
    half = MAX_CONDITION_TEXT // 2
    return tuple(replace(one, kind=one.kind[:half], text=one.text[:half]) for one in kept)


def lasting(since_us: int, now_us: int) -> str:
    """`for 12 s`, in the largest unit."""
    seconds = max(0, now_us - since_us) // 1_000_000
    size, unit = next((pair for pair in _UNITS if seconds >= pair[0]), _UNITS[-1])
    return f"for {seconds // size} {unit}"


def obstacles(conditions: Iterable[Condition], now_us: int) -> str:
    """Explain why an agent with these conditions launches no tasks."""
    return "; ".join(f"{one.text} ({lasting(one.since_us, now_us)})" for one in conditions if one.blocks_launches)
