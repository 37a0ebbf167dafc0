"""A worker of `ClusterExecutor` and the processes of its calls."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import pickle
import random
import signal
import sys
import threading
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from queue import SimpleQueue
from typing import Any, ClassVar

import cloudpickle
import msgspec
import pytest

from mesos_actor.actors.actor import Context, Send, SetTimer, Stop
from mesos_actor.actors.executor import ExecutorActor
from mesos_actor.features.calls.lane import Request
from mesos_actor.features.calls.shell import sharing
from mesos_actor.features.calls.shell.content import CallContent, Content
from mesos_actor.features.calls.shell.process import outcome
from mesos_actor.features.calls.shell.results import opened
from mesos_actor.features.calls.shell.wire import (
    CALLS,
    ENDED,
    FAILURE,
    FILE,
    FORGET,
    VALUE,
    WRONG_PYTHON,
    FileNote,
    Wanted,
    WorkerSettings,
    framed,
)
from mesos_actor.features.calls.shell.worker import (
    CallableExecutor,
    CallOutcome,
    CallProcess,
    LaneServer,
    prepare,
)
from mesos_actor.protocol.flow import FIRST_WINDOW_BYTES
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, ExecutorId, FrameworkId, Node, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.executors import (
    ExecutorRegistered,
    ExecutorUpdate,
    KillExecutorTask,
    LaunchTasks,
    ShutdownYourself,
)
from mesos_actor.protocol.messages.scheduler import FromExecutor, Posted, ToExecutor
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, FrameworkInfo, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.transport.lane import LaneDialer

FRAMEWORK, AGENT = FrameworkId("c0-0001"), AgentId("c0-S1")
PYTHON = (sys.version_info[0], sys.version_info[1])
INFO = ExecutorInfo(ExecutorId("calls-0"), Command(("python3",)))
SIDE = Address("tcp://10.0.1.1:5051/agent")


class CalledHere(CallProcess):
    """Runs calls in the slot's own thread."""

    def __init__(self, sandbox: Path, slot: int, settings: WorkerSettings, modules: Path | None) -> None:
        self.sandbox = sandbox
        self.settings = settings
        self.ending = ""

    def run(self, task_id: TaskId, data: bytes, descriptors: Sequence[int] = ()) -> CallOutcome | None:
        return CallOutcome(task_id, *outcome(task_id, data, self.sandbox, self.settings))


class Worker:
    """A worker's driver without a world."""

    def __init__(self, sandbox: Path, settings: WorkerSettings, start: Any = None) -> None:
        self.executor = CallableExecutor(sandbox, start or CalledHere)
        # Held until `posted`: a quick slot's outcome would otherwise be handled in the event that started its call.
        self.outcomes: SimpleQueue[Any] = SimpleQueue()
        self.executor.post = lambda value: self.outcomes.put(value)  # type: ignore[method-assign]
        self.driver = ExecutorActor(self.executor, SIDE, FRAMEWORK, INFO.executor_id, ContainerId("c"))
        self.ctx = Context("executor", Node("peer:e"), 1, random.Random(1))
        self.driver.on_start(self.ctx)
        info = msgspec.structs.replace(INFO, data=msgspec.msgpack.encode(settings))
        self.get(ExecutorRegistered(AGENT, info, FrameworkInfo("f")))

    def get(self, message: Message, sender: Address = SIDE) -> list[Any]:
        self.ctx.effects = []
        self.driver.on_message(self.ctx, sender, message)
        assert self.driver.failure is None
        return self.ctx.effects

    def launch(self, name: str, *call: Any) -> list[Any]:
        return self.give(name, CallContent(Content([cloudpickle.dumps(call)])))

    def give(self, name: str, content: CallContent) -> list[Any]:
        return self.get(LaunchTasks((Task(TaskId(name), Resources(), executor=INFO, data=content.data),)))

    def result(self) -> Status:
        """What is told when a slot has posted."""
        (status,) = told_by(self.posted())
        return status

    def posted(self) -> list[Any]:
        CallableExecutor.post(self.executor, self.outcomes.get(timeout=120))
        return self.get(Posted(), Address("/x"))


