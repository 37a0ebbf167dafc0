"""The processes of a chaos run, which are killed, paused and restarted.

Only processes that this run started are signalled. Each is our child and is not reaped before it is signalled; its
start time is checked as well.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal

from ...protocol.errors import Unavailable
from ...runtime.local_processes import LOOK_AGAIN_S, START_LIMIT_S, LocalProcess, read_process

Kind = Literal["master", "agent", "framework"]


class Trouble(Exception):
    """The run cannot go on."""


class ManagedProcess(LocalProcess):
    """A process that is killed and started again."""

    def __init__(self, kind: Kind, name: str, directory: Path, command: Sequence[str], env: Mapping[str, str]) -> None:
        super().__init__(name, directory, command, env)
        self.kind: Kind = kind
        #: When its present process was started, in clock ticks since boot.
        self.started_ticks = 0
        self.away = True
        """Killed, stopped, cut off, or not ready yet."""

    def start(self, *arguments: str) -> None:
        """Start the process. Raises OSError if the program cannot be executed."""
        super().start(*arguments)
        self.started_ticks = start_ticks(self.pid)

    def signal(self, number: int) -> None:
        """Send a signal; nothing happens when the process has ended. Raises Trouble when the pid is not ours."""
        if not self.is_alive():
            return
        found = start_ticks(self.pid)
        if found != self.started_ticks:
            raise Trouble(
                f"{self.name}: process {self.pid} began at {found}, ours at {self.started_ticks}; it is not ours"
            )
        super().signal(number)

    async def until_ready(self) -> None:
        """Wait until the process is ready; a framework is ready at once. Raises Trouble if the process exits."""
        deadline = time.monotonic() + START_LIMIT_S
        try:
            while self.kind != "framework" and not self.is_ready():
                if time.monotonic() > deadline:
                    raise Trouble(f"{self.name} did not start:\n{self.tail()}")
                await asyncio.sleep(LOOK_AGAIN_S)
        except Unavailable as error:
            raise Trouble(str(error)) from None
        self.away = False

    def log_bytes(self) -> int:
        return self.log.stat().st_size if self.log.exists() else 0


def start_ticks(pid: int) -> int:
    """When a process was started, in clock ticks since boot (proc(5), field 22 of stat); 0 when there is none."""
    stat = read_process(pid, "stat")
    return int(stat.rpartition(b")")[2].split()[19]) if stat else 0
