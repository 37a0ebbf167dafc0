"""A worker of `ClusterExecutor`: hands pickled calls to processes of its own and reports what they return or raise.

Started by an agent as `python -m mesos_actor.call_worker`. The pickles come from the user's own client, in task data
or over the lane; no actor ever unpickles one, and neither does this process. Each slot has a process for its calls,
which is restarted if it exits, so that a call that crashes, is killed or leaves threads behind affects no other call.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import queue
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from functools import partial
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from ....actors.executor import Executor
from ....isolation.launcher.process_tree import boot_id
from ....protocol import environment
from ....protocol.errors import LocalError
from ....protocol.ids import TaskId
from ....protocol.messages.values import Task
from ....protocol.task_state import TaskState
from ....runtime.credentials import secrets_with_key
from ....runtime.session import run_executor
from .files import FETCH, CallFiles, modules_path
from .lane_server import LaneServer
from .process import Setup
from .wire import (
    ADDRESS,
    BEGUN,
    BEGUN_LINE_BYTES,
    CALLS,
    ENDED,
    FORGET,
    MODULES,
    PIECE,
    RELAYED,
    RESULTS,
    RETIRE,
    WRONG_PYTHON,
    CallData,
    WorkerSettings,
    begun_line,
)

TELL_RUNNING_AFTER_S = 0.5
"""Shorter calls skip the RUNNING update, which saves persisting, forwarding and acknowledging it."""
MAX_MESSAGE_CHARS = 500
KILL = "kill/"
"""Prefix of the timer that kills a call after its grace period; the task id follows."""
TERMINATE = "terminate/"
"""Prefix of the timer that sends SIGTERM to a lease's process; the task id follows."""
DRAIN_S = 0.25
"""How long the running call of a killed lease may go on before SIGTERM, so that short calls are not lost."""
NOT_BEGUN = "the call was ended before it began"
MAX_FALSE_STARTS = 3
"""A call fails after this many processes have exited before starting it."""


class CallOutcome(NamedTuple):
    """Posted by a slot when a call ends. `result` is forwarded; `line` describes an exception or a missing result."""

    task_id: TaskId
    result: bytes
    line: str


class LeaseReady(NamedTuple):
    """Posted when a lease's process waits for its first batch."""

    task_id: TaskId


def prepare(sandbox: Path, slots: int = 1) -> None:
    """Create the files and directories that call processes use."""
    for name in (RESULTS, CALLS, MODULES):
        (sandbox / name).mkdir(exist_ok=True)
    (sandbox / BEGUN).touch()
    with (sandbox / BEGUN).open("r+b") as lines:
        lines.seek(slots * BEGUN_LINE_BYTES)
        lines.write(begun_line(boot_id()))


def _send_descriptor(connection: Connection, descriptor: int) -> None:
    """Pass a descriptor to the process. multiprocessing's `send_handle` has its own protocol, which differs in 3.14."""
    with socket.fromfd(connection.fileno(), socket.AF_UNIX, socket.SOCK_STREAM) as channel:
        socket.send_fds(channel, [b"\0"], [descriptor])


class CallProcess:
    """The worker's handle on one slot's process. `modules` is the directory of the submitter's modules. Raises OSError
    if the process cannot be started."""

    def __init__(self, sandbox: Path, slot: int, settings: WorkerSettings, modules: Path | None) -> None:
        self.modules = modules
        self._begun = sandbox / BEGUN
        self._slot = slot
        self._reaping = threading.RLock()
        self._connection, theirs = multiprocessing.Pipe()
        with theirs:
            number = theirs.fileno()
            # Use a new process group, so that a call's children are terminated with it.
            self._process = subprocess.Popen(
                [sys.executable, "-m", "mesos_actor.features.calls.shell.process", str(number)],
                stdin=subprocess.DEVNULL,
                pass_fds=[number],
                process_group=0,
                cwd=sandbox,
                env=_environment(settings, modules),
            )
        self._ended = os.pidfd_open(self._process.pid)
        self.ending = ""
        self._send(msgspec.msgpack.encode(Setup(str(sandbox), slot, settings, os.getpid())))

    def run(self, task_id: TaskId, data: bytes, descriptors: Sequence[int] = ()) -> CallOutcome | None:
        """Run a call and return its outcome, or None if the process exited before starting it (see `ending`).
        A lease is run like one call, and needs its `descriptors`."""
        self._send(task_id.encode())
        self._send(data)
        with contextlib.suppress(EOFError, OSError):
            for descriptor in descriptors:
                _send_descriptor(self._connection, descriptor)
            if self._connection in wait([self._connection, self._ended]):
                line = self._connection.recv_bytes().decode()
                return CallOutcome(task_id, self._connection.recv_bytes(), line)
        self.close()
        return CallOutcome(task_id, ENDED, f"the call's process {self.ending}") if self._has_begun(task_id) else None

    def _send(self, data: bytes) -> None:
        """Send data, ignoring errors: `run` detects a process that has exited."""
        with contextlib.suppress(OSError):
            self._connection.send_bytes(data)

    def _has_begun(self, task_id: TaskId) -> bool:
        with self._begun.open("rb") as lines:
            lines.seek(self._slot * BEGUN_LINE_BYTES)
            return lines.read(BEGUN_LINE_BYTES) == begun_line(task_id)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process and to what it has started."""
        with self._reaping, contextlib.suppress(ProcessLookupError):
            if self._process.returncode is None:  # otherwise the pid may have been reused
                os.killpg(self._process.pid, number)

    def close(self) -> None:
        """Terminate the process and its children, and set `ending`."""
        with self._reaping:
            self.signal(signal.SIGKILL)
            status = self._process.wait()
        os.close(self._ended)
        self._connection.close()
        self.ending = f"exited with status {status}"
        if status < 0:
            self.ending = f"was ended by signal {-status} ({signal.strsignal(-status)})"


def _environment(settings: WorkerSettings, modules: Path | None) -> dict[str, str]:
    """Return an environment in which calls and their children find the submitter's modules and the cluster."""
    added = {"MESOS_ACTOR_MASTERS": settings.masters} if settings.masters else {}
    # The submitter's directory may be another user's, or hidden.
    if not secrets_with_key() and settings.key_dir and os.access(settings.key_dir, os.R_OK | os.X_OK):
        added["MESOS_ACTOR_KEY_DIR"] = settings.key_dir
    if modules is not None:
        added["PYTHONPATH"] = os.pathsep.join(filter(None, (str(modules), os.environ.get("PYTHONPATH"))))
    return {**os.environ, **added}


