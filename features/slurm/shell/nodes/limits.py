"""Soft limits (`ulimit`), which jobs and steps inherit."""

import resource
import sys
from collections.abc import Mapping

from mesos_actor.isolation.launcher.limits import get_limit, set_limit
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.own_process import LIMITS, soft_limits


def read_limits(choice: str) -> dict[str, int]:
    """Return those of our soft limits that a value of `--propagate` names. Raises InvalidInput."""
    names = choice.upper().replace("RLIMIT_", "").split(",")
    if names == ["NONE"]:
        return {}
    if names in ([""], ["ALL"]):
        names = list(LIMITS)
    if not set(names) <= set(LIMITS):
        raise InvalidInput(f"--propagate={choice} is not valid; give ALL, NONE, or some of {','.join(LIMITS)}")

    return soft_limits(names)


def set_limits(limits: Mapping[str, int]) -> None:
    """Set our soft limits. Say so if a hard limit is in the way, and go on."""
    for name, wanted in limits.items():
        kind = getattr(resource, f"RLIMIT_{name}")
        _, hard = get_limit(kind)
        try:
            set_limit(kind, (wanted, hard))
        except ValueError:
            set_limit(kind, (hard, hard))
            if name not in ("NPROC", "MEMLOCK"):  # these follow a host's memory, so they differ unasked
                print(f"slurmstepd: Can't propagate RLIMIT_{name}: this node's hard limit is {hard}", file=sys.stderr)
