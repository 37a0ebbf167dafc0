"""One exec session in the agent's process: starts the supervisor on a thread, and connects the command's streams."""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from pathlib import Path

import mesos_actor

from ...protocol.errors import MesosActorError
from ...protocol.messages.exec_sessions import (
    CHUNK_BYTES,
    ExecResult,
    SpawnExec,
)
from ..launcher.process_tree import kill_descendants
from ..pipeline.command import CommandError
from .streams import Streams, resize
from .target import Targets

PROGRAM = (
    "import sys; sys.path.append(sys.argv[1]); from mesos_actor.isolation.exec_sessions.{} import main; "
    "main(*map(int, sys.argv[2:]))"
)
MAX_PACKET_BYTES = 16 << 10
MAX_THREADS = 256
"""Limit on the threads of sessions. A thread outlasts its session while the user database does not answer."""
THREAD_NAME = "exec-session"
EXIT_WAIT_MS = 200
"""How often the supervisor of a closed session is made to continue, and its command is killed."""


def _start_supervisor(
    spawn: SpawnExec, targets: Targets, streams: tuple[int, int, int], control: int
) -> subprocess.Popen[bytes]:
    if targets.engine_name(spawn.launch):
        # The engine's client needs the installed packages, and variables such as DOCKER_HOST.
        program = ("-P", "-c", PROGRAM.format("engine_supervisor"))
        return _popen(program, os.environ, targets.engine_plan(spawn), streams, control)
    with targets.open(spawn.launch, spawn.pid) as target:
        plan = targets.plan(spawn, target)
        return _popen(("-I", "-S", "-c", PROGRAM.format("supervisor")), {}, plan, streams, target.pidfd, control)


def _popen(
    program: tuple[str, ...], env: Mapping[str, str], plan: object, streams: tuple[int, int, int], *descriptors: int
) -> subprocess.Popen[bytes]:
    with os.fdopen(os.memfd_create("plan")) as file:
        os.pwrite(file.fileno(), json.dumps(plan, default=bytes.hex).encode(), 0)
        passed = (file.fileno(), *descriptors)
        stdin, stdout, stderr = streams
        package_dir = str(Path(mesos_actor.__file__).parents[1])
        return subprocess.Popen(
            [sys.executable, "-X", "utf8", *program, package_dir, *map(str, passed)],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            pass_fds=passed,
            cwd="/",
            env=env,
            start_new_session=True,
        )


def _run_supervisor(spawn: SpawnExec, targets: Targets, streams: tuple[int, int, int], control: int) -> None:
    """Start and reap the supervisor, or send the error in its place. Closes the given descriptors."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, control)
        try:
            process = stack.enter_context(_start_supervisor(spawn, targets, streams, control))
            exited = os.pidfd_open(process.pid)
        except (MesosActorError, OSError) as error:
            with contextlib.suppress(ConnectionError):  # the session is closed already
                os.write(control, json.dumps(f"cannot start the session: {error!s:.1000}").encode())
            return
        finally:
            for descriptor in set(streams):
                os.close(descriptor)
        stack.callback(os.close, exited)
        _await_exit(process.pid, exited, control)


def _await_exit(pid: int, exited: int, control: int) -> None:
    """Wait until the pidfd `exited` is readable. The supervisor misses the end of the session if it is stopped, or
    waits for a command that the task has stopped before its exec. So the command is killed here if the exit is late."""
    poll = select.poll()
    poll.register(exited, select.POLLIN)
    poll.register(control, select.POLLHUP)
    poll.poll()
    poll.unregister(control)
    while not poll.poll(EXIT_WAIT_MS):
        kill_descendants(pid)
        os.kill(pid, signal.SIGCONT)


class SessionProcess(Streams):
    """Starts the session without blocking. Raises CommandError or OSError if threads or descriptors are exhausted."""

    def __init__(self, spawn: SpawnExec, targets: Targets, send: Callable[[ExecResult], None]) -> None:
        super().__init__(spawn.session, spawn.launch.tenant, send)
        self._spawn = spawn
        #: Open output descriptor -> whether it is stderr.
        self._outputs: dict[int, bool] = {}
        self._control = -1
        try:
            self._start(targets)
        except BaseException:
            self.close()
            raise

    def _start(self, targets: Targets) -> None:
        if sum(thread.name == THREAD_NAME for thread in threading.enumerate()) >= MAX_THREADS:
            raise CommandError(f"{MAX_THREADS} sessions are still starting or ending; try again")
        self._control, control = self._own(*(end.detach() for end in socket.socketpair(type=socket.SOCK_SEQPACKET)))
        streams = self._open_streams()
        arguments = (self._spawn, targets, streams, control)
        try:
            threading.Thread(target=_run_supervisor, args=arguments, name=THREAD_NAME, daemon=True).start()
        except RuntimeError as error:
            raise CommandError(str(error)) from None
        self._descriptors -= {*streams, control}
        for descriptor in self._descriptors:
            os.set_blocking(descriptor, False)
        if not self._spawn.launch.command.input:
            self._close_input()
        self._loop.add_reader(self._control, self._on_supervisor)

    def _open_streams(self) -> tuple[int, int, int]:
        """Return the command's ends of its standard streams."""
        if self._spawn.terminal is not None:
            self._input, terminal = self._own(*os.openpty())
            self._outputs = {self._input: False}
            self._terminal = self._input
            resize(terminal, self._spawn.terminal)
            return terminal, terminal, terminal
        (stdin, self._input), (out, stdout), (err, stderr) = (self._own(*os.pipe()) for _ in range(3))
        self._outputs = {out: False, err: True}
        return stdin, stdout, stderr

    def _on_supervisor(self) -> None:
        try:
            packet = os.read(self._control, MAX_PACKET_BYTES)
        except ConnectionResetError:
            return  # the supervisor exited with a signal unread; its last packet follows
        told = json.loads(packet) if packet else "the session's supervisor was killed; the exit status is unknown"
        if told != "":
            self._close(self._control)
        if isinstance(told, str):
            self._answer(self._spawn.operation_id, told)
        else:
            self.end(told)

    def _signal(self, number: int) -> None:
        if self._control in self._descriptors:
            with contextlib.suppress(BlockingIOError, ConnectionError):  # flooded with signals, or has exited
                os.write(self._control, bytes([number]))

    def _release(self, descriptor: int) -> None:
        if descriptor == self._control:  # at once, so that the supervisor kills what may keep the thread waiting
            os.close(descriptor)
        else:
            super()._release(descriptor)

    def _read(self) -> None:
        self._watch_output(False)
        super()._read()

    def _on_output(self, status_before: int | None, found: tuple[bytes, bool] | str) -> None:
        super()._on_output(status_before, found)
        self._watch_output(self._reading is not None)

    def _has_hung_up(self) -> bool:
        return self._terminal >= 0 and not (self._outputs or self._is_looking)

    def _watch_output(self, is_wanted: bool) -> None:
        for descriptor in self._descriptors.intersection(self._outputs):
            if is_wanted and not self._is_looking:
                self._loop.add_reader(descriptor, self._read)
            else:
                self._loop.remove_reader(descriptor)

    def _next_output(self) -> tuple[bytes, bool]:
        for descriptor in list(self._outputs):
            try:
                data = os.read(descriptor, CHUNK_BYTES)
            except BlockingIOError:
                continue
            except OSError:
                data = b""  # EIO is a terminal's end of file
            is_stderr = self._outputs.pop(descriptor)
            if data:
                self._outputs[descriptor] = is_stderr  # now last, so that neither stream starves the other
                return data, is_stderr
        return b"", False
