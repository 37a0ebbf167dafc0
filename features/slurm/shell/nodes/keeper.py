"""The keeper: a process that runs one command for an `srun` elsewhere, and holds its streams and its status while
`srun` is disconnected.

    waiting ──START──▶ running ──the command exits──▶ ended ──CLOSE──▶ gone

It is a child of `node`, so it outlives agents and connections. The newest connection replaces any other. A CLOSE that
comes early, or the end of `Start.patience_s`, aborts the command.
"""

import contextlib
import json
import os
import select
import signal
import socket
import termios
import time
from collections.abc import Callable

from mesos_actor.features.slurm.link import Frame, Kind, Link, Start
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes.bridge import NAME, PIECE_BYTES
from mesos_actor.isolation.confinement.namespaces import close_from
from mesos_actor.isolation.launcher.process_tree import kill_descendants
from mesos_actor.runtime.system.syscalls import PR_SET_CHILD_SUBREAPER, prctl

START_PATIENCE_S = 60
"""How long a new keeper waits for its command. A keeper that has run nothing leaves no trace, so a late `srun` just
gets a new one.
"""
TICK_S = 5
"""The longest time that a keeper waits for input before it checks its deadlines."""


class _Command:
    """The keeper's child. `run_program` runs in it, and must not return."""

    def __init__(self, start: Start, run_program: Callable[[str], object]) -> None:
        #: The descriptors that have not ended, and the frames in which their data goes.
        self.outputs: dict[int, Kind] = {}
        self.unwritten = b""
        self.status: int | None = None
        self._has_terminal = start.window is not None

        exits = self._open_output(Kind.TASK_EXITS)
        if start.window is None:
            source, self.input = os.pipe()
            streams = [source, self._open_output(Kind.OUTPUT), self._open_output(Kind.ERROR_OUTPUT), exits]
        else:
            self.input, terminal = os.openpty()
            self.outputs[self.input] = Kind.OUTPUT
            termios.tcsetwinsize(terminal, start.window)
            streams = [terminal, terminal, terminal, exits]

        self._pid = fork_with_default_signals()
        if self._pid == 0:
            self._prepare_child(start, streams)
            run_program(start.program)

        for descriptor in set(streams):
            os.close(descriptor)
        for descriptor in (self.input, *self.outputs):
            os.set_blocking(descriptor, False)

    def _open_output(self, kind: Kind) -> int:
        reader, writer = os.pipe()
        self.outputs[reader] = kind
        return writer

    def _prepare_child(self, start: Start, streams: list[int]) -> None:
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
        close_from(len(streams))

        if self._has_terminal:
            os.login_tty(0)
        else:
            os.setsid()
        os.environ.update(start.env)
        os.environ[sandbox.EXITS_DESCRIPTOR] = str(len(streams) - 1)

    def signal(self, number: int) -> None:
        """A signal is for the tasks. The command must live to pass it on, also to other nodes, and to report."""
        if self.status is not None:
            return

        if number == signal.SIGKILL:
            os.kill(self._pid, sandbox.ABORT)
        elif number in sandbox.FORWARDED:
            os.kill(self._pid, number)
        else:
            sandbox.signal_steps(number, only_pid=self._pid)

    def close_input(self) -> None:
        """A terminal stays open, since it also carries the output."""
        if not self._has_terminal:
            os.close(self.input)

    def write_input(self) -> None:
        """Write as much of `unwritten` as fits."""
        try:
            self.unwritten = self.unwritten[os.write(self.input, self.unwritten) :]
        except BlockingIOError:
            return
        except OSError:
            self.unwritten = b""  # nobody reads it any more, as in a shell's pipeline

    def read_output(self, descriptor: int) -> bytes:
        """Return what is there. After the command's exit, a stream that is empty has ended."""
        try:
            data = os.read(descriptor, PIECE_BYTES)
        except BlockingIOError:
            if self.status is None:
                return b""
            data = b""
        except OSError:
            data = b""  # EIO is a terminal's end of file

        if not data:
            del self.outputs[descriptor]
        return data

    def reap(self) -> None:
        """Note the command's exit, and kill what it has left behind. Orphans are our children too."""
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, wait_status = os.waitpid(-1, os.WNOHANG)
                if pid == 0:
                    break
                if pid == self._pid:
                    code = os.waitstatus_to_exitcode(wait_status)
                    self.status = code if code >= 0 else 128 - code

        if self.status is not None:
            kill_descendants(os.getpid())