Start = Callable[[Path, int, WorkerSettings, Path | None], CallProcess]


class CallableExecutor(Executor):
    """Works in `sandbox`, the directory where its agent has started it. Serves the lane on `host`."""

    def __init__(self, sandbox: Path, start: Start = CallProcess, host: str = "127.0.0.1") -> None:
        self.host = host
        self.lane: LaneServer | None = None
        self.sandbox = sandbox
        self.start = start
        self.files = CallFiles(self, sandbox, self._on_ready)
        self.settings = WorkerSettings((0, 0), 1)
        self.refusal = ""
        self.calls: queue.SimpleQueue[tuple[TaskId, bytes, Sequence[int]]] = queue.SimpleQueue()
        self.slots = 0
        self.closing = False
        #: Calls whose processes were asked to end, by `kill` or because the worker ends.
        self.killed: set[TaskId] = set()
        self.unwanted: set[TaskId] = set()
        #: Calls assigned to a process. Guarded by the lock, like `unwanted`.
        self.running: dict[TaskId, CallProcess] = {}
        self.lock = threading.Lock()

    def on_registered(self) -> None:
        self.settings = msgspec.msgpack.decode(self.data, type=WorkerSettings)
        ours, theirs = sys.version_info[:2], self.settings.python
        if ours != tuple(theirs):
            self.refusal = (
                f"runs Python {ours[0]}.{ours[1]}, the calls were pickled by Python {theirs[0]}.{theirs[1]}; "
                "use the same minor version on both sides"
            )
        prepare(self.sandbox, self.settings.slots)
        if self.settings.lane_key and not self.refusal:
            self.lane = self.lane or LaneServer(self.sandbox, self.host, self.settings)
            self.on_message(ADDRESS)

    def on_launch(self, task: Task) -> None:
        if self.refusal:
            self.update(task.task_id, TaskState.FAILED, self.refusal, WRONG_PYTHON + self.refusal.encode())
            return
        if self.closing:
            self.update(task.task_id, TaskState.FAILED, "the worker is ending")
            return
        call = msgspec.msgpack.decode(task.data, type=CallData)
        if not call.lease:
            self.set_timer(task.task_id, TELL_RUNNING_AFTER_S)
        self.files.want(task.task_id, call)

    def _on_ready(self, task_id: TaskId, error: str) -> None:
        """Handle the success or failure of fetching a call's files."""
        data = self.tasks[task_id].data
        descriptors: Sequence[int] = ()
        if self.lane is not None and not error and msgspec.msgpack.decode(data, type=CallData).lease:
            try:
                descriptors = self.lane.open(task_id, partial(self.post, LeaseReady(task_id)))
            except OSError as failure:
                error = f"the lease cannot be opened: {failure}"
        if error:
            self.on_posted(CallOutcome(task_id, b"", error))
            return
        if self.slots < self.settings.slots:
            threading.Thread(target=self._work, args=(self.slots,), name=f"slot-{self.slots}", daemon=True).start()
            self.slots += 1
        self.calls.put((task_id, data, descriptors))

    def on_timer(self, name: str) -> None:
        if name.startswith(FETCH):
            self.files.on_timer(name)
        elif name.startswith(KILL):
            self._signal(TaskId(name.removeprefix(KILL)), signal.SIGKILL)
        elif name.startswith(TERMINATE):
            self._signal(TaskId(name.removeprefix(TERMINATE)), signal.SIGTERM)
        elif name in self.tasks:
            self.update(name, TaskState.RUNNING)

    def on_posted(self, value: Any) -> None:
        if isinstance(value, LeaseReady):
            if value.task_id in self.tasks:
                self.update(value.task_id, TaskState.RUNNING)
            return
        task_id, result, line = value
        if self.lane is not None and task_id in self.lane.leases:
            self.lane.leases.pop(task_id).close()
            self.cancel_timer(TERMINATE + task_id)
            if task_id in self.killed and not line:
                result, line = b"", "the lease was killed between two calls"
        self.cancel_timer(task_id)
        self.cancel_timer(KILL + task_id)
        if task_id in self.tasks:
            failed = TaskState.KILLED if task_id in self.killed and result in (ENDED, b"") else TaskState.FAILED
            self.update(task_id, failed if line else TaskState.FINISHED, line[:MAX_MESSAGE_CHARS], result)
        with self.lock:
            self.unwanted.discard(task_id)
        self.killed.discard(task_id)
        if self.closing and not self.tasks:
            self.stop()

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        self.killed.add(task_id)
        self._end(task_id, grace_s)

    def on_shutdown(self, grace_s: float) -> None:
        """Terminate running calls. Calls that have not started will run elsewhere."""
        self.closing = True
        ending = list(self.tasks)
        for task_id in ending:
            self._end(task_id, grace_s)
        if not ending:
            self.stop()

    def _end(self, task_id: TaskId, grace_s: float) -> None:
        with self.lock:
            self.unwanted.add(task_id)
        if self.lane is not None and task_id in self.lane.leases:
            self.lane.drain(task_id)
            self.set_timer(TERMINATE + task_id, min(DRAIN_S, grace_s / 2))
        else:
            self._signal(task_id, signal.SIGTERM)
        self.set_timer(KILL + task_id, grace_s)
        if self.files.drop(task_id):
            self.on_posted(CallOutcome(task_id, b"", NOT_BEGUN))

    def _signal(self, task_id: TaskId, number: signal.Signals) -> None:
        with self.lock:
            process = self.running.get(task_id)
        if process is not None:
            process.signal(number)

    def on_message(self, data: bytes) -> None:
        if data[:1] == PIECE:
            self.files.on_piece(data[1:])
        elif data[:1] == FORGET:
            with contextlib.suppress(FileNotFoundError):
                (self.sandbox / RESULTS / Path(data[1:].decode()).name).unlink()
        elif data == RETIRE and not self.tasks:
            self.stop()
        elif data == ADDRESS and self.lane is not None:
            self.message(ADDRESS + msgspec.msgpack.encode(self.lane.address))
        elif data[:1] == RELAYED and self.lane is not None and (reply := self.lane.answer(data[1:])):
            self.message(RELAYED + msgspec.msgpack.encode(reply))

    # -- in the slots' threads --------------------------------------------------------------------------------------

    def _work(self, slot: int) -> None:
        process: CallProcess | None = None
        while True:
            process, outcome = self._run(slot, process, *self.calls.get())
            try:
                self.post(outcome)
            except LocalError:
                return  # the worker has stopped, and its calls were already reported

    def _run(
        self, slot: int, process: CallProcess | None, task_id: TaskId, data: bytes, descriptors: Sequence[int]
    ) -> tuple[CallProcess | None, CallOutcome]:
        """Run a call in `process`, or in a new process if it is None or has exited."""
        line = ""
        call = msgspec.msgpack.decode(data, type=CallData)
        modules = modules_path(self.sandbox, call) if call.modules else None
        if process is not None and process.modules != modules:
            process.close()
            process = None
        for _ in range(MAX_FALSE_STARTS):
            try:
                process = process or self.start(self.sandbox, slot, self.settings, modules)
            except OSError as error:
                return None, CallOutcome(task_id, b"", f"no process can be started for the call: {error}")
            with self.lock:
                if task_id in self.unwanted:
                    return process, CallOutcome(task_id, b"", NOT_BEGUN)
                self.running[task_id] = process
            outcome = process.run(task_id, data, descriptors)
            with self.lock:
                del self.running[task_id]
            if outcome is not None:
                return (None if outcome.result == ENDED else process), outcome
            line = process.ending
            process = None
        return None, CallOutcome(
            task_id, ENDED, f"{MAX_FALSE_STARTS} processes ended before they began the call: {line}"
        )


def main() -> None:
    """Run as the executor that an agent has started."""
    host = os.environ.get(environment.AGENT_ADDRESS, "").removeprefix("tcp://").rpartition(":")[0]
    worker = CallableExecutor(Path.cwd(), host=host)
    try:
        run_executor(worker)
    finally:
        if worker.lane is not None:
            worker.lane.close()
