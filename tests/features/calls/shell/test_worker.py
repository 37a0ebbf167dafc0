"""A worker of `ClusterExecutor` and the processes of its calls."""

import asyncio
import multiprocessing
import os
import pickle
import random
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from queue import SimpleQueue
from typing import Any, ClassVar

import cloudpickle
import msgspec
import pytest

from mesos_actor.actors.actor import Send, SetTimer, Stop
from mesos_actor.actors.executor import ExecutorActor
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.lane import Request
from mesos_actor.features.calls.shell.framing import framed
from mesos_actor.features.calls.shell.pickling import FunctionCache, pickled_initializer, pickled_program
from mesos_actor.features.calls.shell.process import outcome
from mesos_actor.features.calls.shell.results import opened
from mesos_actor.features.calls.shell.worker import (
    CallableExecutor,
    CallOutcome,
    CallProcess,
    LaneServer,
    prepare,
)
from mesos_actor.features.calls.wire import (
    ENDED,
    FAILURE,
    FILE,
    FORGET,
    PARTS,
    VALUE,
    WRONG_PYTHON,
    FileNote,
    WorkerSettings,
)
from mesos_actor.features.workers import inbox
from mesos_actor.features.workers.inbox import Inbox
from mesos_actor.features.workers.shell import outbox, store
from mesos_actor.features.workers.shell.eviction import sweep_values
from mesos_actor.features.workers.shell.program import describe_program
from mesos_actor.features.workers.shell.store import MemoryStore
from mesos_actor.features.workers.shell.variables import put
from mesos_actor.features.workers.values import (
    Answer,
    Data,
    Manifest,
    Parcel,
    Question,
)
from mesos_actor.protocol.environment import HOME_QUOTA_BYTES
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, ExecutorId, FrameworkId, TaskId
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
from tests.actors.effects_bench import EffectsBench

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


class Worker(EffectsBench[ExecutorActor]):
    """A worker's driver without a world."""

    peer = SIDE

    def __init__(self, sandbox: Path, settings: WorkerSettings, start: Any = None) -> None:
        self.executor = CallableExecutor(sandbox, start or CalledHere)
        # Held until `posted`: a quick slot's outcome would otherwise be handled in the event that started its call.
        self.outcomes: SimpleQueue[Any] = SimpleQueue()
        self.executor.post = lambda value: self.outcomes.put(value)
        driver = ExecutorActor(self.executor, SIDE, FRAMEWORK, INFO.executor_id, ContainerId("c"))
        super().__init__(driver, "peer:e/executor", seed=1)
        self.now_us = 1
        self.start()
        info = msgspec.structs.replace(INFO, data=msgspec.msgpack.encode(settings))
        self.get(ExecutorRegistered(AGENT, info, FrameworkInfo("f")))

    def effects(self, handler: Callable[..., None], *arguments: Any) -> list[Any]:
        effects = super().effects(handler, *arguments)
        assert self.driver.failure is None
        return effects

    def launch(self, name: str, *call: Any) -> list[Any]:
        return self.give(name, CallContent(Parcel(Manifest(cloudpickle.dumps(call)))))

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


# -- large values -----------------------------------------------------------------------------------------------------

MIB = 1 << 20
CALLS = FunctionCache()


