"""Runs the operator's health check. (Slurm: HealthCheckProgram)"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

TAIL_BYTES = 4_096
"""The most bytes that are kept from the end of the health check's output."""
MAX_LINE_CHARS = 240
"""The most characters of the health check's output that are reported."""
POLL_S = 0.1
"""The interval at which the health check is polled for its exit."""
PIPE_BYTES = 1 << 20
"""The most bytes that a pipe holds (pipe(7))."""
# The thread that starts a process waits for its `exec`, in some releases of Python with the interpreter's lock held.
# So a shell opens the program, which may lie on a file system that hangs.
_EXEC = ("/bin/sh", "-c", 'exec "$0"')


def on_daemon_thread(work: Callable[[], T], then: Callable[[T], None]) -> None:
    """Call `work` on a new thread, and `then` with its result on the running loop. Unlike a pool's thread, that thread
    does not keep the process from exiting while it hangs."""
    loop = asyncio.get_running_loop()

    def run() -> None:
        result = work()
        with contextlib.suppress(RuntimeError):  # the loop is closed, and nobody needs the result
            loop.call_soon_threadsafe(then, result)

    threading.Thread(target=run, name="health", daemon=True).start()


class HealthProgram:
    """Runs the operator's health check program at `path`. It gets no arguments and no input, and runs with the agent's
    user and variables.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        #: The process group of the present run. Its leader is not reaped yet, so no other process has that number.
        self._group = 0
        self._is_killed = False

    def begin(self, then: Callable[[str], None]) -> None:
        self._is_killed = False
        on_daemon_thread(self.run, then)

    def kill(self) -> None:
        with self._lock:
            self._is_killed = True
            self._kill_group()

    def _kill_group(self) -> None:
        if self._group:
            with contextlib.suppress(ProcessLookupError, PermissionError):  # only zombies, or another user's, are left
                os.killpg(self._group, signal.SIGKILL)

    def run(self) -> str:
        """Run the program to its end, and return what is wrong; empty if it has exited with 0. Blocks."""
        try:
            process = subprocess.Popen(
                (*_EXEC, str(self._path)),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd="/",
                start_new_session=True,
            )
        except OSError as error:
            return f"cannot start {self._path}: {error.strerror}"

        with process:
            with self._lock:
                self._group = process.pid
                if self._is_killed:
                    self._kill_group()

            assert process.stdout is not None
            tail = _read_until_exit(process.pid, process.stdout.fileno())
            with self._lock:
                self._kill_group()  # what it has left in the background would pile up
                self._group = 0
        return self._problem(process.returncode, tail)

    def _problem(self, status: int, tail: bytes) -> str:
        if status == 0:
            return ""

        for line in reversed(tail.decode(errors="replace").splitlines()):
            words = "".join(char if char.isprintable() else " " for char in line).split()
            if words:
                return " ".join(words)[:MAX_LINE_CHARS]
        how = f"exited with status {status}" if status > 0 else f"was ended by signal {-status}"
        return f"{self._path} {how}, and printed nothing"


def _read_until_exit(pid: int, pipe: int) -> bytes:
    """Return the end of the output, and leave the process unreaped. The pipe's end is not awaited: a helper in the
    background may keep the pipe open."""
    tail = b""
    poll = select.poll()
    poll.register(pipe, select.POLLIN)
    has_exited = False
    while not has_exited:
        has_exited = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | os.WNOHANG) is not None
        if poll.poll(0 if has_exited else POLL_S * 1_000):
            data = os.read(pipe, PIPE_BYTES)
            if not data:
                os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
                break
            tail = (tail + data)[-TAIL_BYTES:]
    return tail