class Held:
    """A call that takes as long as somebody has the lock; both are in this process."""

    gates: ClassVar[dict[int, threading.Lock]] = {}

    def __init__(self, gate: threading.Lock) -> None:
        self.number = len(self.gates)
        self.gates[self.number] = gate

    def __call__(self) -> None:
        with self.gates[self.number]:
            pass


def told_by(effects: list[Any]) -> list[Status]:
    return [e.message.status for e in effects if isinstance(e, Send) and isinstance(e.message, ExecutorUpdate)]


def test_a_worker_runs_a_call_in_a_thread_and_tells_the_end(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))

    effects = worker.launch("t1", threading.get_ident, (), {})
    assert [e for e in effects if isinstance(e, Send)] == []
    assert SetTimer("user/t1", 500_000) in effects
    status = worker.result()

    assert status.state is TaskState.FINISHED
    assert status.data[:1] == VALUE and str(threading.get_ident()).encode() not in status.data


def test_a_long_call_is_reported_as_running(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))
    gate = threading.Lock()
    with gate:
        worker.launch("t1", Held(gate), (), {})
        worker.ctx.effects = []
        worker.driver.on_timer(worker.ctx, "user/t1")

    (status,) = told_by(worker.ctx.effects)
    assert status.state is TaskState.RUNNING
    assert worker.result().state is TaskState.FINISHED


def test_a_worker_of_another_python_refuses_by_name(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings((3, 1), 1))

    (status,) = told_by(worker.launch("t1", abs, (1,), {}))

    assert status.data[:1] == WRONG_PYTHON
    assert f"runs Python {PYTHON[0]}.{PYTHON[1]}" in status.message and "Python 3.1;" in status.message


def test_a_long_result_goes_to_a_file_until_it_is_fetched(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1, inline_result_bytes=100))
    worker.launch("t1", bytes, (200,), {})

    status = worker.result()
    note = msgspec.msgpack.decode(status.data[1:], type=FileNote)
    assert status.data[:1] == FILE and status.state is TaskState.FINISHED
    assert (tmp_path / note.path).stat().st_size == note.size_bytes > 200
    worker.get(ToExecutor(FRAMEWORK, AGENT, INFO.executor_id, FORGET + b"t1"))
    worker.get(ToExecutor(FRAMEWORK, AGENT, INFO.executor_id, FORGET + b"../../etc/passwd"))

    assert list((tmp_path / "results").iterdir()) == []


def test_a_result_past_every_bound_fails_by_name(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1, inline_result_bytes=100, max_result_bytes=150))
    worker.launch("t1", bytes, (200,), {})

    status = worker.result()

    assert status.data[:1] == FAILURE and b"at most 150 bytes" in status.data


def questions(effects: list[Any]) -> list[Wanted]:
    data = [e.message.data for e in effects if isinstance(e, Send) and isinstance(e.message, FromExecutor)]
    return [msgspec.msgpack.decode(one, type=Wanted) for one in data]


def answer(worker: Worker, content: CallContent, asked: list[Wanted], lose: int = 0) -> list[Wanted]:
    """Send what was asked for, without the first `lose` pieces; returns what is asked for next."""
    pieces = [piece for wanted in asked for piece in content.answers(wanted)]
    effects = [e for piece in pieces[lose:] for e in worker.get(ToExecutor(FRAMEWORK, AGENT, INFO.executor_id, piece))]
    return questions(effects)


def test_a_long_call_is_fetched_piece_by_piece_and_then_run(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))
    data = os.urandom((4 << 20) + 5)
    content = CallContent(Content([cloudpickle.dumps((hash, (data,), {}))]))

    asked = questions(worker.give("t1", content))
    assert (asked[0].what, asked[0].begin_bytes, asked[-1].end_bytes) == (CALLS, 0, FIRST_WINDOW_BYTES)
    asked = answer(worker, content, asked, lose=1)
    while asked:
        asked = answer(worker, content, asked)
    worker.ctx.now_us += 10_000_000
    worker.ctx.effects = []
    worker.driver.on_timer(worker.ctx, "user/fetch/t1")
    asked = questions(worker.ctx.effects)
    assert [wanted.begin_bytes for wanted in asked] == [0]
    while asked:
        asked = answer(worker, content, asked)

    assert opened((worker.result().data,)) == (hash(data), None)
    assert list((tmp_path / CALLS).iterdir()) == []