class Host:
    """Workers with one home, whose submitter is on another host."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.workers: list[Worker] = []

    def start(self, process: Any = None, **settings: Any) -> Worker:
        sandbox = self.directory / str(len(self.workers))
        sandbox.mkdir()
        self.workers.append(Worker(sandbox, WorkerSettings(PYTHON, 2, **settings), process))
        return self.workers[-1]

    def stored_mib(self) -> int:
        return sum({path.lstat().st_ino: path.lstat().st_size for path in self.directory.rglob("*")}.values()) // MIB


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(store, "own_boot_id", lambda: "another")
    made = Host(tmp_path)
    yield made
    for worker in made.workers:
        worker.executor.inbox.store.close()
    assert made.stored_mib() == 0


def questions(effects: list[Any]) -> list[Question]:
    data = [e.message.data for e in effects if isinstance(e, Send) and isinstance(e.message, FromExecutor)]
    return [msgspec.msgpack.decode(one[1:], type=Question) for one in data]


def deliver(worker: Worker, answer: Answer) -> list[Question]:
    return questions(worker.get(ToExecutor(FRAMEWORK, AGENT, INFO.executor_id, PARTS + msgspec.msgpack.encode(answer))))


def serve(worker: Worker, asked: list[Question]) -> int:
    """Answer until the worker asks no more. Returns the MiB in messages."""
    sent_bytes = 0
    while asked:
        answer = outbox.OUTBOX.answer(asked.pop(0))
        sent_bytes += len(answer.data) if isinstance(answer, Data) else 0
        asked += deliver(worker, answer)
    return sent_bytes // MIB


def asked_after(worker: Worker, wait_s: float) -> list[Question]:
    worker.ctx.now_us += round(wait_s * 1e6)
    worker.ctx.effects = []
    worker.driver.on_timer(worker.ctx, "user/fetch/")
    return questions(worker.ctx.effects)


def call_with(*values: Any) -> CallContent:
    return CALLS.call(hash, (values,), {})


def fetched_mib(worker: Worker, *values: bytes, given: Any = None) -> int:
    """Run a call with these values, or with the handle `given` for them. Returns how much was sent."""
    content = CALLS.call(hash, (given or values,), {})
    sent_mib = serve(worker, questions(worker.give(os.urandom(8).hex(), content)))
    assert value(worker.result()) == hash(values)
    return sent_mib


@pytest.mark.parametrize("is_near", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_a_value_arrives_through_lost_repeated_and_late_answers(
    host: Host, monkeypatch: pytest.MonkeyPatch, is_near: bool, seed: int
) -> None:
    if is_near:
        monkeypatch.setattr(store, "own_boot_id", outbox.own_boot_id)
        monkeypatch.setattr(inbox, "DIRECT_BYTES", 100_000)
    rng = random.Random(seed)
    worker = host.start()
    data = rng.randbytes(MIB + 5)
    content = call_with(data)
    answers = list(map(outbox.OUTBOX.answer, questions(worker.give("killed", content))))
    worker.get(KillExecutorTask(TaskId("killed"), 0))

    asked = questions(worker.give("t1", content))[3:]  # the first questions are lost, and the old answers are not
    while worker.executor.inbox.is_waiting("t1"):
        answers += [outbox.OUTBOX.answer(question) for question in asked for _ in range(rng.choice((0, 1, 1, 2)))]
        assert not (is_near and any(isinstance(answer, Data) for answer in answers))
        asked = deliver(worker, answers.pop(rng.randrange(len(answers)))) if answers else asked_after(worker, 10)

    assert value(worker.result()) == hash((data,))


def test_a_host_fetches_only_the_parts_that_it_lacks(host: Host) -> None:
    first, second, third = (os.urandom(size_mib * MIB) for size_mib in (1, 2, 5))

    assert fetched_mib(host.start(), first) == 1
    assert fetched_mib(host.start(), second, first, third) == 7
    host.workers[0].executor.inbox.store.close()
    assert fetched_mib(host.start(), third, second, first) == 0
    assert host.stored_mib() == 8


@pytest.mark.parametrize("bound", ["MAX_SPARE_BYTES", "MAX_SPARE_PARTS"])
def test_only_parts_that_no_call_needs_are_evicted(host: Host, monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    monkeypatch.setattr(inbox, bound, 0)
    worker = host.start()
    first, second, third = (os.urandom(MIB) for _ in range(3))

    assert [fetched_mib(worker, data) for data in (first, second, second, third, second)] == [1, 1, 0, 1, 1]
    assert host.stored_mib() == 1
    assert asked_after(worker, inbox.SPARE_S + 1) == []
    assert host.stored_mib() == 0


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_value_stays_until_its_handle_or_its_program_has_gone(host: Host, is_silent: bool) -> None:
    worker = host.start()
    data = os.urandom(MIB)
    handle = put((data,))
    assert fetched_mib(worker, data, given=handle) == 1
    for _ in range(2 * inbox.MAX_UNANSWERED_POLLS):
        serve(worker, asked_after(worker, 3))
    assert fetched_mib(worker, data, given=handle) == 0

    if is_silent:
        for _ in range(inbox.MAX_UNANSWERED_POLLS + 1):
            asked_after(worker, 3)
    else:
        del handle
        serve(worker, asked_after(worker, 3))

    assert host.stored_mib() == 0


@pytest.mark.parametrize("is_same_worker", [False, True])
@pytest.mark.parametrize("fate", ["finishes", "is killed", "stalls"])
def test_a_call_waits_for_the_parts_that_another_fetches(
    host: Host, monkeypatch: pytest.MonkeyPatch, is_same_worker: bool, fate: str
) -> None:
    first = host.start()
    second = first if is_same_worker else host.start()
    data = os.urandom(MIB)
    content = call_with(data)
    asked = questions(first.give("t1", content))
    assert questions(second.give("t2", content)) == []

    if fate == "finishes":
        serve(first, asked)
    elif fate == "is killed":
        first.get(KillExecutorTask(TaskId("t1"), 0))
    else:
        monkeypatch.setattr(store, "STALLED_S", 0)

    assert serve(second, asked_after(second, 10)) == (fate != "finishes")
    while second.executor.tasks:
        assert value(second.result()) == hash((data,))


def test_a_value_that_does_not_fit_fails_its_call_with_both_sizes(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(HOME_QUOTA_BYTES, str(5 * MIB))
    (host.directory / "other").write_bytes(os.urandom(MIB + MIB // 2))
    worker = host.start()

    (status,) = told_by(worker.give("t1", call_with(bytes(4 * MIB))))

    _, error = opened((status.data,))
    assert isinstance(error, OSError) and "need 4.0 MiB" in str(error) and "has space for 3." in str(error)
    assert [fetched_mib(worker, os.urandom(3 * MIB)) for _ in range(2)] == [3, 3]  # the first gives way
    (host.directory / "other").unlink()


def test_values_that_arrive_together_do_not_overfill_the_home(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(HOME_QUOTA_BYTES, str(8 * MIB))
    monkeypatch.setattr(inbox, "MAX_TRANSFERS", 1)
    calls = {
        host.start(): CALLS.call(len, ([pickle.PickleBuffer(os.urandom(MIB)) for _ in range(5)],), {}) for _ in range(3)
    }
    asked = [(worker, one) for worker, call in calls.items() for one in questions(worker.give("t1", call))]

    while asked:
        worker, question = asked.pop(0)
        asked += [(worker, one) for one in deliver(worker, outbox.OUTBOX.answer(question))]
        assert host.stored_mib() < 8

    assert [worker.result().state for worker in calls if worker.executor.tasks] == [TaskState.FINISHED]
    assert host.stored_mib() == 5


def test_a_cache_that_others_can_read_is_not_used(host: Host) -> None:
    cache = host.directory / "mesos-actor" / "values"
    cache.mkdir(parents=True)
    cache.chmod(0o755)

    assert fetched_mib(host.start(), os.urandom(MIB)) == 1
    assert list(cache.iterdir()) == []


def test_a_sweep_deletes_only_the_values_of_dead_workers(host: Host) -> None:
    cache = host.directory / "mesos-actor" / "values"
    fetched_mib(host.start(), os.urandom(MIB))
    (lock,) = cache.glob("*/*.lock")
    fetched_mib(host.start(), os.urandom(2 * MIB))
    assert not sweep_values(cache)

    lock.unlink()  # the next file of that name is not locked, as after the worker's death

    assert sweep_values(cache)
    assert host.stored_mib() == 2


def test_an_initializer_takes_large_values_and_handles(host: Host) -> None:
    files = [host.directory / "plain", host.directory / "put"]
    data = os.urandom(300_000)
    parcel = pickled_initializer(
        lambda *given: list(map(Path.write_bytes, files, given, strict=True)), (data, put(data[1:]))
    )
    assert parcel is not None
    program = pickled_program(describe_program("", set(), None, runs_top=False, has_settings=False))

    fetched_mib(host.start(CallProcess, program=program.manifest, initializer=parcel.manifest))

    assert [file.read_bytes() for file in files] == [data, data[1:]]


@pytest.mark.parametrize("ending", [KillExecutorTask(TaskId("t1"), 5_000), ShutdownYourself(5_000)])
def test_a_call_that_is_ended_while_it_is_fetched_has_not_begun(host: Host, ending: Message) -> None:
    worker = host.start()
    worker.give("t1", call_with(bytes(4 * MIB)))

    (status,) = told_by(worker.get(ending))

    assert status.state is (TaskState.KILLED if isinstance(ending, KillExecutorTask) else TaskState.FAILED)
    assert status.data == b""
    assert status.message == "the call was ended before it began"
    assert host.stored_mib() == 0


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
    assert status.state == TaskState.FAILED
    assert status.data == ENDED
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

    assert killed.task_id == "t1"
    assert killed.state == TaskState.KILLED
    assert other.task_id == "t2"
    assert other.state == TaskState.FINISHED
    assert value(other) == 0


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

    assert refused.task_id == "t2"
    assert refused.state == TaskState.FAILED
    assert refused.data == b""
    assert ended.task_id == "t1"
    assert ended.state == TaskState.FAILED
    assert ended.data == ENDED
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
def test_the_lane_tasks_of_a_silent_client_end_and_keep_their_journals(tmp_path: Path) -> None:
    async def serve() -> None:
        prepare(tmp_path)
        settings = WorkerSettings(PYTHON, 1, lane_key=LaneDialer(1).key)
        lane = LaneServer(tmp_path, "127.0.0.1", settings, Inbox(MemoryStore()))
        channel, *_ = lane.open("lane_task", lambda: None)
        os.set_blocking(channel, False)
        for _ in range(3):
            lane.answer(msgspec.msgpack.encode(Request()))
            lane.drain_if_silent()
        with pytest.raises(BlockingIOError):
            os.read(channel, 100)

        lane.drain_if_silent()

        assert os.read(channel, 100) == framed(b"")
        lane.lane_tasks["lane_task"].close()
        lane.close()

    asyncio.run(serve())
    assert (tmp_path / "results" / "lane_task").exists()
