"""A worker of `ClusterExecutor`: hands pickled calls to processes of its own and reports what they return or raise.

Started by an agent as `python -m mesos_actor.call_worker`. The pickles come from the user's own client, in task data
or over the lane; no actor ever unpickles one, and neither does this process. Each slot has a process for its calls,
which is restarted if it exits, so that a call that crashes, is killed or leaves threads behind affects no other call.
"""

import asyncio
import contextlib
import math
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

from mesos_actor.actors.executor import Executor
from mesos_actor.features.calls import wire
from mesos_actor.features.calls.begun_lines import BEGUN, BEGUN_LINE_BYTES, begun_line
from mesos_actor.features.calls.lane import (
    MAX_FRAME_BYTES,
    MAX_WINDOW_CALLS,
    OVERDUE_S,
    Payload,
    Receiver,
    Reply,
    Request,
)
from mesos_actor.features.calls.peers import PeerFrame, Peers, Unfetched
from mesos_actor.features.calls.shell.begun_file import create_begun_file
from mesos_actor.features.calls.shell.framing import framed
from mesos_actor.features.calls.shell.results import raised
from mesos_actor.features.calls.wire import CallData, LaneAddress, Setup, WorkerSettings, channel_name
from mesos_actor.features.workers.inbox import Inbox, Source
from mesos_actor.features.workers.shell.bootstrap import problems
from mesos_actor.features.workers.shell.output import OutputTail
from mesos_actor.features.workers.shell.store import HostStore
from mesos_actor.features.workers.shell.unpacking import unpack_modules
from mesos_actor.features.workers.values import Answer, Manifest, Question, Read
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, TaskId
from mesos_actor.protocol.messages.values import Statistics, Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.credentials import secrets_with_key
from mesos_actor.runtime.session import run_executor
from mesos_actor.runtime.system.memory_use import read_process_memory
from mesos_actor.runtime.system.portable_calls import pidfd_open
from mesos_actor.transport.lane import MAX_READER_FRAMES, LaneDialer, ReadableLaneListener
from mesos_actor.transport.routing.routes import Routes

_ANSWERS = msgspec.msgpack.Decoder(Answer)
_READS = msgspec.msgpack.Decoder(Read)
_REQUESTS = msgspec.msgpack.Decoder(Request)


class LaneTaskRunner:
    """The worker's handle on the process that runs a lane task's calls; it implements `Runner` of lane.py. Raises
    OSError if the file `journal` cannot be created.

    The process gets `descriptors`: a channel for batches, on which it sends a byte whenever it is idle; a pipe from
    which it takes one permit for each call of a batch but the first; and the journal. Either the process or `revoke`
    reads a permit, never both. An empty batch ends the lane task.
    """

    def __init__(self, journal: Path, send: Callable[[Reply], None], on_ready: Callable[[], None]) -> None:
        self.receiver = Receiver(journal.name, self)
        self._path = journal
        self._send = send
        self._on_ready = on_ready
        self._loop = asyncio.get_running_loop()
        self._unsent = bytearray()
        self._overdue: asyncio.TimerHandle | None = None
        with contextlib.ExitStack() as opened:
            self._journal = opened.enter_context(journal.open("ab+", buffering=0)).fileno()
            self._channel, theirs = (opened.enter_context(end) for end in socket.socketpair())
            self._permits, self._new_permits = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            opened.callback(os.close, self._permits)
            opened.callback(os.close, self._new_permits)
            self._opened = opened.pop_all()
        self.descriptors = (theirs.fileno(), self._permits, self._journal)
        self._channel.settimeout(0)
        self._loop.add_reader(self._channel, self._on_idle)

    def run(self, calls: list[Payload]) -> None:
        if len(calls) > 1:
            os.write(self._new_permits, bytes(len(calls) - 1))
        self._write(msgspec.msgpack.encode(calls))
        self._overdue = self._loop.call_later(OVERDUE_S, lambda: self._send(self.receiver.on_overdue()))

    def revoke(self) -> int:
        try:
            return len(os.read(self._permits, MAX_WINDOW_CALLS))
        except BlockingIOError:
            return 0

    def read(self, offset_bytes: int, length_bytes: int) -> bytes:
        available_bytes = os.fstat(self._journal).st_size - offset_bytes  # pread allocates the whole length
        return os.pread(self._journal, max(0, min(length_bytes, available_bytes)), offset_bytes)

    def finish(self) -> None:
        self._write(b"")

    def close(self) -> None:
        """Close the descriptors, and delete the journal unless the client may still read it through the agent."""
        if self._overdue is not None:
            self._overdue.cancel()
        self._loop.remove_reader(self._channel)
        self._loop.remove_writer(self._channel)
        self._opened.close()
        self._path.with_name(channel_name(self._path.name)).unlink(missing_ok=True)
        if self.receiver.released:
            self._path.unlink(missing_ok=True)

    def _write(self, batch: bytes) -> None:
        self._unsent += framed(batch)
        self._flush()

    def _flush(self, was_waiting: bool = False) -> None:
        with contextlib.suppress(BlockingIOError):
            del self._unsent[: self._channel.send(self._unsent)]
        if self._unsent:
            self._loop.add_writer(self._channel, lambda: self._flush(was_waiting=True))
        elif was_waiting:
            self._loop.remove_writer(self._channel)

    def _on_idle(self) -> None:
        self._channel.recv(1)
        if self._overdue is None:
            self._on_ready()
        else:
            self._overdue.cancel()
            self._send(self.receiver.on_done())


