"""Forks our Python workers from zygotes (isolation/zygote.py), where nothing but speed and memory differs from an exec.

There is a zygote for each interpreter, module and environment, apart from the variables that name the task. Only
workers of the launcher's own user without confinement qualify: an exec is what leaves another user's memory and another
root's files behind. The zygote's child forks again and exits, so that the launcher, a subreaper, becomes the worker's
parent and supervises it like any other command. Whenever a zygote fails, the worker is executed.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Set

from ...protocol.environment import FORKABLE, PYTHON
from ..portable_calls import pidfd_open, spawn_in_session
from ..spawn_errors import SpawnError, step
from ..zygote import request_fork, serve, show_as
from .lease import LEASE
from .program import SUPERVISION_FIELDS, Program, decode_program, encode_program
from .spawn import OUTPUT_FLAGS, enter_cgroup, spawn
from .wire import pack, unpacker

ZYGOTE_FIELDS = SUPERVISION_FIELDS | {"argv", "env", "cwd", "out", "err", "cgroup"}
"""What `_become` carries out. A worker that sets any other field is executed."""

MAX_ZYGOTES = 8
START_LIMIT_S = 10.0
LOOK_AGAIN_S = 0.01
"""How long launches wait for a zygote's imports, and how often the launcher looks meanwhile."""
FORK_LIMIT_S = 1.0
"""How long the launcher waits for a fork, which takes milliseconds."""
IDLE_S = 60.0
"""A zygote ends once it has had no worker for a whole period of this length. A failed one is not retried earlier."""

_PROGRAM = f"import sys; del sys.path[0]; from {__name__} import main; main()"
_Key = tuple[str, str, frozenset[tuple[str, str]]]
"""The interpreter, the module, and the variables."""


def _key_of(program: Program) -> _Key | None:
    """Return what a zygote must have in common with `program`; None if that needs an exec."""
    name = program.argv[3] if len(program.argv) > 3 else ""
    if not name.startswith(FORKABLE) or PYTHON not in program.env:
        return None
    if program.is_of_a_team or not program.sets_only(ZYGOTE_FIELDS):
        return None
    if any(variable.startswith(("PYTHON", "LD_")) for variable in program.env):  # they may name files of the sandbox
        return None
    shared = frozenset(pair for pair in program.env.items() if not pair[0].startswith("MESOS_"))
    return program.env[PYTHON], name.removeprefix(FORKABLE), shared


def has_zygote(program: Program) -> bool:
    """Whether `program` can be forked from a zygote."""
    return _key_of(program) is not None


class _Zygote:
    def __init__(self, control: socket.socket) -> None:
        self.control = control
        #: 0 once it has ended or failed.
        self.pid = 0
        self.is_starting = True
        self.due_s = time.monotonic() + START_LIMIT_S
        #: The workers that ran at the last look, or were forked since.
        self.workers: set[int] = set()


