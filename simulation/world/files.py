"""One process's view of a simulated replica's directory. A sync takes time, and may fail or crash the host.

File operations of a process that has ended have no effect. The plan gives each sync a fate, as for the actors' disk.
With `()` the host crashes before the sync and leaves a torn write. With `(200000,)` the sync takes that many
microseconds longer and blocks the process.
"""

from __future__ import annotations

import random

from ...protocol.errors import StorageError
from .machine import Machine
from .plan import FAILED
from .process import Process, ProcessOver


class SimFiles:
    """The simulated implementation of `Files`."""

    def __init__(self, host: Machine, process: Process) -> None:
        self._host = host
        self._process = process
        self._disk = host.files
        self._rng = random.Random(f"{host.kernel.seed}/{host.name}/{host.incarnation}/files")

    def names(self) -> list[str]:
        return self._disk.names()

    def read(self, name: str) -> bytes:
        return self._disk.read(name)

    def append(self, name: str, data: bytes) -> None:
        self._live()
        self._disk.append(name, data)

    def sync(self) -> None:
        self._wait()
        self._disk.sync()

    def replace(self, name: str, data: bytes) -> None:
        self._wait()
        self._disk.replace(name, data)

    def rename(self, name: str, new_name: str) -> None:
        self.replace(new_name, self.read(name))
        self.remove(name)

    def truncate(self, name: str, size_bytes: int) -> None:
        self._live()
        self._disk.truncate(name, size_bytes)

    def remove(self, name: str) -> None:
        self._live()
        self._disk.remove(name)

    def mark(self, data: bytes) -> None:
        self._live()
        self._disk.mark(data)

    def marked(self) -> bytes:
        return self._disk.marked()

    def close(self) -> None:
        """The directory stays with the host."""

    def _live(self) -> None:
        if self._process.over:
            raise ProcessOver

    def _wait(self) -> None:
        """Simulate the duration of a sync. Raises ProcessOver if the process dies during it."""
        self._live()
        host, kernel = self._host, self._host.kernel
        fate = host.next_sync()
        if fate == FAILED:
            host.begin_again_later()
            raise StorageError("the disk: cannot be written: [Errno 5] Input/output error")
        if not fate:
            self._disk.tear(self._rng)
            self._process.die_at_disk()
            raise ProcessOver
        now_us = max(kernel.schedule.now_us, host.paused_until_us)
        host.paused_until_us = now_us + kernel.settings.sync_us + fate[0]