class LaneServer:
    """A worker's server on `host` for direct connections: from the client of `settings`, and from the workers that read
    kept parts from `inbox`. `address` says where, or why listening failed.
    """

    def __init__(self, sandbox: Path, host: str, settings: WorkerSettings, inbox: Inbox) -> None:
        self._inbox = inbox
        self.lane_tasks: dict[str, LaneTaskRunner] = {}
        self._results = sandbox / wire.RESULTS
        self._listener: ReadableLaneListener | None = None
        self._has_heard = False
        try:
            results = self._results.stat()
            ports = range(*settings.lane_ports)
            listener = ReadableLaneListener(
                host, ports, settings.lane_key, MAX_FRAME_BYTES, self._on_frame, self._on_read
            )
        except OSError as error:
            self.address = LaneAddress(error=f"it cannot listen on {host}: {error}")
        else:
            inode = (results.st_dev, results.st_ino)
            path = os.fsencode(self._results)
            self._listener = listener
            self.address = LaneAddress(
                listener.endpoint, listener.key, boot_id(), path, inode, reader_secret=listener.reader_secret
            )

    def follow(self, host: str) -> None:
        """Listen on `host` too, if the agent's address has changed."""
        if self._listener is not None:
            self.address = msgspec.structs.replace(self.address, endpoint=self._listener.endpoint_at(host))

    def open(self, task_id: str, on_ready: Callable[[], None]) -> tuple[int, ...]:
        """Prepare a lane task, and return the descriptors for its process. Raises OSError."""
        self._has_heard = True
        runner = self.lane_tasks[task_id] = LaneTaskRunner(self._results / Path(task_id).name, self._send, on_ready)
        return runner.descriptors

    def answer(self, frame: bytes) -> Reply | None:
        """Handle a request, and return its immediate reply if it has one. Raises msgspec.DecodeError."""
        request = _REQUESTS.decode(frame)
        self._has_heard = True
        runner = self.lane_tasks.get(request.task_id)
        return Reply() if runner is None else runner.receiver.on_request(request)

    def drain(self, task_id: str) -> None:
        """Return a lane task's waiting calls to the client, and end the lane task after its running call."""
        self._send(self.lane_tasks[task_id].receiver.drain())

    def drain_if_silent(self) -> None:
        """Drain all lane tasks if the client has sent nothing since the last call. Their journals keep the results."""
        for task_id in () if self._has_heard else self.lane_tasks:
            self.drain(task_id)
        self._has_heard = False

    def close(self) -> None:
        if self._listener is not None:
            self._listener.close()

    def _on_frame(self, frame: bytes) -> None:
        if reply := self.answer(frame):
            self._send(reply)

    def _on_read(self, frame: bytes) -> bytes | None:
        try:
            return msgspec.msgpack.encode(self._inbox.answer(_READS.decode(frame)))
        except msgspec.DecodeError:
            return None

    def _send(self, reply: Reply) -> None:
        if self._listener is not None:
            self._listener.send(msgspec.msgpack.encode(reply))


