"""Reads and sets this process's resource limits (`ulimit`). Standard library only.

Between our processes, -1 means no limit. Python's own number for that depends on its version.
"""

from __future__ import annotations

import math
import resource
from collections.abc import Iterable, Mapping


def get_limit(kind: int) -> tuple[int, int]:
    """Return the soft and the hard limit."""
    soft, hard = (-1 if limit == resource.RLIM_INFINITY else limit for limit in resource.getrlimit(kind))
    return soft, hard


def set_limit(kind: int, limits: Iterable[int]) -> None:
    """Set the soft and the hard limit. Raises OSError, ValueError."""
    soft, hard = (resource.RLIM_INFINITY if limit < 0 else limit for limit in limits)
    resource.setrlimit(kind, (soft, hard))


def raise_soft_limits(limits: Mapping[str, int]) -> dict[int, tuple[int, int]]:
    """Raise those of our soft limits that are lower, as far as the hard ones allow. `limits` has names such as `STACK`.
    Returns the arguments of the calls to `set_limit` that undo this."""
    previous = {}
    for name, wanted in limits.items():
        kind = getattr(resource, f"RLIMIT_{name}")
        soft, hard = get_limit(kind)
        allowed = min(wanted, hard, key=amount)
        if amount(allowed) > amount(soft):
            set_limit(kind, (allowed, hard))
            previous[kind] = (soft, hard)
    return previous


def amount(limit: int) -> float:
    """Return a number by which limits can be compared."""
    return math.inf if limit < 0 else limit
