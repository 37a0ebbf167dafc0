"""Runs the operator's health check. (Slurm: HealthCheckProgram)"""

import asyncio
import contextlib
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from mesos_actor.runtime.system.operator_programs import KillSwitch, run_operator_program

MAX_LINE_CHARS = 240
"""The most characters of the health check's output that are reported."""
# The thread that starts a process waits for its `exec`, in some releases of Python with the interpreter's lock held.
# So a shell opens the program, which may lie on a file system that hangs.
_EXEC = ("/bin/sh", "-c", 'exec "$0"')


def on_daemon_thread[T](work: Callable[[], T], then: Callable[[T], None]) -> None:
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
        self._switch = KillSwitch()

    def begin(self, then: Callable[[str], None]) -> None:
        self._switch = KillSwitch()
        on_daemon_thread(self.run, then)

    def kill(self) -> None:
        self._switch.pull()

    def run(self) -> str:
        """Run the program to its end, and return what is wrong; empty if it has exited with 0. Blocks."""
        try:
            end = run_operator_program((*_EXEC, str(self._path)), cwd="/", stdout=subprocess.PIPE, switch=self._switch)
        except OSError as error:
            return f"cannot start {self._path}: {error.strerror}"
        return self._problem(end.status, end.tail)

    def _problem(self, status: int, tail: bytes) -> str:
        if status == 0:
            return ""

        for line in reversed(tail.decode(errors="replace").splitlines()):
            words = "".join(char if char.isprintable() else " " for char in line).split()
            if words:
                return " ".join(words)[:MAX_LINE_CHARS]
        how = f"exited with status {status}" if status > 0 else f"was ended by signal {-status}"
        return f"{self._path} {how}, and printed nothing"