TELL_RUNNING_AFTER_S = 0.5
"""How long a call runs before it is reported as RUNNING. Shorter calls skip the RUNNING update, which saves persisting,
forwarding and acknowledging it.
"""
MAX_MESSAGE_CHARS = 500
"""Limit on the message in a call's status update."""
KILL = "kill/"
"""Prefix of the timer that kills a call after its grace period; the task id follows."""
TERMINATE = "terminate/"
"""Prefix of the timer that sends SIGTERM to a lane task's process; the task id follows."""
MIN_TIMER_S = 0.001
"""The shortest delay of the inbox's timer."""
FETCH = "fetch/"
"""The name of the timer that advances the inbox's fetches."""
OUTPUT = "output/"
"""The name of the timer with which a busy worker checks whether a call has printed."""
OUTPUT_S = 0.25
"""The interval at which a busy worker checks whether a call has printed."""
SILENCE = "silence/"
"""The name of the timer with which a worker frees the resources of an absent client's lane tasks."""
SILENCE_S = 10.0
"""The interval at which a worker checks whether the client of its lane tasks is absent."""
DRAIN_S = 0.25
"""How long the running call of a killed lane task may go on before SIGTERM, so that short calls are not lost."""
NOT_BEGUN = "the call was ended before it began"
MAX_FALSE_STARTS = 3
"""A call fails after this many processes have exited before starting it."""


class CallOutcome(NamedTuple):
    """An event that a worker's slot posts when a call ends. `result` is forwarded; `line` describes an exception or a
    missing result.
    """

    task_id: TaskId
    result: bytes
    line: str
    statistics: Statistics | None = None


class LaneTaskReady(NamedTuple):
    """An event posted to a worker when a lane task's process waits for its first batch."""

    task_id: TaskId


def prepare(sandbox: Path, slots: int = 1) -> None:
    """Create the files and directories that call processes use."""
    (sandbox / wire.RESULTS).mkdir(exist_ok=True)
    create_begun_file(sandbox, slots)


def _send_descriptor(connection: Connection, descriptor: int) -> None:
    """Pass a descriptor to the process. multiprocessing's `send_handle` has a protocol of its own."""
    with socket.fromfd(connection.fileno(), socket.AF_UNIX, socket.SOCK_STREAM) as channel:
        socket.send_fds(channel, [b"\0"], [descriptor])


