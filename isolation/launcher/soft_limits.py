"""Raises this process's soft resource limits (`ulimit`). Standard library only."""

import resource
from collections.abc import Mapping

from mesos_actor.isolation.launcher.limits import amount, get_limit, set_limit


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
