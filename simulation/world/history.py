"""The database of a simulated master's history: SQLite in memory, which outlives the master's process."""

from __future__ import annotations

import errno
import sqlite3
import weakref
from collections.abc import Callable
from typing import TypeVar

from ...protocol.ports import Outlet
from .host import Host

T = TypeVar("T")

WORK_US = 2_000
"""The time before each use of the database, and again before its result. A crash may fall into either."""


class SimDatabase:
    """Implements runtime.history.port.Database. Create another one to wipe the disk."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self.connection = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self.connection.close)

    def used_by(self, outlet: Outlet) -> SimDatabase:
        """Serve the port of a new process."""
        self._outlet = outlet
        return self

    def connect(self, reading: bool) -> sqlite3.Connection:
        return self.connection

    def check_room(self) -> None:
        if self._host.disk_full:
            raise OSError(errno.ENOSPC, "the disk is nearly full")

    def run(self, reading: bool, work: Callable[[], T], then: Callable[[T], None]) -> None:
        outlet = self._outlet

        def do() -> None:
            result = work()
            outlet.call_later(WORK_US, lambda: then(result))

        outlet.call_later(WORK_US, do)

    def close(self) -> None:
        """Keep the data."""