class CallProcess:
    """The worker's handle on one slot's process. `modules` is the directory of the submitter's modules. Raises OSError
    if the process cannot be started."""

    def __init__(self, sandbox: Path, slot: int, settings: WorkerSettings, modules: Path | None) -> None:
        self._begun = sandbox / BEGUN
        self._slot = slot
        self._reaping = threading.RLock()
        self._connection, theirs = multiprocessing.Pipe()
        with theirs:
            number = theirs.fileno()
            # Use a new process group, so that a call's children are terminated with it.
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "mesos_actor.features.calls.shell.process", str(number)],
                stdin=subprocess.DEVNULL,
                pass_fds=[number],
                process_group=0,
                cwd=sandbox,
                env=_environment(settings, modules),
            )
        self._ended = pidfd_open(self._process.pid)
        self.ending = ""
        self._cpu_time_ms = 0
        self._send(msgspec.msgpack.encode(Setup(str(sandbox), slot, settings, os.getpid())))

    def run(self, task_id: TaskId, data: bytes, descriptors: Sequence[int] = ()) -> CallOutcome | None:
        """Run a call and return its outcome, or None if the process exited before starting it (see `ending`).
        A lane task is run like one call, and needs its `descriptors`."""
        self._send(task_id.encode())
        self._send(data)
        with contextlib.suppress(EOFError, OSError):
            for descriptor in descriptors:
                _send_descriptor(self._connection, descriptor)
            if self._connection in wait([self._connection, self._ended]):
                line = self._connection.recv_bytes().decode()
                return CallOutcome(task_id, self._connection.recv_bytes(), line, self._usage())
        self.close()
        return (
            CallOutcome(task_id, wire.ENDED, f"the call's process {self.ending}") if self._has_begun(task_id) else None
        )

    def _usage(self) -> Statistics | None:
        """Return the CPU time since the last task, with ended children, and the process's peak memory so far."""
        try:
            stat = Path(f"/proc/{self._process.pid}/stat").read_bytes()
        except OSError:  # it has just exited
            return None
        memory = read_process_memory(self._process.pid)
        if not memory.peak_bytes:
            return None

        ticks = sum(map(int, stat.rpartition(b")")[2].split()[11:15]))
        before_ms, self._cpu_time_ms = self._cpu_time_ms, ticks * 1_000 // os.sysconf("SC_CLK_TCK")
        return Statistics(self._cpu_time_ms - before_ms, memory.held_peak_bytes)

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


def _masters(settings: WorkerSettings) -> list[str]:
    """The agent's list comes first, because the submitter's names for the masters may mean nothing on this host."""
    names = f"{os.environ.get('MESOS_ACTOR_MASTERS', '')},{settings.masters}".split(",")
    return list(dict.fromkeys(filter(None, names)))


def _environment(settings: WorkerSettings, modules: Path | None) -> dict[str, str]:
    """Return an environment in which calls and their children find the submitter's modules and the cluster."""
    masters = _masters(settings)
    added = {"MESOS_ACTOR_MASTERS": ",".join(masters)} if masters else {}
    # The submitter's directory may be another user's, or hidden.
    if not secrets_with_key() and settings.key_dir and os.access(settings.key_dir, os.R_OK | os.X_OK):
        added["MESOS_ACTOR_KEY_DIR"] = settings.key_dir
    if modules is not None:
        added["PYTHONPATH"] = os.pathsep.join(filter(None, (str(modules), os.environ.get("PYTHONPATH"))))
    return {**os.environ, **added}


Start = Callable[[Path, int, WorkerSettings, Path | None], CallProcess]


