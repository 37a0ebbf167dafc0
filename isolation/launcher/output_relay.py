"""Makes a task's standard output and error pipes, which a relay copies to their files. A task cannot empty a pipe by
opening /dev/stderr, and a pipe gives back-pressure for a slow reader.

The relay stops reading a pipe while the file holds `Program.output_capacity_bytes`, so every writer blocks. Rotation
makes space, and moves only what the reader has got (output/attached.py).

The relay is a fork of the launcher beside the container. So it needs no agent, counts towards none of the task's
limits, and still empties the pipes after the task was killed. Standard library only: the launcher imports this.
"""

import contextlib
import errno
import fcntl
import os
import select
import signal
import socket
import time
from collections.abc import Iterator
from typing import NamedTuple, NoReturn

from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.isolation.launcher.container import RELAY_KILLED, Container
from mesos_actor.isolation.launcher.output_note import find_loss, note_loss, note_orderly_end
from mesos_actor.isolation.launcher.process_names import RELAY_NAME
from mesos_actor.isolation.launcher.program import UNLIMITED_BYTES, Program
from mesos_actor.isolation.launcher.spawn import close_descriptors
from mesos_actor.isolation.output_pipes import PIPE_READ_BYTES
from mesos_actor.isolation.spawn_errors import step

CAPACITY_LINK = ".output.capacity"
"""The name of a symbolic link in the sandbox, whose text overrides `Program.output_capacity_bytes`. Unlike a file, a
link fits on a full disk.
"""
LEAST_PAUSE_MS = 5
"""The shortest interval at which a relay checks whether a full file has space again."""
MOST_PAUSE_MS = 200
"""The longest interval at which a relay checks whether a full file has space again."""
FINISH_S = 30.0
"""How long a container's exit waits for its relay after a kill. Without one it waits, as a blocked writer would."""
ADOPTED_FINISH_S = 1.0
"""How long a container's exit waits for the relay of an earlier launcher. That wait blocks the launcher."""
_FINISH = signal.SIGUSR1
_STARTING = "start the relay of the task's output"


def stored_bytes(file: os.stat_result) -> int:
    """Return a file's size without the holes that rotation has punched."""
    return min(file.st_size, file.st_blocks * 512)


class _Stream(NamedTuple):
    name: str
    pipe: int
    file: int


def _has_space(stream: _Stream, sandbox: int, capacity_bytes: int) -> bool:
    """Whether the stream's file is below its capacity. A file that the task has moved or removed is never full, because
    nobody would make space in it.
    """
    with contextlib.suppress(OSError, ValueError):  # usually there is no link
        capacity_bytes = int(os.readlink(CAPACITY_LINK, dir_fd=sandbox))

    file = os.fstat(stream.file)
    if stored_bytes(file) < capacity_bytes:
        return True
    try:
        return not os.path.samestat(file, os.lstat(stream.name, dir_fd=sandbox))
    except OSError:
        return True


def _copy(stream: _Stream, is_last: bool) -> None:
    """Copy a piece or, with `is_last`, all that the pipe holds. Raises OSError."""
    size_bytes = fcntl.fcntl(stream.pipe, fcntl.F_GETPIPE_SZ) if is_last else PIPE_READ_BYTES
    try:
        data = os.read(stream.pipe, size_bytes)
    except BlockingIOError:
        return
    while data:
        data = data[os.write(stream.file, data) :]


def _relay(streams: list[_Stream], sandbox: int, capacity_bytes: int, finish: int) -> int:
    """Copy until the pipes have no writers, or `finish` is readable. Returns the errno of a failed write, or 0. With
    a waiting reader, the pipe of such a write is closed, which is the only way to tell its writers. Without one the
    task goes on, since a service must outlast a disk that was full for a moment."""
    launcher = os.getppid()
    failure = 0
    pause_ms = LEAST_PAUSE_MS
    while streams:
        full = [stream for stream in streams if not _has_space(stream, sandbox, capacity_bytes)]
        poll = select.poll()
        poll.register(finish, select.POLLIN)
        for stream in streams:
            poll.register(stream.pipe, 0 if stream in full else select.POLLIN)
        ready = dict(poll.poll(pause_ms if full else None))
        pause_ms = LEAST_PAUSE_MS if ready else min(pause_ms + 1, MOST_PAUSE_MS)

        for stream in [stream for stream in streams if stream.pipe in ready or finish in ready]:
            is_last = finish in ready or bool(ready[stream.pipe] & select.POLLHUP)
            try:
                _copy(stream, is_last)
            except OSError as error:
                failure = error.errno or errno.EIO
                note_loss(error, dir_fd=sandbox)
                is_last |= capacity_bytes != UNLIMITED_BYTES
            if is_last:
                os.close(stream.pipe)
                streams.remove(stream)
                try:
                    os.close(stream.file)
                except OSError as error:  # NFS tells of a full disk only now
                    failure = error.errno or errno.EIO

    if not failure and os.getppid() != launcher:
        note_orderly_end(sandbox)
    return failure