def call_with(*values: bytes) -> CallContent:
    """A call that returns the hash of `values`, each of which is a part."""
    rest = pickle.dumps((hash, (values,), {}))
    sections = []
    for data in values:
        before, _, rest = rest.partition(data)
        sections += [deque([before]), deque([data])]
    return CallContent(sharing.SharedContent([*sections, deque([rest])], needs_credential=False))


def fetched_mib(worker: Worker, *values: bytes) -> int:
    """Run a call with these values, and return how much the worker has asked for."""
    content = call_with(*values)
    fetched_bytes = 0
    asked = questions(worker.give(os.urandom(8).hex(), content))
    while asked:
        fetched_bytes += sum(wanted.end_bytes - wanted.begin_bytes for wanted in asked)
        asked = answer(worker, content, asked)

    assert value(worker.result()) == hash(values)
    return fetched_bytes >> 20


def test_a_worker_fetches_only_the_parts_that_it_lacks(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))
    first, second, third = (os.urandom(size_mib << 20) for size_mib in (1, 2, 5))

    assert fetched_mib(worker, first) == 1
    assert fetched_mib(worker, second, first, third) == 7
    assert fetched_mib(worker, third, second) == 0
    assert fetched_mib(worker, first) == 0

    worker.executor.files.parts.clear()
    assert list((tmp_path / CALLS).iterdir()) == []


@pytest.mark.parametrize("bound", ["MAX_SPARE_BYTES", "MAX_SPARE_FILES"])
def test_only_parts_that_no_call_needs_are_evicted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    monkeypatch.setattr(sharing, bound, 0)
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))
    first, second, third = (os.urandom(1 << 20) for _ in range(3))

    assert [fetched_mib(worker, data) for data in (first, second, second, third, second)] == [1, 1, 0, 1, 1]
    assert not any(third in path.read_bytes() for path in (tmp_path / CALLS).iterdir())


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_slot_waits_for_the_parts_that_another_fetches(tmp_path: Path, is_killed: bool) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 2))
    data = os.urandom(1 << 20)
    content = call_with(data)
    asked = questions(worker.give("t1", content))
    assert questions(worker.give("t2", content)) == []

    if is_killed:
        worker.get(KillExecutorTask(TaskId("t1"), 0))
    else:
        while asked:
            asked = answer(worker, content, asked)
        assert value(worker.result()) == hash((data,))
    worker.driver.on_timer(worker.ctx, "user/fetch/t2")
    asked = questions(worker.ctx.effects)
    assert bool(asked) == is_killed
    while asked:
        asked = answer(worker, content, asked)

    assert value(worker.result()) == hash((data,))


@pytest.mark.parametrize("ending", [KillExecutorTask(TaskId("t1"), 5_000), ShutdownYourself(5_000)])
def test_a_call_that_is_ended_while_it_is_fetched_has_not_begun(tmp_path: Path, ending: Message) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))
    worker.give("t1", CallContent(Content([bytes(4 << 20)])))

    (status,) = told_by(worker.get(ending))

    assert status.state is (TaskState.KILLED if isinstance(ending, KillExecutorTask) else TaskState.FAILED)
    assert (status.data, status.message) == (b"", "the call was ended before it began")
    assert list((tmp_path / CALLS).iterdir()) == []


# -- with processes ---------------------------------------------------------------------------------------------------


def value(status: Status) -> Any:
    found, error = opened((status.data,))
    assert error is None
    return found


@pytest.mark.slow
def test_a_call_that_ends_its_process_is_told_of_and_the_next_has_another(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1), CallProcess)

    worker.launch("t1", os._exit, (3,), {})
    status = worker.result()
    assert (status.state, status.data) == (TaskState.FAILED, ENDED)
    assert status.message == "the call's process exited with status 3"
    worker.launch("t2", os.getpid, (), {})
    first = value(worker.result())
    worker.launch("t3", os.getpid, (), {})

    assert value(worker.result()) == first != os.getpid()


@pytest.mark.slow
def test_a_process_that_has_ended_since_the_last_call_is_replaced(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1), CallProcess)
    worker.launch("t1", os.getpid, (), {})
    first = value(worker.result())
    os.kill(first, signal.SIGKILL)

    worker.launch("t2", os.getpid, (), {})

    assert value(worker.result()) != first


