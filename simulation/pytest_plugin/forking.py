"""Forks the masters and agents of a test's real cluster from a zygote (`apps/daemon_zygote.py`), because imports take
most of their start-up time.
"""

import atexit
import contextlib
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Sequence
from signal import SIGKILL

import msgspec

from mesos_actor.runtime.local_processes import START_LIMIT_S, LocalProcess
from mesos_actor.runtime.system.zygote import request_fork

_START = [sys.executable, "-m", "mesos_actor", "start"]
_INTERPRETER_VARIABLES = ("PYTHON", "LD_", "LC_", "LANG", "MALLOC_", "COV")
"""The prefixes of variables that have their effect before the fork."""
_MAX_STATUS_BYTES = 16


class ForkRequest(msgspec.Struct):
    """A request to the zygote (a fork server) to fork a master or an agent. It is sent as one line of JSON."""

    command: list[bytes]
    environment: dict[bytes, bytes]
    directory: bytes
    output: bytes
    log: bytes


class ForkedProcess:
    """A handle like `Popen` for a daemon that was forked from the zygote. The daemon's parent sends its exit status,
    and kills it if this program ends first.
    """

    def __init__(self, pid: int, connection: socket.socket) -> None:
        self.pid = pid
        self._connection = connection
        self._status: int | None = None

    def poll(self) -> int | None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self._status

    def wait(self, timeout: float | None = None) -> int:
        if self._status is None:
            self._connection.settimeout(timeout)
            try:
                self._status = int(self._connection.recv(_MAX_STATUS_BYTES) or -SIGKILL)
            except TimeoutError, BlockingIOError:
                raise subprocess.TimeoutExpired(_START, timeout or 0) from None
            self._connection.close()
        return self._status

    def send_signal(self, sig: int) -> None:
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, sig)


class _Zygote:
    """This program's zygote. It starts at the first request, and again when the interpreter's variables change."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._variables: dict[str, str] = {}
        self._control: socket.socket | None = None
        self._cleanup = contextlib.ExitStack()
        atexit.register(self._cleanup.close)

    def fork(self, env: dict[str, str]) -> socket.socket:
        """Return the connection to a new child. Raises OSError."""
        variables = {name: value for name, value in env.items() if name.startswith(_INTERPRETER_VARIABLES)}
        with self._lock:
            if self._control is None or variables != self._variables:
                self._cleanup.close()
                self._control = self._start(variables)
                self._variables = variables
            return request_fork(self._control)

    def _start(self, variables: dict[str, str]) -> socket.socket:
        ours, theirs = socket.socketpair()
        self._cleanup.enter_context(ours)
        with theirs:
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", "mesos_actor.apps.daemon_zygote"],
                env=variables,
                cwd="/",
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        return ours


_zygote = _Zygote()


def fork_daemon(process: LocalProcess, command: Sequence[str]) -> ForkedProcess | None:
    """Run `command` for `process`. Returns None if it is no plain `mesos-actor start`, or if the fork fails. The caller
    then starts a new interpreter, which reports any error that is not the zygote's own."""
    if list(command[: len(_START)]) != _START:
        return None
    request = ForkRequest(
        command=[os.fsencode(word) for word in command],
        environment={os.fsencode(name): os.fsencode(value) for name, value in process.env.items()},
        directory=bytes(process.directory.absolute()),
        output=bytes(process.output.absolute()),
        log=bytes(process.log.absolute()),
    )

    with contextlib.suppress(OSError), _zygote.fork(process.env) as connection:
        connection.settimeout(START_LIMIT_S)
        connection.sendall(msgspec.json.encode(request) + b"\n")
        with connection.makefile("rb", buffering=0) as lines:  # a buffer could swallow the exit status
            answer = lines.readline()
        if answer.endswith(b"\n"):
            return ForkedProcess(int(answer), connection.dup())
    return None
