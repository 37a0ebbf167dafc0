"""The agent's lease on starting tasks, shared in memory by the launcher and all its forks. Standard library only: the
launcher imports this.

A start can hang on a file system until the cluster has given it up, and by then the agent may be dead and the launcher
may hang too. So nobody has to stop such a start: it stops itself, unless somebody has kept renewing its lease. The
lease is in shared memory, which a confined child can read without touching a file system.
"""

import mmap
import os
import struct
import time

from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.protocol.errors import LEASE_LOST
from mesos_actor.runtime.system.portable_calls import memfd_create

_FORMAT = struct.Struct("qd")
"""The encoding of the lease's number, and of its end on the monotonic clock."""


class SharedLease:
    """The agent's lease in shared memory, which the launcher's forks check before they start a command. Only the
    launcher can write it: its forks close the descriptor, and their mapping is read-only for good.
    """

    def __init__(self) -> None:
        self._writer = -1
        self._view: mmap.mmap | None = None

    def open(self) -> None:
        """Make the shared memory. Call this before the first fork. Raises OSError."""
        self._writer = memfd_create("lease")
        self.renew(0, 0)
        with open(f"/proc/self/fd/{self._writer}", "rb") as reader:
            self._view = mmap.mmap(reader.fileno(), _FORMAT.size, access=mmap.ACCESS_READ)

    def renew(self, number: int, until_s: float) -> None:
        """Let the programs of this lease start until then, and those of no other lease."""
        os.pwrite(self._writer, _FORMAT.pack(number, until_s), 0)

    def check(self, number: int) -> None:
        """Raise SpawnError unless a program with this `Program.lease` may start now. Call this after the steps that
        may hang, and before a step that cannot be undone."""
        if not number:
            return

        assert self._view is not None
        current, until_s = _FORMAT.unpack_from(self._view)
        if number != current or time.monotonic() >= until_s:
            raise SpawnError("expired", LEASE_LOST)


LEASE = SharedLease()
"""The one shared lease of the launcher's process."""
