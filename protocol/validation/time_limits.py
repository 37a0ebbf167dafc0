"""Validation and comparison of the time limits that an operator sets for roles and partitions."""

import re
from collections.abc import Iterable, Sequence

from mesos_actor.protocol.durations import MAX_DURATION_MS, exact_text
from mesos_actor.protocol.ids import role_error
from mesos_actor.protocol.messages.quotas import TimeLimit
from mesos_actor.protocol.resources.bundle import Resources

MAX_TIME_LIMITS = 1_000
"""The most roles and partitions that may have time limits."""
type TaskSize = tuple[int, int, int]

FREE_GRACE_MS = 30_000
"""The part of a grace period that does not count as running time. (Slurm: KillWait)"""


def task_size(resources: Resources) -> TaskSize:
    """The short key that tells a framework's demands apart in `Offer.too_long_by_default`. A whole shape may
    be large.
    """
    amounts = resources.scalars()
    return amounts.get("cpus", 0), amounts.get("mem", 0), amounts.get("gpus", 0)


def time_limits_error(limits: Sequence[TimeLimit]) -> str | None:
    """Why a cluster cannot have these time limits, or None."""
    if len(limits) > MAX_TIME_LIMITS:
        return f"At most {MAX_TIME_LIMITS} roles and partitions may have time limits; remove some"
    return next(filter(None, map(_limit_error, limits)), None)


def _limit_error(limit: TimeLimit) -> str | None:
    for time_ms in (limit.default_ms, limit.max_ms, limit.idle_ms):
        if not 0 <= time_ms <= MAX_DURATION_MS or time_ms % 1_000:
            return f"{time_ms} ms is no time limit; give whole seconds, up to 100 years"
    if 0 < limit.max_ms < limit.default_ms:
        return (
            f"The default, {exact_text(limit.default_ms)}, is above the maximum, {exact_text(limit.max_ms)}; lower it"
        )

    if limit.scope == "role":
        return role_error(limit.name)
    if limit.idle_ms:
        return "Only a role has a default idle limit; name a role instead of a partition"
    if not re.fullmatch(r"[^\s,;]{1,100}", limit.name):
        return (
            f"{limit.name[:100]!r} is not the name of one partition; give a value of the hosts' attribute `partition`"
        )
    return None


def exceeds(limit_ms: int, max_ms: int) -> bool:
    """Whether a time limit is above a maximum. In both, 0 means for ever."""
    return max_ms > 0 and not 0 < limit_ms <= max_ms


def shortest(limits_ms: Iterable[int]) -> int:
    """The shortest of these time limits, where 0 means for ever."""
    return min(filter(None, limits_ms), default=0)


def excess_text(limit_ms: int, limit: TimeLimit) -> str:
    """Say that `limit_ms` is above the operator's maximum."""
    asked = f"a time limit of {exact_text(limit_ms)}" if limit_ms else "an unlimited time"
    return (
        f"{asked} is above the maximum of {exact_text(limit.max_ms)} for the {limit.scope} '{limit.name}'; "
        "ask for less, or see: mesos-actor time-limit list"
    )
