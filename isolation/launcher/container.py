"""The launcher's state for one container, and its conversion to and from exit log records.

Each record is an array that starts with its kind and, except for `boot`, the container id:
`boot` id · `intent` cwd [cgroup] [fed] · `fed` · `started` pid first_ticks last_ticks · `kill` grace_ms · `main` code ·
`relays` · `stops` signal · `copier` pid last_ticks · `exited` code killed text · `forget`. `intent` is written before
the spawn, so a launcher crash cannot leave an unrecorded process. Standard library only: the launcher imports this.

The launcher owns the pipe to a command's standard input because it outlives the agent: the command sees no EOF when the
agent restarts, and the sender resumes at the counted offset. Nothing is buffered; the sender resends what did not fit.
A task can hold the pipe's lock for any time, and even a non-blocking write or a close waits for it. So a thread makes
these calls on a **guarded** pipe.
"""

import _thread  # see exit_log.py
import contextlib
import errno
import fcntl
import os
import resource
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.exit_log import records_of
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.launcher.stopping import is_any_alive
from mesos_actor.isolation.launcher.wire import LOG_NAME
from mesos_actor.isolation.spawn_errors import SpawnError

PIPE_BYTES = 256 << 10
"""The requested pipe capacity. It stays at 64 KiB if the kernel refuses (fs.pipe-user-pages-soft)."""
SPARE_SHARE = 2
"""The divisor of the soft limit on descriptors that gives the number which input pipes leave free."""
PATIENCE_S = 0.005
"""How long a write to a guarded pipe is awaited. The sender learns of a later one when it sends the data again."""

ENDED_WITH_LAUNCHER = "the launcher that held its standard input has died, so the input was cut short"
RELAY_KILLED = "its relay was killed"
NO_INPUT = "it was launched without a standard input that can be written to"


