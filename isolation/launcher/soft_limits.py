"""Raises this process's soft resource limits (`ulimit`). Standard library only."""

from __future__ import annotations

import math
import resource
from collections.abc import Mapping


def raise_soft_limits(limits: Mapping[str, int]) -> dict[int, tuple[int, int]]:
    """Raise those of our soft limits that are lower, as far as the hard ones allow. `limits` has names such as `STACK`.
    Returns the arguments of the calls to `setrlimit` that undo this."""
    previous = {}
    for name, wanted in limits.items():
        kind = getattr(resource, f"RLIMIT_{name}")
        soft, hard = resource.getrlimit(kind)
        allowed = min(wanted, hard, key=_amount)
        if _amount(allowed) > _amount(soft):
            resource.setrlimit(kind, (allowed, hard))
            previous[kind] = (soft, hard)
    return previous


def _amount(limit: int) -> float:
    if limit == resource.RLIM_INFINITY:
        return math.inf
    return limit
