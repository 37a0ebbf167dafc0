"""Raises the process's file descriptor limit and reserves some descriptors for its own files.

Every inbound connection takes a descriptor, even an unauthenticated one, because ZeroMQ's thread accepts all of them up
to the soft limit. The soft limit is therefore raised only to `RESERVED` below the hard limit, and `reserved` opens our
own files above it.
"""

import contextlib
import errno
import os
import resource
from collections.abc import Callable

from mesos_actor.protocol.errors import MesosActorError

RESERVED = 64
"""The number of file descriptors that are reserved for the process's own files. A registry opens a few files at once.
While one is opened above the soft limit, connections may take a few more.
"""
LOW = 4_096
"""The descriptor limit below which a process warns at its start: each agent, client and executor takes one
descriptor.
"""
MOST = 1 << 20
"""The highest value to which the descriptor limit is raised."""
PER_LINK = 12
"""The descriptors that are budgeted for each link of a client. A link takes four, and seven through a relay. The rest
is left for the program's files.
"""


_inherited: list[tuple[int, int]] = []


def raise_limit() -> int:
    """Raise the soft limit to `RESERVED` (at most an eighth) below the hard limit, and return it. Child processes
    inherit it: see `inherited`."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if not _inherited:
        _inherited.append((soft, hard))
    most = MOST if hard == resource.RLIM_INFINITY else min(hard, MOST)
    wanted = most - min(RESERVED, most // 8)
    resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    return wanted


def inherited() -> tuple[int, int]:
    """The soft and hard limits at process start, which tasks should get. A high limit harms programs that use select(2)
    or close every possible descriptor."""
    return _inherited[0] if _inherited else resource.getrlimit(resource.RLIMIT_NOFILE)


def limit() -> int:
    """The number of descriptors this process may open, excluding the reserved ones."""
    soft = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return MOST if soft == resource.RLIM_INFINITY else soft


def max_links() -> int:
    """The number of hosts to which a client that asks many stays connected."""
    return max(1, min(1_000, limit() // PER_LINK))


def ensure_available(count: int) -> None:
    """See to it that `count` descriptors are free, if need be by a higher soft limit. Raises MesosActorError."""
    if _are_free(count):
        return

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = MOST if hard == resource.RLIM_INFINITY else hard
    if not _inherited:  # a daemon keeps its reserve
        with contextlib.suppress(OSError, ValueError):  # macOS has a further limit; the error below covers that
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 2 * (soft + count)), hard))
    if not _are_free(count):
        raise MesosActorError(
            f"this program may have only {limit():,} files open, too few for its connections; raise `ulimit -n`"
        )


def _are_free(count: int) -> bool:
    with contextlib.ExitStack() as opened:
        try:
            for _ in range(count):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            return error.errno != errno.EMFILE
    return True


def reserved[T](open_file: Callable[[], T]) -> T:
    """Return `open_file()`, retrying with the reserved descriptors if none is free. Its exceptions propagate."""
    try:
        return open_file()
    except OSError as error:
        if error.errno != errno.EMFILE:
            raise
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        return open_file()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
