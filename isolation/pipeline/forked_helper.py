"""Starts a helper process (helper_process.py) as a fork of a zygote that has imported its code already.

A new interpreter costs several times as much as unpacking a usual workdir, and each task of a sweep would need one.
Each helper is still a new process, and the zygote never sees a request or its data.
"""

import contextlib
import os
import select
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping
from typing import IO, Self

import msgspec

from mesos_actor.runtime.own_python import own_python, with_packages
from mesos_actor.runtime.system import zygote
from mesos_actor.runtime.system.portable_calls import memfd_create

IDLE_S = 60.0
"""The time without a request after which a zygote ends, so that an idle agent does not pay for its memory."""


class Zygote:
    """A zygote that has imported `module`, which needs `packages`. It starts at the first request. Thread-safe."""

    def __init__(self, module: str, packages: tuple[str, ...], env: Mapping[str, str]) -> None:
        self._code = f"import {module}, {__name__}; {__name__}.serve()"
        self._packages = packages
        self._env = env
        self._lock = threading.RLock()
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._idle_timer: threading.Timer | None = None

    def fork(self) -> socket.socket:
        """Return the connection to a new child. Raises OSError."""
        with self._lock:
            try:
                connection = zygote.request_fork(self._control())
            except ConnectionError:  # somebody has killed it
                self.end()
                connection = zygote.request_fork(self._control())

            if self._idle_timer is not None:
                self._idle_timer.cancel()
            self._idle_timer = threading.Timer(IDLE_S, self.end)
            self._idle_timer.daemon = True
            self._idle_timer.start()
            return connection

    def _control(self) -> socket.socket:
        if self._running is None:
            command, env = own_python("-c", with_packages(self._code, *self._packages), env=self._env)
            ours, theirs = socket.socketpair()
            with theirs:
                process = subprocess.Popen(
                    command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, cwd="/", env=env, start_new_session=True
                )
            self._running = process, ours
        return self._running[1]

    def end(self) -> None:
        """End the zygote, which first serves the requests that it has got. Its children go on."""
        with self._lock:
            running, self._running = self._running, None
        if running is not None:
            process, control = running
            control.close()
            process.wait()


class ForkedHelper:
    """A child of `parent` that runs the code `program` in `cwd`, with `order` as the variable ORDER. Its input is the
    file `source`, or else the pipe `stdin`. Its methods are named as Popen's.
    """

    def __init__(self, parent: Zygote, program: str, order: str, source: IO[bytes] | None, cwd: str) -> None:
        self.returncode: int | None = None
        self.stdin: IO[bytes] | None = None
        with contextlib.ExitStack() as ours, contextlib.ExitStack() as theirs:
            self._outputs = [ours.enter_context(open(memfd_create(name), "rb")) for name in ("out", "err")]
            if source is None:
                reader, writer = os.pipe()
                source = theirs.enter_context(open(reader, "rb"))
                self.stdin = ours.enter_context(open(writer, "wb"))
            directory = os.open(cwd, os.O_RDONLY | os.O_DIRECTORY)
            theirs.callback(os.close, directory)

            self._connection = ours.enter_context(parent.fork())
            streams = [file.fileno() for file in (source, *self._outputs)]
            socket.send_fds(self._connection, [b"s"], [directory, *streams])
            self._connection.sendall(msgspec.json.encode([program, order]) + b"\n")
            self._resources = ours.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Wait for the end, so that nothing writes into the sandbox afterwards."""
        with self._resources:
            self._wait()

    def kill(self) -> None:
        with contextlib.suppress(OSError):  # it has ended
            self._connection.shutdown(socket.SHUT_WR)  # see `zygote.fork_watched`

    def communicate(self, timeout: float) -> tuple[bytes, bytes]:
        """Return the standard output and error once the process has ended. Raises TimeoutExpired."""
        ended = select.poll()
        ended.register(self._connection, select.POLLIN)
        if not ended.poll(timeout * 1_000):
            raise subprocess.TimeoutExpired("helper", timeout)

        self._wait()
        out, err = (os.pread(file.fileno(), os.fstat(file.fileno()).st_size, 0) for file in self._outputs)
        return out, err

    def _wait(self) -> None:
        if self.returncode is None:
            self.returncode = 1  # if the zygote could not fork, nobody reports a status
            with contextlib.suppress(ConnectionError):
                self.returncode = int(self._connection.recv(16) or self.returncode)


def serve() -> None:
    """Be the zygote, with the control socket as standard input."""
    control = socket.socket(fileno=os.dup(0))
    os.dup2(1, 0)  # a child that held the socket would hide the zygote's death
    with zygote.serve(control) as connection:
        zygote.fork_watched(connection)
        directory, *streams = socket.recv_fds(connection, 1, 4)[1]
        with connection.makefile("rb") as lines:
            program, os.environ["ORDER"] = msgspec.json.decode(lines.readline())

    os.fchdir(directory)
    os.close(directory)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)

    exec(program, {})  # noqa: S102 - the agent's own code, as with `python -c`
    sys.stdout.flush()
    os._exit(0)  # an orderly exit would write to every page that is still shared
