"""Reads and sets this process's resource limits (`ulimit`). Standard library only.

Between our processes, -1 means no limit. Python's own number for that depends on its version.
"""

import math
import resource
from collections.abc import Iterable


def get_limit(kind: int) -> tuple[int, int]:
    """Return the soft and the hard limit."""
    soft, hard = (-1 if limit == resource.RLIM_INFINITY else limit for limit in resource.getrlimit(kind))
    return soft, hard


def set_limit(kind: int, limits: Iterable[int]) -> None:
    """Set the soft and the hard limit. Raises OSError, ValueError."""
    soft, hard = (resource.RLIM_INFINITY if limit < 0 else limit for limit in limits)
    resource.setrlimit(kind, (soft, hard))


def amount(limit: int) -> float:
    """Return a number by which limits can be compared."""
    return math.inf if limit < 0 else limit