def _take_redirections(streams: list[_Stream], from_task: socket.socket) -> None:
    """Until the task's exec, take the files that replace those of its sandbox. Raises OSError."""
    while True:
        number, files, _, _ = socket.recv_fds(from_task, 1, 1)
        if not files:
            return
        os.dup2(files[0], streams[number[0] - 1].file)
        os.close(files[0])


def _become_relay(program: Program, from_task: socket.socket) -> NoReturn:
    """The forked child, in which _FINISH is blocked. Its exit code is an errno."""
    code = errno.EIO
    try:
        os.setsid()
        signal.set_wakeup_fd(-1)
        close_descriptors(from_task.fileno())
        write_file("/proc/self/comm", RELAY_NAME.encode())
        finish, wake = os.pipe2(os.O_NONBLOCK)
        signal.signal(_FINISH, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
        signal.set_wakeup_fd(wake)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [_FINISH])

        sandbox = os.open(program.cwd, os.O_RDONLY | os.O_DIRECTORY)
        _, descriptors, _, _ = socket.recv_fds(from_task, 1, 4)
        if not descriptors:  # the launch has failed
            os._exit(0)
        streams = list(map(_Stream, (program.out, program.err), descriptors[::2], descriptors[1::2]))
        with contextlib.suppress(OSError):  # only `await_adopted` needs the lock
            fcntl.flock(sandbox, fcntl.LOCK_SH | fcntl.LOCK_NB)
        if os.geteuid() == 0:  # root's writes could exceed a quota. The task still cannot signal or trace us.
            os.seteuid(os.fstat(streams[0].file).st_uid)

        _take_redirections(streams, from_task)
        code = _relay(streams, sandbox, program.output_capacity_bytes, finish)
    finally:
        os._exit(code)


def await_adopted(container: Container) -> None:
    """Wait briefly for the relay that an adopted container may have. That ends once its pipes have no writers."""
    until_s = time.monotonic() + ADOPTED_FINISH_S
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:  # the sandbox is gone
        sandbox = os.open(container.cwd, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        stack.callback(os.close, sandbox)
        while time.monotonic() < until_s:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(sandbox, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            time.sleep(LEAST_PAUSE_MS / 1_000)


class OutputRelays:
    """Manages a launcher's relay processes, which copy tasks' output from pipes to files. Times are on the monotonic
    clock.
    """

    def __init__(self) -> None:
        #: By the relay's pid, until that is reaped.
        self.containers: dict[int, Container] = {}
        #: The relays that are still awaited.
        self._pids: dict[Container, int] = {}
        self._deadlines_s: dict[Container, float] = {}

    @contextlib.contextmanager
    def start(self, container: Container, program: Program) -> Iterator[int]:
        """Start a relay, and yield the socket for `spawn`. Raises SpawnError."""
        with step(_STARTING):
            to_relay, from_task = socket.socketpair()
        with to_relay, from_task:
            self.take_over(container, program, from_task)
            yield to_relay.fileno()

    def take_over(self, container: Container, program: Program, from_task: socket.socket) -> None:
        """Start a relay for the pipes and files that arrive on a socket. Raises SpawnError."""
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [_FINISH])
        try:
            with step(_STARTING):
                pid = os.fork()
            if pid == 0:
                _become_relay(program, from_task)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

        self.containers[pid] = container
        self._pids[container] = pid

    def pid_of(self, container: Container) -> int:
        """Return the container's relay; 0 if it has none any more."""
        return self._pids.get(container, 0)

    def finish(self, container: Container) -> bool:
        """Have the relay of a container without processes empty its pipes. Returns whether nothing is left to await."""
        pid = self._pids.get(container)
        if pid is None:
            return True

        os.kill(pid, _FINISH)
        os.kill(pid, signal.SIGCONT)
        if container.is_end_wanted:
            self._deadlines_s.setdefault(container, time.monotonic() + FINISH_S)
        return False

    def on_reaped(self, pid: int, wait_status: int) -> Container:
        """Note a relay's end, and return its container."""
        container = self.containers.pop(pid)
        self._deadlines_s.pop(container, None)
        code = os.waitstatus_to_exitcode(wait_status)
        if self._pids.pop(container, None) and code:
            container.output_loss = os.strerror(code) if code > 0 else RELAY_KILLED
        return container

    def on_ended(self, container: Container) -> None:
        """Kill a relay that is left. A container whose output is incomplete gets a note, and does not succeed."""
        self._kill(container)
        container.output_loss = container.output_loss or find_loss(container.cwd)
        container.note_lost_output()

    def next_time(self) -> float | None:
        """When `take_overdue` is due."""
        return min(self._deadlines_s.values(), default=None)

    def take_overdue(self, now_s: float) -> list[Container]:
        """Give up the relays that do not finish, and return their containers."""
        overdue = [container for container, deadline_s in self._deadlines_s.items() if deadline_s <= now_s]
        for container in overdue:
            self._kill(container)
            container.output_loss = f"it could not be written within {FINISH_S:.0f} s"
        return overdue

    def _kill(self, container: Container) -> None:
        self._deadlines_s.pop(container, None)
        if pid := self._pids.pop(container, None):
            os.kill(pid, signal.SIGKILL)
