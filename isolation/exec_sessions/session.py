"""One exec session in the agent's process: starts the supervisor on a thread, and connects the command's streams.

Output is read only when the client asks for it, and input is confirmed only when it is written, so a session buffers
at most MAX_READS chunks of output and MAX_WRITES chunks of input.

A task can hold the lock of its pipes and files for any time, and even non-blocking calls wait for it. So they are read,
written and closed on a thread of the task's tenant.
"""

import asyncio
import contextlib
import fcntl
import functools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import termios
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from mesos_actor.isolation.cgroups.out_of_memory import SessionWatch
from mesos_actor.isolation.exec_sessions.input_queue import InputQueue
from mesos_actor.isolation.exec_sessions.output_queue import OutputQueue
from mesos_actor.isolation.exec_sessions.supervisor import CUT_SHORT
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.launcher.process_tree import kill_descendants, stat_of
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.isolation.pipeline.usage import SUPERVISED
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.exec_sessions import (
    CHUNK_BYTES,
    ControlExec,
    ExecResult,
    ReadExec,
    SpawnExec,
    Window,
    WriteExec,
)
from mesos_actor.runtime.own_python import Invocation, own_python, with_packages
from mesos_actor.runtime.system.portable_calls import memfd_create, pidfd_open
from mesos_actor.runtime.system.threads import Threads

BURST_BYTES = 1 << 20
"""The size of an output pipe whose client reads ahead."""
MAX_WINDOW = 0xFFFF
"""The most rows or columns of a terminal."""
QUIET_S = 0.1
"""The time without output after which the reads that may not wait get empty pieces."""
MAX_WAITING_CALLS = 2_048
"""The number of calls waiting for a tenant's thread at which the tenant gets no new session. A session that ends adds
up to four.
"""


@functools.lru_cache(maxsize=1)
def _threads_of(loop: asyncio.AbstractEventLoop) -> Threads:
    """Return the loop's thread pool for sessions' streams. Its threads end when they have no work."""
    return Threads(1, "streams", loop)


def _widen_pipe(descriptor: int, size_bytes: int) -> None:
    """Let a pipe hold a whole chunk. That is only for speed, so it may fail, as it does for a terminal."""
    with contextlib.suppress(OSError):
        if size_bytes > CHUNK_BYTES and size_bytes > fcntl.fcntl(descriptor, fcntl.F_GETPIPE_SZ):
            fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, size_bytes)


def _rest_after_write(descriptor: int, data: bytes) -> bytes:
    _widen_pipe(descriptor, len(data))
    try:
        while data:
            data = data[os.write(descriptor, data) :]
    except BlockingIOError:
        return data
    except OSError:
        pass  # the command has closed its input; as in a shell pipeline, the rest is discarded
    return b""


def resize(terminal: int, window: Window) -> None:
    """Set the size of the terminal with this descriptor, unless the terminal has hung up."""
    rows, columns = (min(max(0, size), MAX_WINDOW) for size in (window.rows, window.columns))
    with contextlib.suppress(termios.error):
        termios.tcsetwinsize(terminal, (rows, columns))


