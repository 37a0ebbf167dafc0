"""What this process has inherited besides its variables, and passes on to the work that it submits."""

import os
import resource
from collections.abc import Iterable

from mesos_actor.transport.descriptors import inherited

LIMITS = ("AS", "CORE", "CPU", "DATA", "FSIZE", "MEMLOCK", "NOFILE", "NPROC", "RSS", "STACK")
"""The resource limits that are passed on, as in Slurm."""
_LOCAL_ZONE = "/etc/localtime"


def umask() -> int:
    """Return the file mode creation mask."""
    mask = os.umask(0o077)  # no call only reads it
    os.umask(mask)
    return mask


def limit(name: str) -> tuple[int, int]:
    """Return the soft and the hard limit of this name, as they were at the start. -1 means none."""
    found = inherited() if name == "NOFILE" else resource.getrlimit(getattr(resource, f"RLIMIT_{name}"))
    soft, hard = (-1 if value == resource.RLIM_INFINITY else value for value in found)
    return soft, hard


def soft_limits(names: Iterable[str] = LIMITS) -> dict[str, int]:
    """Return these soft limits."""
    return {name: limit(name)[0] for name in names}


def time_zone() -> str:
    """Return a value of TZ that means this process's zone on another host too."""
    chosen = os.environ.get("TZ", _LOCAL_ZONE)
    path = chosen.removeprefix(":")
    if not path.startswith("/"):
        return chosen
    if name := os.path.realpath(path).partition("zoneinfo/")[2]:
        return name

    try:
        with open(path, "rb") as file:  # its last line is the present rule (RFC 8536)
            return file.read().rstrip(b"\n").rpartition(b"\n")[2].decode("ascii")
    except OSError, UnicodeDecodeError:
        return "UTC"  # as the C library does