@pytest.mark.slow
def test_killing_a_call_ends_its_process_and_no_other(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 2), CallProcess)
    marks = [tmp_path / "one", tmp_path / "two"]
    worker.launch("t1", os.system, (f"touch {marks[0]}; exec sleep 60",), {})
    worker.launch("t2", os.system, (f"touch {marks[1]}; while [ -e {marks[1]} ]; do sleep 0.01; done",), {})
    while not all(mark.exists() for mark in marks):
        threading.Event().wait(0.001)

    worker.get(KillExecutorTask(TaskId("t1"), 5_000))
    killed = worker.result()
    marks[1].unlink()
    other = worker.result()

    assert (killed.task_id, killed.state) == ("t1", TaskState.KILLED)
    assert (other.task_id, other.state, value(other)) == ("t2", TaskState.FINISHED, 0)


@pytest.mark.slow
def test_a_worker_that_is_shut_down_ends_its_calls_and_takes_no_more(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1), CallProcess)
    mark = tmp_path / "begun-to-sleep"
    worker.launch("t1", os.system, (f"touch {mark}; exec sleep 60",), {})
    while not mark.exists():
        threading.Event().wait(0.001)

    worker.get(ShutdownYourself(5_000))
    (refused,) = told_by(worker.launch("t2", abs, (1,), {}))
    ended = worker.result()

    assert (refused.task_id, refused.state, refused.data) == ("t2", TaskState.FAILED, b"")
    assert (ended.task_id, ended.state, ended.data) == ("t1", TaskState.FAILED, ENDED)
    assert worker.driver.stopping


def test_an_idle_worker_stops_at_once(tmp_path: Path) -> None:
    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1))

    assert isinstance(worker.get(ShutdownYourself(5_000))[-1], Stop)


@pytest.mark.slow
def test_calls_find_their_cluster_and_the_key_where_it_can_be_read(tmp_path: Path) -> None:
    def found() -> list[str | None]:
        return [os.environ.get("MESOS_ACTOR_MASTERS"), os.environ.get("MESOS_ACTOR_KEY_DIR")]

    for key_dir, expected in (
        (str(tmp_path), str(tmp_path)),
        ("/" + "x" * 300, None),
    ):  # the second cannot be looked at
        settings = WorkerSettings(PYTHON, 1, masters="10.0.0.1:5050", key_dir=key_dir)
        worker = Worker(tmp_path, settings, CallProcess)
        worker.launch("t1", found, (), {})

        assert value(worker.result()) == ["10.0.0.1:5050", expected]


@pytest.mark.slow
def test_a_forked_child_may_return_from_its_call(tmp_path: Path) -> None:
    def forks() -> int:
        child = os.fork()
        return os.waitpid(child, 0)[1] if child else 0

    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1), CallProcess)
    worker.launch("t1", forks, (), {})

    assert value(worker.result()) == 0


@pytest.mark.slow
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_multiprocessing_works_in_a_call(tmp_path: Path, method: str) -> None:
    """Also with functions that only the submitter's script defines."""

    def double(number: int) -> int:
        return 2 * number

    double.__module__, double.__qualname__ = "__main__", "double"

    def pool(double: Any) -> list[int]:
        with multiprocessing.get_context(method).Pool(1) as pool:
            return pool.map(double, [1, 2])

    worker = Worker(tmp_path, WorkerSettings(PYTHON, 1), CallProcess)
    worker.launch("t1", pool, (double,), {})

    assert value(worker.result()) == [2, 4]


@pytest.mark.zmq
def test_the_leases_of_a_silent_client_end_and_keep_their_journals(tmp_path: Path) -> None:
    async def serve() -> None:
        prepare(tmp_path)
        lane = LaneServer(tmp_path, "127.0.0.1", WorkerSettings(PYTHON, 1, lane_key=LaneDialer(1).key))
        channel, *_ = lane.open("lease", lambda: None)
        os.set_blocking(channel, False)
        for _ in range(3):
            lane.answer(msgspec.msgpack.encode(Request()))
            lane.drain_if_silent()
        with pytest.raises(BlockingIOError):
            os.read(channel, 100)

        lane.drain_if_silent()

        assert os.read(channel, 100) == framed(b"")
        lane.leases["lease"].close()
        lane.close()

    asyncio.run(serve())
    assert (tmp_path / "results" / "lease").exists()