class Zygotes:
    """A launcher's zygotes. Times are on the monotonic clock."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._zygotes: dict[_Key, _Zygote] = {}
        #: Our children that are zygotes. Whoever reaps one removes it.
        self.pids: set[int] = set()

    def must_wait(self, program: Program) -> bool:
        """Return whether the zygote of `program` is still starting. Starts it if there is none."""
        if (key := _key_of(program)) is None:
            return False
        if key not in self._zygotes and len(self._zygotes) < MAX_ZYGOTES:
            with contextlib.suppress(OSError, ValueError):  # the exec will fail too, and tell the task why
                self._start(key)
        return key in self._zygotes and self._zygotes[key].is_starting

    def _start(self, key: _Key) -> None:
        python, module, variables = key
        ours, theirs = socket.socketpair()
        with theirs, contextlib.ExitStack() as on_error:
            zygote = _Zygote(on_error.enter_context(ours))
            actions = [(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0)]
            reset = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}
            zygote.pid = spawn_in_session(python, [python, "-c", _PROGRAM, module], dict(variables), actions, reset)
            on_error.pop_all()
        ours.settimeout(0)
        self._zygotes[key] = zygote
        self.pids.add(zygote.pid)

    def spawn(self, program: Program, stdin: int = -1) -> tuple[int, int]:
        """Like `spawn.spawn`, but from a zygote if one is ready for `program`."""
        if (key := _key_of(program)) is None or (zygote := self._zygotes.get(key)) is None or not zygote.pid:
            return spawn(program, stdin)

        LEASE.check(program.lease)
        try:
            with request_fork(zygote.control) as connection:
                connection.settimeout(FORK_LIMIT_S)
                pid = int(connection.recv(32))
                # The child runs nothing until it has all of this, so after an error the exec is the only run.
                connection.sendall(pack(encode_program(program)))
                connection.settimeout(None)
                zygote.workers.add(pid)
                return pid, connection.detach()
        except (OSError, ValueError):
            self._say(f"the zygote of {key[1]} is out of date or does not answer; the next worker gets a new one")
            self._end(self._zygotes.pop(key))
            return spawn(program, stdin)

    def next_time(self) -> float | None:
        """When `on_time` is due."""
        times = (
            time.monotonic() + LOOK_AGAIN_S if zygote.is_starting else zygote.due_s for zygote in self._zygotes.values()
        )
        return min(times) if self._zygotes else None

    def on_time(self, now_s: float, running: Set[int]) -> None:
        """Notice the zygotes that have started, and end the idle ones. `running` has the pids of all commands."""
        for key, zygote in list(self._zygotes.items()):
            if zygote.is_starting:
                self._look_at_start(zygote, now_s)
            elif now_s >= zygote.due_s and zygote.workers:
                zygote.workers = {pid for pid in zygote.workers if pid in running}
                zygote.due_s = now_s + IDLE_S
            elif now_s >= zygote.due_s:
                self._end(self._zygotes.pop(key))

    def _look_at_start(self, zygote: _Zygote, now_s: float) -> None:
        try:
            is_ready = bool(zygote.control.recv(1))
        except BlockingIOError:
            if now_s < zygote.due_s:
                return
            is_ready = False
        zygote.is_starting = False
        zygote.due_s = now_s + IDLE_S
        if not is_ready:
            self._say(f"zygote {zygote.pid} did not start; its workers are executed")
            self._end(zygote)

    def clear(self) -> None:
        """End all zygotes. Their workers go on."""
        while self._zygotes:
            self._end(self._zygotes.popitem()[1])

    def _end(self, zygote: _Zygote) -> None:
        zygote.control.close()
        if zygote.pid in self.pids:  # not reaped yet, so the pid cannot have been reused
            os.kill(zygote.pid, signal.SIGKILL)
        zygote.pid = 0


# -- in the zygote, and in its children -------------------------------------------------------------------------------


def main() -> None:
    """Be the zygote of the module that the argument names, with the control socket as standard input. Returns only in a
    worker, when the module has run."""
    import runpy

    from ...transport.codec import build_frame_decoder

    os.chdir("/")
    module = sys.argv[1]
    installed = _installed()
    runpy.run_module(module)  # not as `__main__`, so it only imports
    build_frame_decoder()
    if len(os.listdir("/proc/self/task")) > 1:  # noqa: PTH208
        sys.exit(f"importing {module} has started a thread, which a fork would lose")
    show_as([sys.executable, "-m", __name__])
    control = socket.socket(fileno=os.dup(0))
    control.send(b".")
    with serve(control, lambda: _installed() == installed) as connection:
        program = _receive_program(connection)
        try:
            _become(program, module)
        except SpawnError as error:
            connection.sendall(f"{error.reason}\0{error.text}".encode(errors="replace"))
            os._exit(127)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


def _installed() -> list[int]:
    """Return what changes when a package is installed or removed."""
    return [os.stat(path).st_mtime_ns for path in sys.path if os.path.exists(path)]  # noqa: PTH110, PTH116


def _receive_program(connection: socket.socket) -> Program:
    """Become the launcher's child, tell it our pid, and return what it sends. Exits if it has given up."""
    parent = pidfd_open(os.getpid())
    if os.fork():
        os._exit(0)
    select.select([parent], [], [])
    os.close(parent)
    reader = unpacker()
    with contextlib.suppress(ConnectionError):
        connection.sendall(b"%d" % os.getpid())
        while data := connection.recv(4096):
            reader.feed(data)
            for fields in reader:
                return decode_program(fields)
    os._exit(0)


def _become(program: Program, module: str) -> None:
    """Give this process all that `spawn` and the interpreter's start give an executed worker. Raises SpawnError."""
    os.setsid()
    if program.cgroup:
        enter_cgroup(program.cgroup)
    with step(f"enter the sandbox {program.cwd!r} and open {program.out} and {program.err} there", "sandbox"):
        os.chdir(program.cwd)
        streams = ((os.devnull, os.O_RDONLY), (program.out, OUTPUT_FLAGS), (program.err, OUTPUT_FLAGS))
        for number, (name, flags) in enumerate(streams):
            os.dup2(opened := os.open(name, flags, 0o644), number)
            os.close(opened)
    sys.path.insert(0, os.getcwd())  # noqa: PTH109
    sys.argv[1:] = program.argv[4:]
    sys.orig_argv = [sys.executable, "-m", module, *sys.argv[1:]]
    with step("set the environment"):
        os.environ.update(program.env, PWD=sys.path[0])
        show_as(sys.orig_argv)  # last, because `exec` takes the container's id in /proc for a complete start