class CallableExecutor(Executor):
    """The executor in a worker process, which runs pickled calls in its slots. It works in `sandbox`, the directory
    where its agent has started it.
    """

    slow_callback_s = 5.0
    """One callback may delete a GiB of large values, or measure the home. The user could not act on a warning."""

    def __init__(self, sandbox: Path, start: Start = CallProcess) -> None:
        self.lane: LaneServer | None = None
        self.sandbox = sandbox
        self.start = start
        self.store = HostStore(sandbox, sandbox / wire.VALUES)
        self.inbox = Inbox(self.store)
        self._submitter = Source(self._ask)
        self._routes = Routes()
        self.dialer = LaneDialer(MAX_FRAME_BYTES, MAX_READER_FRAMES, self._routes)
        self._peers = Peers(self.inbox, self._submitter, self.dialer, self._post_frame, lambda: self.now_s)
        self.settings = WorkerSettings((0, 0), 1)
        self.refusal = ""
        self.modules: Path | None = None
        self.calls: queue.SimpleQueue[tuple[TaskId, bytes, Sequence[int]]] = queue.SimpleQueue()
        self.slots = 0
        self.closing = False
        self.output = OutputTail(sandbox)
        #: Calls whose processes were asked to end, by `kill` or because the worker ends.
        self.killed: set[TaskId] = set()
        self.unwanted: set[TaskId] = set()
        #: Calls assigned to a process. Guarded by the lock, like `unwanted`.
        self.running: dict[TaskId, CallProcess] = {}
        self.lock = threading.Lock()

    def on_registered(self) -> None:
        self.settings = msgspec.msgpack.decode(self.data, type=WorkerSettings)
        ours = sys.version_info[:2]
        theirs = self.settings.python
        if problems:
            self.refusal = problems[0]
        elif ours != tuple(theirs):
            self.refusal = (
                f"runs Python {ours[0]}.{ours[1]}, the calls were pickled by Python {theirs[0]}.{theirs[1]}; "
                "use the same minor version on both sides"
            )
        prepare(self.sandbox, self.settings.slots)
        self._routes.masters = [Address(f"tcp://{master}/master") for master in _masters(self.settings)]
        self._routes.word = self.settings.relay_pass
        if self.settings.lane_key and not self.refusal:
            self._listen()
            self.on_message(wire.ADDRESS)

    def _listen(self) -> LaneAddress:
        self.lane = self.lane or LaneServer(self.sandbox, self.agent_host, self.settings, self.inbox)
        self.lane.follow(self.agent_host)
        return self.lane.address

    def on_launch(self, task: Task) -> None:
        if self.refusal:
            self.update(task.task_id, TaskState.FAILED, self.refusal, wire.WRONG_PYTHON + self.refusal.encode())
            return
        if self.closing:
            self.update(task.task_id, TaskState.FAILED, "the worker is ending")
            return
        try:
            self.modules = self.modules or unpack_modules(self.sandbox)
        except OSError as error:
            self.on_posted(CallOutcome(task.task_id, b"", f"the program's own modules cannot be unpacked: {error}"))
            return

        call = msgspec.msgpack.decode(task.data, type=CallData)
        if not call.is_lane_task:
            self.set_timer(task.task_id, TELL_RUNNING_AFTER_S)
        self.set_timer(OUTPUT, OUTPUT_S)
        if (call.keeping or call.is_copy) and (problem := self._prepare_to_keep()):
            self._fail(task.task_id, f"the worker cannot keep values: {problem}")
        elif call.holders:
            self._peers.gather(task.task_id, call.holders, partial(self._on_gathered, task.task_id, call))
            self._advance_inbox()
        else:
            self._fetch(task.task_id, call.manifest or Manifest())

    def _prepare_to_keep(self) -> str:
        """Make the directory for the values, and listen for their readers. Returns why that is not possible."""
        try:
            self.store.place()
        except OSError as error:
            return str(error)
        return self._listen().error

    def _post_frame(self, frame: PeerFrame) -> None:
        with contextlib.suppress(LocalError):  # the run is over, or its queue is full and the piece is read again
            self.post(frame)

    def _on_gathered(self, task_id: TaskId, call: CallData, error: str, unfetched: Unfetched | None) -> None:
        if unfetched is not None:
            self.on_posted(CallOutcome(task_id, wire.UNFETCHED + msgspec.msgpack.encode(unfetched), error))
        elif error:
            self._fail(task_id, error)
        elif call.is_copy:
            self.on_posted(CallOutcome(task_id, wire.KEPT + msgspec.msgpack.encode(wire.Kept()), ""))
        else:
            self._fetch(task_id, call.manifest or Manifest())

    def _pin(self, outcome: CallOutcome) -> CallOutcome:
        """Take over the parts that a call's process has kept, and add this worker's address to its result."""
        kept = msgspec.msgpack.decode(outcome.result[1:], type=wire.Kept)
        try:
            self.inbox.pin(
                (part for value in kept.values for part in value.manifest.parts), self._submitter, self.now_s
            )
        except OSError as error:
            return self._failure(outcome.task_id, str(error))

        self._set_inbox_timer()
        kept = msgspec.structs.replace(kept, address=self._listen())
        return outcome._replace(result=wire.KEPT + msgspec.msgpack.encode(kept))

    def _failure(self, task_id: TaskId, error: str) -> CallOutcome:
        path = self.sandbox / wire.RESULTS / Path(task_id).name
        return CallOutcome(task_id, *raised(OSError(error), path, self.settings))

    def _fail(self, task_id: TaskId, error: str) -> None:
        self.on_posted(self._failure(task_id, error))

    def _fetch(self, task_id: TaskId, manifest: Manifest) -> None:
        """Fetch a task's large values. There is no time limit: if the submitter is gone, its framework ends."""
        for first in filter(None, (self.settings.program, self.settings.initializer)):  # a task may need a new process
            manifest = msgspec.structs.replace(manifest, of_handles=manifest.of_handles + first.parts)
        if not manifest.parts:
            self._start_task(task_id)
            return
        self.inbox.want(task_id, self._submitter, manifest, partial(self._on_fetched, task_id), self.now_s)
        self._advance_inbox()

    def _ask(self, question: Question) -> None:
        self.message(wire.PARTS + msgspec.msgpack.encode(question))

    def _advance_inbox(self) -> None:
        self.inbox.advance(self.now_s)
        self._set_inbox_timer()

    def _set_inbox_timer(self) -> None:
        if self.inbox.due_s < math.inf:
            self.set_timer(FETCH, max(MIN_TIMER_S, self.inbox.due_s - self.now_s))

    def _on_fetched(self, task_id: TaskId, error: str) -> None:
        if error:
            self._fail(task_id, error)
        else:
            self._start_task(task_id)

    def _report_output(self) -> None:
        """Send the submitter what calls have printed since the last time."""
        if self.settings.show_output and any(output := self.output.read()):
            self.message(wire.PRINTED + msgspec.msgpack.encode((f"{self.agent_host} pid={os.getpid()}", *output)))
        if self.settings.show_output and self.tasks:
            self.set_timer(OUTPUT, OUTPUT_S)

    def _start_task(self, task_id: TaskId) -> None:
        data = self.tasks[task_id].data
        descriptors: Sequence[int] = ()
        if self.lane is not None and msgspec.msgpack.decode(data, type=CallData).is_lane_task:
            try:
                descriptors = self.lane.open(task_id, partial(self.post, LaneTaskReady(task_id)))
                self.set_timer(SILENCE, SILENCE_S)
            except OSError as failure:
                self.on_posted(CallOutcome(task_id, b"", f"the lane task cannot be opened: {failure}"))
                return
        if self.slots < self.settings.slots:
            threading.Thread(target=self._work, args=(self.slots,), name=f"slot-{self.slots}", daemon=True).start()
            self.slots += 1
        self.calls.put((task_id, data, descriptors))

    def on_timer(self, name: str) -> None:
        if name == FETCH:
            self._advance_inbox()
        elif name.startswith(KILL):
            self._signal(TaskId(name.removeprefix(KILL)), signal.SIGKILL)
        elif name.startswith(TERMINATE):
            self._signal(TaskId(name.removeprefix(TERMINATE)), signal.SIGTERM)
        elif name == SILENCE and self.lane is not None and self.lane.lane_tasks:
            self.lane.drain_if_silent()
            self.set_timer(SILENCE, SILENCE_S)
        elif name == OUTPUT:
            self._report_output()
        elif name in self.tasks:
            self.update(name, TaskState.RUNNING)

    def on_posted(self, value: Any) -> None:
        if isinstance(value, LaneTaskReady):
            if value.task_id in self.tasks:
                self.update(value.task_id, TaskState.RUNNING)
        elif isinstance(value, PeerFrame):
            self._peers.on_frame(value)
            self._advance_inbox()
        else:
            self._on_outcome(self._pin(value) if value.result[:1] == wire.KEPT else value)

    def _on_outcome(self, outcome: CallOutcome) -> None:
        task_id, result, line, statistics = outcome
        if result == wire.ENDED:
            self.store.sweep()  # the process may have begun to keep a value
        self.inbox.release(task_id, self.now_s)
        self._report_output()
        if self.lane is not None and task_id in self.lane.lane_tasks:
            self.lane.lane_tasks.pop(task_id).close()
            self.cancel_timer(TERMINATE + task_id)
            if task_id in self.killed and not line:
                result = b""
                line = "the lane task was killed between two calls"
        self.cancel_timer(task_id)
        self.cancel_timer(KILL + task_id)
        if task_id in self.tasks:
            failed = TaskState.KILLED if task_id in self.killed and result in (wire.ENDED, b"") else TaskState.FAILED
            state = failed if line else TaskState.FINISHED
            self.update(task_id, state, line[:MAX_MESSAGE_CHARS], result, statistics=statistics)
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
        if self.lane is not None and task_id in self.lane.lane_tasks:
            self.lane.drain(task_id)
            self.set_timer(TERMINATE + task_id, min(DRAIN_S, grace_s / 2))
        else:
            self._signal(task_id, signal.SIGTERM)
        self.set_timer(KILL + task_id, grace_s)
        if self._peers.cancel(task_id) or self.inbox.is_waiting(task_id):
            self.on_posted(CallOutcome(task_id, b"", NOT_BEGUN))

    def _signal(self, task_id: TaskId, number: signal.Signals) -> None:
        with self.lock:
            process = self.running.get(task_id)
        if process is not None:
            process.signal(number)

    def on_message(self, data: bytes) -> None:
        if data[:1] == wire.PARTS:
            self.inbox.on_answer(self._submitter, _ANSWERS.decode(memoryview(data)[1:]), self.now_s)
            self._advance_inbox()
        elif data[:1] == wire.FORGET:
            with contextlib.suppress(FileNotFoundError):
                (self.sandbox / wire.RESULTS / Path(data[1:].decode()).name).unlink()
        elif data == wire.RETIRE and not self.tasks:
            self.stop()
        elif data == wire.ADDRESS and self.lane is not None:
            self.message(wire.ADDRESS + msgspec.msgpack.encode(self.lane.address))
        elif data[:1] == wire.RELAYED and self.lane is not None and (reply := self.lane.answer(data[1:])):
            self.message(wire.RELAYED + msgspec.msgpack.encode(reply))

    # -- in the slots' threads --------------------------------------------------------------------------------------

    def _work(self, slot: int) -> None:
        process: CallProcess | None = None
        tasks = 0
        while True:
            previous = process
            process, outcome = self._run(slot, process, *self.calls.get())
            tasks = tasks + 1 if process is previous else 1
            if process is not None and tasks == self.settings.max_tasks_per_child:
                process.close()
                process = None
            try:
                self.post(outcome)
            except LocalError:
                return  # the worker has stopped, and its calls were already reported

    def _run(
        self, slot: int, process: CallProcess | None, task_id: TaskId, data: bytes, descriptors: Sequence[int]
    ) -> tuple[CallProcess | None, CallOutcome]:
        """Run a call in `process`, or in a new process if it is None or has exited."""
        line = ""
        for _ in range(MAX_FALSE_STARTS):
            try:
                process = process or self.start(self.sandbox, slot, self.settings, self.modules)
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
                return (None if outcome.result == wire.ENDED else process), outcome
            line = process.ending
            process = None
        return None, CallOutcome(
            task_id, wire.ENDED, f"{MAX_FALSE_STARTS} processes ended before they began the call: {line}"
        )


def main() -> None:
    """Run as the executor that an agent has started."""
    worker = CallableExecutor(Path.cwd())
    try:
        run_executor(worker)
    finally:
        worker.store.close()
        worker.dialer.close()
        if worker.lane is not None:
            worker.lane.close()