class Streams(ABC):
    """The standard streams of the exec session `name`, which serve a client's reads, writes and signals; `send`
    delivers the answers. Raises CommandError.
    """

    def __init__(self, name: str, tenant: str, send: Callable[[ExecResult], None]) -> None:
        self._name = name
        self._send = send
        self._loop = asyncio.get_running_loop()
        self._threads = _threads_of(self._loop)
        self._queue = f"of {tenant}"
        if self._threads.unfinished(self._queue) >= MAX_WAITING_CALLS:
            raise CommandError("a task keeps the streams of earlier sessions locked; end it")
        self._is_closed = self._is_looking = False
        self._descriptors: set[int] = set()
        #: The descriptors that take the input and the window size; -1: none.
        self._input = self._terminal = -1
        self._reads = OutputQueue()
        #: The read whose turn it is. The thread looks at this, and never at the queue.
        self._reading: ReadExec | None = None
        self._quiet_timer: asyncio.TimerHandle | None = None
        self._writes = InputQueue()
        #: The rest of the write whose turn it is.
        self._unwritten = b""
        self._wait_status: int | None = None

    @abstractmethod
    def _next_output(self) -> tuple[bytes, bool]:
        """Return the output that is ready, if any, and whether it is standard error. Runs on the thread. Raises
        CommandError."""

    @abstractmethod
    def _watch_output(self, is_wanted: bool) -> None:
        """Start or stop calling `_read` when there may be output."""

    @abstractmethod
    def _signal(self, number: int) -> None:
        """Handle the client's signal."""

    def _has_hung_up(self) -> bool:
        return False

    def end(self, wait_status: int) -> None:
        """Report this status after the remaining output."""
        self._wait_status = wait_status
        self._read()

    def _on_thread[T](self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """Call `work`, which must not raise, and `then` on the loop, unless the session is closed by then."""
        self._threads.run(work, lambda done: None if self._is_closed else then(done), self._queue)

    def _release(self, descriptor: int) -> None:
        self._threads.run(functools.partial(os.close, descriptor), queue=self._queue)

    def _own(self, *descriptors: int) -> tuple[int, ...]:
        self._descriptors.update(descriptors)
        return descriptors

    def _close(self, *descriptors: int) -> None:
        for descriptor in self._descriptors.intersection(descriptors):
            self._descriptors.remove(descriptor)
            self._loop.remove_reader(descriptor)
            self._loop.remove_writer(descriptor)
            self._release(descriptor)

    def close(self) -> None:
        """Close all descriptors, upon which a session's supervisor ends its command."""
        self._is_closed = True
        self._watch_output(is_wanted=False)
        self._close(*self._descriptors)

    def _answer(self, operation_id: OperationId, error: str = "") -> None:
        self._send(ExecResult(operation_id, self._name, error=error))

    def on_request(self, request: ReadExec | WriteExec | ControlExec) -> None:
        """Carry out a request; the answer may come later."""
        if isinstance(request, ReadExec):
            self._on_read(request)
        elif isinstance(request, WriteExec):
            self._on_write(request)
        else:
            if request.window is not None and self._terminal >= 0:
                resize(self._terminal, request.window)
            self._answer(request.operation_id)
            if request.signal:
                self._signal(request.signal)

    # -- output -------------------------------------------------------------------------------------------------------

    def _on_read(self, request: ReadExec) -> None:
        try:
            repeated = self._reads.add(request)
        except InvalidInput as error:
            self._answer(request.operation_id, str(error))
            return

        if repeated is not None:
            self._send(repeated)
        elif self._reading is None:
            self._begin_read()

    def _begin_read(self) -> None:
        if self._quiet_timer is not None:
            self._quiet_timer.cancel()
        self._reading = self._reads.peek()
        if self._reading is not None and not self._reading.may_wait:
            self._quiet_timer = self._loop.call_later(QUIET_S, self._on_quiet)
        self._watch_output(self._reading is not None)
        self._read()

    def _on_quiet(self) -> None:
        if self._is_closed:
            return
        if self._is_looking:
            self._quiet_timer = self._loop.call_later(QUIET_S, self._on_quiet)
            return
        while (read := self._reads.peek()) is not None and not read.may_wait:
            self._send(self._reads.answer())
        self._begin_read()

    def _read(self) -> None:
        if self._reading is not None and not self._is_looking:
            self._is_looking = True
            self._on_thread(self._output_or_error, functools.partial(self._on_output, self._wait_status))

    def _output_or_error(self) -> tuple[bytes, bool] | str:
        try:
            return self._next_output()
        except CommandError as error:
            return str(error)

    def _on_output(self, status_before: int | None, found: tuple[bytes, bool] | str) -> None:
        self._is_looking = False
        if isinstance(found, str):
            self._answer(OperationId(""), found)
        elif found[0] or status_before is not None:
            self._reply(*found)
        elif self._wait_status is not None:  # it ended during the look, and may have written more
            self._read()

    def _reply(self, data: bytes, is_stderr: bool) -> None:
        self._send(self._reads.answer(data, is_stderr, self._wait_status))
        self._begin_read()

    # -- input --------------------------------------------------------------------------------------------------------

    def _on_write(self, request: WriteExec) -> None:
        try:
            is_held = self._writes.add(request)
        except InvalidInput as error:
            self._answer(request.operation_id, str(error))
            return

        if not is_held:
            self._answer(request.operation_id)
        elif not self._unwritten:
            self._begin_write()

    def _begin_write(self) -> None:
        write = self._writes.peek()
        if write is None:
            return
        if not write.data:
            self._close_input()
        self._unwritten = write.data
        self._write()

    def _write(self) -> None:
        if self._unwritten and self._input in self._descriptors:
            self._loop.remove_writer(self._input)
            self._on_thread(functools.partial(_rest_after_write, self._input, self._unwritten), self._on_written)
        else:
            self._finish_write()

    def _on_written(self, rest: bytes) -> None:
        self._unwritten = rest
        if rest and not self._has_hung_up():  # a closed terminal stays full, and polls as ready
            self._loop.add_writer(self._input, self._write)
        else:
            self._finish_write()

    def _finish_write(self, error: str = "") -> None:
        self._unwritten = b""
        self._answer(self._writes.pop().operation_id, error)
        if not error:
            self._begin_write()

    def _close_input(self) -> None:
        if self._terminal < 0:
            self._close(self._input)


PROGRAM = (
    "import os; from mesos_actor.isolation.exec_sessions.{} import main; main(*map(int, sys.argv[1:])); os._exit(0)"
)
"""The Python code that runs a session's supervisor. A supervisor has nothing to flush, and the interpreter's orderly
end would cost each session milliseconds.
"""
MAX_PACKET_BYTES = 16 << 10
"""The largest packet that is read from a supervisor."""
MAX_THREADS = 2_432
"""Limit on the threads of sessions. A thread outlasts its session while the user database does not answer."""
THREAD_NAME = "exec-session"
"""The name of a session's thread, by which those threads are counted."""
EXIT_WAIT_MS = 200
"""The length of one wait for the supervisor of a closed session to exit."""
MAX_EXIT_WAITS = 50
"""The most times that the supervisor of a closed session is made to continue, and its command is killed."""
MAX_KEEPERS = 1_024
"""The most supervisors of one tenant that may outlast their sessions to keep detached processes."""
KEEPER_THREAD_NAME = "exec-keeper of {}"
"""The name of a keeper's thread, with a place for its tenant."""
KEEPER_WAIT_MS = 5_000
"""The length of one wait for a keeper to exit."""
LINGER_S = 2.0
"""How long the pipes may stay open after the command's exit, for a filter such as `tee`. Docker waits as long."""
MAX_LATE_BYTES = 4 * BURST_BYTES
"""The most output that is read after LINGER_S. It is more than the pipes hold, so that only a process that goes on
writing is cut off.
"""


class _Supervision:
    """What a session shares with the thread that runs its supervisor."""

    def __init__(self) -> None:
        self.may_stay = threading.Event()
        """Once this is set, the supervisor may outlast the session."""
        self.memory_watch = SessionWatch()
        self.task_pid = 0
        """The pid of the task's command; 0 in Docker Engine."""
        self.late_output: tuple[int, ...] = ()
        """The descriptors with which the supervisor takes over the output after the session. The thread closes them."""

    def has_task_ended(self) -> bool:
        if not self.task_pid:
            return False
        stat = stat_of(self.task_pid)
        return stat is None or stat.is_exiting


def _has_writers(pipes: Sequence[int]) -> bool:
    poll = select.poll()
    for pipe in pipes:
        poll.register(pipe, select.POLLHUP)
    return len(poll.poll(0)) < len(pipes)


def _start_supervisor(
    spawn: SpawnExec, targets: Targets, streams: tuple[int, int, int], control: int, supervision: _Supervision
) -> subprocess.Popen[bytes]:
    if targets.engine_name(spawn.launch):
        # The engine's client needs the installed packages, and variables such as DOCKER_HOST.
        argv = [sys.executable, "-X", "utf8", "-P", "-c", with_packages(PROGRAM.format("engine_supervisor"))]
        return _popen(Invocation(argv, dict(os.environ)), targets.engine_plan(spawn), streams, control)
    with targets.open(spawn.launch, spawn.pid) as target:
        plan = targets.plan(spawn, target)
        supervision.task_pid = target.pid
        if spawn.is_of_a_person and target.cgroup:
            supervision.memory_watch.enter(target.cgroup, spawn.launch.command)
        env = {SUPERVISED: spawn.launch.container_id}
        python = own_python("-c", with_packages(PROGRAM.format("supervisor")), env=env)
        return _popen(python, plan, streams, target.pidfd, control, *supervision.late_output)


def _popen(
    python: Invocation, plan: object, streams: tuple[int, int, int], *descriptors: int
) -> subprocess.Popen[bytes]:
    with os.fdopen(memfd_create("plan")) as file:
        os.pwrite(file.fileno(), json.dumps(plan, default=bytes.hex).encode(), 0)
        passed = (file.fileno(), *descriptors)
        stdin, stdout, stderr = streams
        return subprocess.Popen(
            [*python.argv, *map(str, passed)],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            pass_fds=passed,
            cwd="/",
            env=python.env,
            start_new_session=True,
        )


def _run_supervisor(
    spawn: SpawnExec, targets: Targets, streams: tuple[int, int, int], control: int, supervision: _Supervision
) -> None:
    """Start and reap the supervisor, or send the error in its place. Closes the given descriptors."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, control)
        try:
            process = stack.enter_context(_start_supervisor(spawn, targets, streams, control, supervision))
            exited = pidfd_open(process.pid)
        except (MesosActorError, OSError) as error:
            with contextlib.suppress(ConnectionError):  # the session is closed already
                os.write(control, json.dumps(f"cannot start the session: {error!s:.1000}").encode())
            return
        finally:
            for descriptor in {*streams, *supervision.late_output}:
                os.close(descriptor)
        stack.callback(os.close, exited)

        _await_end_of_session(exited, control)
        if supervision.may_stay.is_set():
            threading.current_thread().name = KEEPER_THREAD_NAME.format(spawn.launch.tenant)
            _await_keeper(process.pid, exited)
        else:
            _await_exit(process.pid, exited)


def _await_end_of_session(exited: int, control: int) -> None:
    poll = select.poll()
    poll.register(exited, select.POLLIN)
    poll.register(control, select.POLLHUP)
    poll.poll()


def _await_keeper(pid: int, exited: int) -> None:
    """Wait until the pidfd `exited` is readable. A supervisor that stayed stopped would miss the end of its task."""
    poll = select.poll()
    poll.register(exited, select.POLLIN)
    while not poll.poll(KEEPER_WAIT_MS):
        os.kill(pid, signal.SIGCONT)


def _await_exit(pid: int, exited: int) -> None:
    """Wait until the pidfd `exited` is readable. The supervisor misses the end of the session if it is stopped, or
    waits for a command that the task has stopped before its exec. So the command is killed here if the exit is late.

    A command on a file system that hangs may be unable to die. Its supervisor is then killed too, or a check that runs
    every few seconds would use up the threads of all sessions."""
    poll = select.poll()
    poll.register(exited, select.POLLIN)
    for _ in range(MAX_EXIT_WAITS):
        if poll.poll(EXIT_WAIT_MS):
            return
        kill_descendants(pid)
        os.kill(pid, signal.SIGCONT)
    os.kill(pid, signal.SIGKILL)


class SessionProcess(Streams):
    """An exec session that runs a command in a task's container. The constructor starts it without blocking. Raises
    CommandError or OSError if threads or descriptors are exhausted.
    """

    def __init__(self, spawn: SpawnExec, targets: Targets, send: Callable[[ExecResult], None]) -> None:
        def send_with_cause(result: ExecResult) -> None:
            is_last = result.wait_status is not None
            send(replace(result, is_cut_short=True) if is_last and self._is_cut_short else result)

        super().__init__(spawn.session, spawn.launch.tenant, send_with_cause)
        self._is_cut_short = False
        #: The command's wait status, while other processes keep its pipes open.
        self._lingering_status: int | None = None
        #: Whether the command has left processes that may still hold some of its output.
        self._has_left_writers = False
        self._pipes: tuple[int, ...] = ()
        self._late_bytes = 0
        self._spawn = spawn
        #: Open output descriptor -> whether it is stderr.
        self._outputs: dict[int, bool] = {}
        self._control = -1
        self._supervision = _Supervision()
        self._unread_notice = b""
        try:
            self._start(targets)
        except BaseException:
            self.close()
            raise

    def _start(self, targets: Targets) -> None:
        threads = [thread.name for thread in threading.enumerate()]
        if threads.count(THREAD_NAME) >= MAX_THREADS:
            raise CommandError(f"{MAX_THREADS} sessions are still starting or ending; try again")
        keepers = threads.count(KEEPER_THREAD_NAME.format(self._spawn.launch.tenant))
        if self._spawn.keeps_detached and keepers >= MAX_KEEPERS:
            raise CommandError(f"{keepers} sessions of the team have left processes on this host; end their tasks")

        self._control, control = self._own(*(end.detach() for end in socket.socketpair(type=socket.SOCK_SEQPACKET)))
        streams = self._open_streams()
        if self._spawn.keeps_detached and self._pipes:
            agent_reads, _ = self._own(*os.pipe())  # its other end is closed with the session
            self._supervision.late_output = (agent_reads, *(self._own(os.dup(pipe))[0] for pipe in self._pipes))
        arguments = (self._spawn, targets, streams, control, self._supervision)
        try:
            threading.Thread(target=_run_supervisor, args=arguments, name=THREAD_NAME, daemon=True).start()
        except RuntimeError as error:
            raise CommandError(str(error)) from None
        self._descriptors -= {*streams, control, *self._supervision.late_output}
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
        self._pipes = (out, err)
        return stdin, stdout, stderr

    def _on_supervisor(self) -> None:
        try:
            packet = os.read(self._control, MAX_PACKET_BYTES)
        except ConnectionResetError:
            return  # the supervisor exited with a signal unread; its last packet follows
        told = json.loads(packet) if packet else "the session's supervisor was killed; the exit status is unknown"
        if told != "":
            self._close(self._control)
        elif self._spawn.keeps_detached:
            self._supervision.may_stay.set()
        if told == CUT_SHORT:
            self._is_cut_short = True
            self.end(int(signal.SIGKILL))
        elif isinstance(told, str):
            self._answer(self._spawn.operation_id, told)
        elif self._spawn.keeps_detached and self._terminal < 0 and (self._is_looking or self._outputs):
            self._lingering_status = told
            self._has_left_writers = _has_writers(self._pipes)
            self._loop.call_later(LINGER_S, lambda: None if self._is_closed else self.end(told))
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
        self._watch_output(is_wanted=False)
        super()._read()

    def _on_output(self, status_before: int | None, found: tuple[bytes, bool] | str) -> None:
        if self._lingering_status is not None and not self._outputs:
            is_within_linger = self._wait_status is None
            if is_within_linger and self._has_left_writers and self._supervision.has_task_ended():
                self._is_cut_short = True
            self._wait_status = self._lingering_status
        if status_before is not None and not isinstance(found, str):
            self._late_bytes += len(found[0])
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
        assert self._reading is not None
        max_bytes = self._reading.max_bytes
        pipe_bytes = max_bytes if self._reading.may_wait else BURST_BYTES  # such reads come in bursts
        is_cut_off = self._spawn.keeps_detached and self._late_bytes > MAX_LATE_BYTES
        for descriptor in [] if is_cut_off else list(self._outputs):
            try:
                data = os.read(descriptor, max_bytes)
            except BlockingIOError:
                continue
            except OSError:
                data = b""  # EIO is a terminal's end of file
            is_stderr = self._outputs.pop(descriptor)
            if data:
                _widen_pipe(descriptor, pipe_bytes)
                self._outputs[descriptor] = is_stderr  # now last, so that neither stream starves the other
                return data, is_stderr
        return self._next_notice(max_bytes)

    def _next_notice(self, max_bytes: int) -> tuple[bytes, bool]:
        """Return the next notice about an OOM kill. Such a kill ends the session or makes its shell print, so a check
        after each output is enough.
        """
        has_terminal = self._terminal >= 0
        if not self._unread_notice and (notice := self._supervision.memory_watch.take_notice()):
            line = f"\r\nmesos-actor: {notice}\r\n" if has_terminal else f"mesos-actor: {notice}\n"
            self._unread_notice = line.encode()

        data = self._unread_notice[:max_bytes]
        self._unread_notice = self._unread_notice[max_bytes:]
        return data, bool(data) and not has_terminal
