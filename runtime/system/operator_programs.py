"""Runs an operator's program: a mailer, a pool's command or a health check.

The program gets a process group of its own, so that whatever it has started ends with it when it hangs.
"""

import contextlib
import math
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from typing import IO, NamedTuple

from mesos_actor.runtime.system.portable_calls import memfd_create

TAIL_BYTES = 4_096
"""The most bytes that are kept from the end of a program's output."""
PIPE_BYTES = 1 << 20
"""The most bytes that a pipe holds (pipe(7))."""
FIRST_POLL_S = 0.001
"""The first interval at which a program is polled for its exit. It doubles."""
MAX_POLL_S = 0.1
"""The longest such interval."""


class ProgramEnd(NamedTuple):
    """How an operator's program has ended."""

    status: int
    """Its exit status, or minus the signal that has ended it."""
    failure: str
    """The same in words, such as `killed after 30 s`; empty if it has exited with 0."""
    tail: bytes
    """The end of its output, if that went to `subprocess.PIPE`."""


class KillSwitch:
    """A handle with which another thread kills one run of a program, also before that has started."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: The process group. Its leader is not reaped yet, so no other process has that number.
        self._group = 0
        self._is_pulled = False

    def pull(self) -> None:
        with self._lock:
            self._is_pulled = True
            self._kill_if_pulled()

    def connect(self, group: int) -> None:
        """Make the switch kill this process group; with 0, nothing."""
        with self._lock:
            self._group = group
            self._kill_if_pulled()

    def _kill_if_pulled(self) -> None:
        if self._group and self._is_pulled:
            with contextlib.suppress(ProcessLookupError, PermissionError):  # only zombies, or another user's, are left
                os.killpg(self._group, signal.SIGKILL)


def run_operator_program(
    argv: Sequence[str],
    *,
    timeout_s: float = math.inf,
    env: Mapping[str, str] | None = None,
    cwd: str | None = None,
    stdin: bytes = b"",
    stdout: int | IO[bytes] = subprocess.DEVNULL,
    stderr: int | IO[bytes] = subprocess.STDOUT,
    may_leave_processes: bool = False,
    switch: KillSwitch | None = None,
) -> ProgramEnd:
    """Run a program to its end. Raises OSError if it cannot start.

    Its whole process group is killed when it exits, at `timeout_s`, by `switch`, and when the wait is interrupted. With
    `may_leave_processes`, an exit in time leaves the group alone.
    """
    switch = switch or KillSwitch()
    # Unlike a pipe, this file cannot block us. And unlike a temporary file, it puts no secret on a disk.
    with open(memfd_create("stdin"), "w+b") as source:
        source.write(stdin)
        source.seek(0)
        process = subprocess.Popen(
            argv, stdin=source, stdout=stdout, stderr=stderr, env=env, cwd=cwd, start_new_session=True
        )

    with process:
        has_exited = False
        try:
            switch.connect(process.pid)
            has_exited, tail = _await_exit(process, time.monotonic() + timeout_s)
        finally:
            if not (has_exited and may_leave_processes):
                switch.pull()
            switch.connect(0)

    status = process.returncode
    if not has_exited:
        return ProgramEnd(status, f"killed after {timeout_s:.0f} s", tail)
    return ProgramEnd(status, f"exit status {status}" if status else "", tail)


def read_end(output: IO[bytes]) -> str:
    """Return the end of what a program has written to this file."""
    start = max(0, os.fstat(output.fileno()).st_size - TAIL_BYTES)
    return os.pread(output.fileno(), TAIL_BYTES, start).decode(errors="replace").strip()


def _await_exit(process: subprocess.Popen[bytes], deadline_s: float) -> tuple[bool, bytes]:
    """Return whether the process has exited in time, and the end of its output. It stays unreaped. The pipe's end is
    not awaited: a helper in the background may keep the pipe open.
    """
    poll = select.poll()
    if process.stdout is not None:
        poll.register(process.stdout, select.POLLIN)

    tail = b""
    interval_s = FIRST_POLL_S
    while True:
        has_exited = os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG) is not None
        for pipe, _ in poll.poll(0 if has_exited else interval_s * 1_000):
            data = os.read(pipe, PIPE_BYTES)
            tail = (tail + data)[-TAIL_BYTES:]
            if not data:
                poll.unregister(pipe)
        if has_exited or time.monotonic() >= deadline_s:
            return has_exited, tail
        interval_s = min(2 * interval_s, MAX_POLL_S)