def _copy_above(descriptor: int, soft: int, hard: int) -> int:
    """Return a copy of `descriptor` between the two limits on open files. The soft limit is raised only meanwhile,
    because tasks inherit it. Raises OSError if there is no space."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        return fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, soft)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


class InputPipe:
    """The launcher's pipe to the standard input of one command. `reader` is the command's end until `started` was
    called.
    """

    __slots__ = ("_busy", "_writer", "ended", "reader", "taken_bytes")

    def __init__(self, is_guarded: bool = False) -> None:
        """Raises OSError, also if too few descriptors would be left for the launcher's other work."""
        #: Held while a thread uses the guarded pipe.
        self._busy = _thread.allocate_lock() if is_guarded else None
        self.reader, self._writer = os.pipe2(os.O_CLOEXEC)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if (low := self._writer) > soft - soft // SPARE_SHARE:
            try:
                self._writer = _copy_above(low, soft, hard)
            except OSError, ValueError:  # ValueError: the hard limit is above fs.nr_open
                os.close(self.reader)
                text = f"the launcher may open {hard} files; raise the agent's hard `ulimit -n`"
                raise OSError(errno.EMFILE, text) from None
            finally:
                os.close(low)
        os.set_blocking(self._writer, False)
        with contextlib.suppress(OSError):
            fcntl.fcntl(self._writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        #: Total bytes written to the pipe.
        self.taken_bytes = 0
        #: All input was delivered, or the command stopped reading.
        self.ended = False

    def started(self) -> None:
        """Close our copy of the read end, after the command has started or failed to start."""
        os.close(self.reader)
        self.reader = -1

    def write(self, offset_bytes: int, data: bytes, end: bool) -> None:
        """Write as much of `data` as fits; it starts at `offset_bytes` in the stream. Skips bytes already written and
        ignores data after a gap. `end`: the stream ends with `data`."""
        if self._busy is None:
            self._write(offset_bytes, data, end)
        elif not self.ended and self._busy.acquire(blocking=False):
            is_started = self._on_thread(lambda: self._write(offset_bytes, data, end))
            if not is_started or self._busy.acquire(timeout=PATIENCE_S):
                self._busy.release()

    def _on_thread(self, work: Callable[[], None]) -> bool:
        """Start a thread that calls `work` and then releases `_busy`. Returns False if the host allows no thread."""

        def working() -> None:
            assert self._busy is not None
            try:
                work()
            finally:
                self._busy.release()

        try:
            _thread.start_new_thread(working, ())
        except RuntimeError:
            return False
        return True

    def _write(self, offset_bytes: int, data: bytes, end: bool) -> None:
        begin = self.taken_bytes - offset_bytes
        if self.ended or not 0 <= begin <= len(data):
            return
        try:
            if begin < len(data):
                self.taken_bytes += os.write(self._writer, memoryview(data)[begin:])
        except BlockingIOError:
            return
        except BrokenPipeError:
            self._close()
            return
        if end and self.taken_bytes == offset_bytes + len(data):
            self._close()

    def close(self) -> None:
        """Close the pipe. The command sees EOF after reading the remaining data."""
        busy = self._busy

        def after_the_write() -> None:
            assert busy is not None
            busy.acquire()
            self._close()

        self.ended = True
        if busy is None or self._writer < 0 or not self._on_thread(after_the_write):
            self._close()

    def _close(self) -> None:
        writer = self._writer
        self._writer = -1
        self.ended = True
        if writer >= 0:
            os.close(writer)


class Container:
    """The launcher's state for one container. `main_gone`: the main process has exited. `ended`: all its processes have
    exited.
    """

    def __init__(self, container_id: str, cwd: str, cgroup: str = "") -> None:
        self.id = container_id
        self.cwd = cwd
        #: The cgroup directory. If empty, the container's processes are identified heuristically.
        self.cgroup = cgroup
        #: The open cgroup.events while other processes outlive the main one; else -1.
        self.emptying = -1
        #: Whether the container has a standard input that is not fully delivered yet.
        self.fed = False
        #: The standard input pipe; None if there is none or it belonged to a previous launcher.
        self.input: InputPipe | None = None
        #: The main process, leader of its session; 0: none was started.
        self.pid = 0
        #: In a reused container, the parent of the main process, which may not have told `pid` yet; else 0.
        self.runner = 0
        self.reuse_key = b""
        #: The pipe on which the main process reports its start; -1 once it has.
        self.report = -1
        #: Why the main process could not execute the command.
        self.failure: SpawnError | None = None
        #: The range of the process's start time, in clock ticks since boot. With the pid, it identifies the process.
        self.times: tuple[int, int] = (0, 0)
        #: Monotonic time of the start by this launcher; else 0.
        self.started_s = 0.0
        #: Started by a former launcher, so it is not our child.
        self.adopted = False
        self.pidfd = -1
        #: The relay or runner that copies its output, and the latest time of that process's start; (0, 0): none.
        self.copier: tuple[int, int] = (0, 0)
        #: Why some of its output is lost.
        self.output_loss = ""
        #: Whether a kill was asked for, even if it came too late for the command to count as `killed`.
        self.is_end_wanted = False
        #: Whether only the main process gets TERM, because it relays the container's own stop signal to the command.
        self.relays = False
        #: The signal that a kill sends to the command alone (stopping.py); 0: TERM to all processes.
        self.stop_signal = 0
        #: The processes that got it. The others have no reason to end, so they are not given the grace period.
        self.stopping: dict[int, tree.Stat] = {}
        #: The program that runs before a kill (stop_hooks.py).
        self.stop_hook: Program | None = None
        #: Whether a kill was requested.
        self.killed = False
        #: Monotonic time at which the remaining processes get KILL; None if no kill is scheduled.
        self.deadline: float | None = None
        #: Exit status, or a negative signal number; None: not ended, or not knowable.
        self.code: int | None = None
        self.main_gone = False
        self.main_noted = False
        self.ended = False
        self.text = ""
        #: Children of the launcher that belong to this container, beside the main process.
        self.strays: set[int] = set()
        #: Processes that we lack permission to signal. They are not waited for.
        self.spared: set[int] = set()
        #: The programs that were killed because the command had ended by itself; None: nothing was.
        self.leftovers: list[str] | None = None
        #: The sums of `add_usage`, in the order of its arguments; empty: unknown.
        self.used: list[int] = []

    def add_usage(self, cpu_us: int, peak_bytes: int, file_io_bytes: int) -> None:
        """Count a reaped process, with the descendants that it has waited for. Of the peaks, the largest counts."""
        before_us, before_peak_bytes, before_io_bytes = self.used or (0, 0, 0)
        self.used = [before_us + cpu_us, max(before_peak_bytes, peak_bytes), before_io_bytes + file_io_bytes]

    @property
    def command_pid(self) -> int:
        """The main process once it has executed the command; else 0."""
        return max(0, self.pid) if self.report < 0 and self.failure is None else 0

    @property
    def is_starting(self) -> bool:
        """Whether this launcher has begun to start the command, and has no report yet that it was executed."""
        return not (self.ended or self.adopted) and (self.report >= 0 or not self.pid)

    def is_due(self) -> bool:
        """Whether to kill the remaining processes now: the grace period has expired, or nobody needs one."""
        if self.deadline is None or self.deadline <= time.monotonic():
            return True
        return bool(self.stopping) and not is_any_alive(self.stopping)

    def described(self) -> dict[str, Any]:
        """The container's entry in a `listed` message."""
        pid = max(0, self.pid) or self.runner  # an agent takes a container without one for never started
        known = {"id": self.id, "pid": pid, "ended": self.ended, "code": self.code}
        return known | {"killed": self.killed, "text": self.text, "used": self.used}

    def exit_event(self) -> dict[str, Any]:
        return {
            "k": "exited",
            "id": self.id,
            "code": self.code,
            "killed": self.killed,
            "text": self.text,
            "used": self.used,
        }

    def note_lost_output(self) -> None:
        """At the end: if output is lost, add a note, and take a success away."""
        if not self.output_loss:
            return
        self.note(f"some of its output is lost: {self.output_loss}")
        # Such an end is no failure of the command's own.
        has_ended_with_relay = self.output_loss == RELAY_KILLED and self.code in (-signal.SIGKILL, -signal.SIGPIPE)
        if self.code == 0 or (has_ended_with_relay and not self.killed):
            self.code = None

    def note(self, text: str) -> bool:
        """Add a note to the exit report. Returns whether it is new."""
        if text in self.text:
            return False
        self.text = f"{self.text}; {text}" if self.text else text
        return True

    def intent(self) -> list[Any]:
        """The record to write before spawning the process."""
        if self.fed:
            return ["intent", self.id, self.cwd, self.cgroup, True]
        return ["intent", self.id, self.cwd, self.cgroup] if self.cgroup else ["intent", self.id, self.cwd]

    def records(self) -> Iterator[list[Any]]:
        """The records from which `replay` rebuilds this container."""
        yield self.intent()
        if self.ended:
            yield ["exited", self.id, self.code, self.killed, self.text, *self.used]
            return
        yield ["started", self.id, self.pid, *self.times]
        if self.copier[0]:
            yield ["copier", self.id, *self.copier]
        if self.relays:
            yield ["relays", self.id]
        if self.stop_signal:
            yield ["stops", self.id, self.stop_signal]
        if self.killed:
            left_s = max(0.0, (self.deadline or 0.0) - time.monotonic())
            yield ["kill", self.id, int(left_s * 1000)]
        if self.main_gone:
            yield ["main", self.id, self.code]


def replay(records: Iterable[list[Any]]) -> tuple[dict[str, Container], dict[str, str]]:
    """Rebuild state from `records`. Returns the containers and the boot in which each was launched, both by id.

    Kill grace periods restart. A `boot` record with an empty id marks a gap; later records may refer to containers
    whose first record was lost.
    """
    containers: dict[str, Container] = {}
    boots: dict[str, str] = {}
    boot = ""
    damaged = False
    for kind, key, *rest in records:
        if kind == "boot":
            boot = key
            damaged = damaged or not boot
        elif kind == "forget":
            containers.pop(key, None)
        elif kind == "intent":
            containers[key] = Container(key, *rest[:2])
            containers[key].fed = len(rest) > 2
            boots[key] = boot
        elif key in containers or (damaged and kind in ("started", "exited")):
            if key not in containers:
                containers[key] = Container(key, "")
                boots[key] = boot
            _apply(containers[key], kind, rest)
    return containers, boots


def _apply(container: Container, kind: str, rest: list[Any]) -> None:
    if kind == "started":
        container.pid = rest[0]
        container.times = (rest[1], rest[2])
    elif kind == "kill":
        container.killed = True
        container.deadline = time.monotonic() + rest[0] / 1000
    elif kind == "copier":
        container.copier = (rest[0], rest[1])
    elif kind == "relays":
        container.relays = True
    elif kind == "stops":
        container.stop_signal = rest[0]
    elif kind == "fed":
        container.fed = False
    elif kind == "main":
        container.main_gone = True
        container.main_noted = True
        container.code = rest[0]
    elif kind == "exited":
        container.code, container.killed, container.text, *container.used = rest
        container.main_gone = True
        container.ended = True


def running_in(directory: str) -> list[str]:
    """The ids of containers recorded as running in this boot by the launcher log in `directory`. Empty if there is no
    readable log. Read-only."""
    try:
        with open(f"{directory}/{LOG_NAME}", "rb") as file:
            containers, boots = replay(records_of(file.read()))
    except OSError:
        return []
    return [name for name, container in containers.items() if not container.ended and boots[name] == tree.boot_id()]


def signal_one(container: Container, pid: int, stat: tree.Stat, number: int, say: Callable[[str], None]) -> bool:
    """Signal one process of the container. Returns False if it changed user and is no longer waited for."""
    if number == signal.SIGTERM and container.relays and pid != container.pid:
        return True
    try:
        tree.signal_if_same(pid, stat, number)
    except PermissionError:
        container.spared.add(pid)
        text = f"process {pid} took another user's identity and cannot be killed"
        if container.note(text):
            say(f"{container.id}: {text}")
        return False
    return True