def fork_with_default_signals() -> int:
    """Fork. Signals are blocked meanwhile, or our handlers would swallow one that is sent to the child at once."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, sandbox.FORWARDED)
    pid = os.fork()
    if pid == 0:
        signal.set_wakeup_fd(-1)
        for number in (*sandbox.FORWARDED, signal.SIGCHLD):
            signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return pid


class _Keeper:
    """Moves data between the link and the command."""

    def __init__(self, path: str, run_program: Callable[[str], object]) -> None:
        self._path = path
        self._run_program = run_program
        self._listener = socket.socket(fileno=0)
        self._connection: socket.socket | None = None
        self._link = Link()
        self._unsent = b""
        self._command: _Command | None = None
        self._patience_s: float = START_PATIENCE_S
        self._detached_s = time.monotonic()
        self._has_sent_exit = False
        self._is_closed = False

        # The job's signals are for the tasks, whose last words must still get through.
        self._wakeup, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        for number in (*sandbox.FORWARDED, signal.SIGCHLD):
            signal.signal(number, lambda *_: None)

    def run(self) -> None:
        """Return when the command has ended and nobody will ask for it again."""
        while not self._is_closed and not self._is_abandoned():
            self._turn()

        if self._is_closed or self._command is None:
            os.unlink(self._path)
        if self._command is not None:
            self._abort(self._command)

    def _is_abandoned(self) -> bool:
        return self._connection is None and 0 < self._patience_s < time.monotonic() - self._detached_s

    def _abort(self, command: _Command) -> None:
        command.signal(signal.SIGKILL)
        while command.status is None:
            ready, _, _ = select.select([self._wakeup, *command.outputs], [], [])
            for descriptor in command.outputs.keys() & ready:
                command.read_output(descriptor)  # or it might wait for space to write
            if self._wakeup in ready:
                os.read(self._wakeup, PIECE_BYTES)
                command.reap()

    def _turn(self) -> None:
        readable = self._wait()
        if self._wakeup in readable:
            os.read(self._wakeup, PIECE_BYTES)
            if self._command is not None:
                self._command.reap()

        if self._listener.fileno() in readable:
            self._detach()
            self._connection, _ = self._listener.accept()
            self._connection.settimeout(0)
        if self._connection is not None:
            for frame in self._exchange(self._connection):
                self._handle(frame)
        if self._command is not None:
            self._serve(self._command)

    def _wait(self) -> list[int]:
        readers = [self._wakeup, self._listener.fileno()]
        writers = []
        if self._connection is not None:
            readers.append(self._connection.fileno())
            self._unsent = self._unsent or self._link.pop_output(PIECE_BYTES)
            if self._unsent:
                writers.append(self._connection.fileno())

        if self._command is not None:
            if not self._link.is_full:
                readers += self._command.outputs
            if self._command.unwritten and self._command.status is None:
                writers.append(self._command.input)

        readable, _, _ = select.select(readers, writers, [], TICK_S)
        return readable

    def _detach(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None
        self._detached_s = time.monotonic()
        self._unsent = b""
        self._link.reconnect()

    def _exchange(self, connection: socket.socket) -> list[Frame]:
        with contextlib.suppress(BlockingIOError, ConnectionError):  # reading tells whether it has ended
            self._unsent = self._unsent[connection.send(self._unsent) :]

        try:
            data = connection.recv(PIECE_BYTES)
        except BlockingIOError:
            return []
        except ConnectionError:
            data = b""

        if not data:
            self._detach()
        return self._link.feed(data)

    def _handle(self, frame: Frame) -> None:
        if frame.kind == Kind.CLOSE:
            self._is_closed = True
        elif self._command is None:  # the first frame is START
            start = Start(*json.loads(frame.data)[: len(Start._fields)])
            self._patience_s = start.patience_s
            self._command = _Command(start, self._run_program)
        elif frame.kind == Kind.INPUT and frame.data:
            self._command.unwritten = frame.data
        elif frame.kind == Kind.INPUT:
            self._command.close_input()
        elif frame.kind == Kind.SIGNAL:
            self._command.signal(int(frame.data))
        elif frame.kind == Kind.RESIZE:
            termios.tcsetwinsize(self._command.input, json.loads(frame.data))

    def _serve(self, command: _Command) -> None:
        if command.unwritten and command.status is None:
            command.write_input()
            if not command.unwritten:
                self._link.send(Kind.INPUT_TAKEN)

        if not self._link.is_full:
            for descriptor, kind in list(command.outputs.items()):
                data = command.read_output(descriptor)
                if data:
                    self._link.send(kind, data)

        if command.status is not None and not command.outputs and not self._has_sent_exit:
            self._has_sent_exit = True
            self._link.send(Kind.EXIT, b"%d" % command.status)


def main(run_program: Callable[[str], object]) -> int:
    """Serve the listening socket that is our standard input. `run_program` runs `Start.program`, and exits."""
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    _Keeper(sandbox.path_of(os.environ.pop(NAME)), run_program).run()
    return 0
