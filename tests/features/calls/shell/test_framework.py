"""The scheduler of `ClusterExecutor`, one event at a time."""

import json
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import CancelTimer, Send, SetTimer, Stop
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.features.calls.begun_lines import BEGUN, begun_line
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.reads import MAX_READS
from mesos_actor.features.calls.shell import framework as callable_framework
from mesos_actor.features.calls.shell.framework import CallableFramework, Cancelled, Closing, Deferred, Submitted
from mesos_actor.features.calls.tracker import MAX_STARTS
from mesos_actor.features.calls.wire import (
    ENDED,
    FILE,
    FORGET,
    PARTS,
    VALUE,
    WRONG_PYTHON,
    CallData,
    FileNote,
    LaneAddress,
)
from mesos_actor.features.workers.shell.module_store import MAX_ATTEMPTS, RENEW_S, ModulesSent, StoredModules
from mesos_actor.features.workers.shell.variables import put
from mesos_actor.features.workers.values import (
    INLINE_BYTES,
    Data,
    Manifest,
    Missing,
    Parcel,
    Read,
)
from mesos_actor.protocol.flow import PATIENCE_S, Flow
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Role,
    TaskId,
    Term,
    UpdateId,
    node_of,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Needs, Query, QueryResult, TimeRequest
from mesos_actor.protocol.messages.containers import REMOVED, FileData, ReadFile
from mesos_actor.protocol.messages.scheduler import (
    EXPIRED,
    Accept,
    Decline,
    ExecutorLost,
    FromExecutor,
    Kill,
    Offers,
    OperationResult,
    Posted,
    Refused,
    Revive,
    Subscribe,
    Subscribed,
    Suppress,
    Teardown,
    ToExecutor,
    Update,
)
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Offer, Status, Task
from mesos_actor.protocol.ownership import DRAIN
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from tests.actors.effects_bench import EffectsBench

MASTER = Address("tcp://10.0.0.1:5050/master")
AGENT = AgentId("c0-S1")
SANDBOX = Address("tcp://10.0.1.1:5051/agent")
FRAMEWORK = FrameworkId("c0-0001")
PATTERN = ExecutorInfo(ExecutorId("calls"), Command(("worker",)), Resources.of(cpus=0.1, mem=64), data=b"settings")
SHARE = Resources.of(cpus=1, mem=100)


def call(data: bytes) -> CallContent:
    return CallContent(Parcel(Manifest(data)))


class Bench:
    def __init__(self, slots: int = 1, retries: int = 0, max_workers: int = 1_000) -> None:
        self.cancelled: set[int] = set()
        #: Call to the task that it was given to a worker as last.
        self.task_ids: dict[int, str] = {}
        self.settled: dict[int, tuple[bytes, str]] = {}
        self.told: list[str] = []
        self.framework = CallableFramework(PATTERN, SHARE, slots, retries, self, max_workers, "10.0.0.1:5050")
        self.driver = FrameworkActor(self.framework, [MASTER])
        self._harness = EffectsBench(self.driver, "peer:f/framework", seed=1)
        self._harness.now_us = 1
        self.ctx = self._harness.ctx
        self.offers = 0
        self.updates = 0
        self.effects(self.driver.on_start)
        self.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(1)))

    def claim(self, number: int, task_id: str) -> bool:
        self.task_ids[number] = task_id
        return number not in self.cancelled

    def unclaim(self, number: int, cancel: bool) -> None:
        if cancel:
            self.cancelled.add(number)

    def settle_from_file(self, number: int, address: LaneAddress, note: FileNote) -> bool:
        return False

    def settle(self, number: int, result: Sequence[bytes], error: str) -> None:
        assert number not in self.settled
        self.settled[number] = (b"".join(result), error)

    def settle_with(self, number: int, value: object, error: BaseException | None) -> None:
        raise NotImplementedError

    def tell(self, text: str) -> None:
        self.told.append(text)

    def effects(self, handler: Callable[..., None], *arguments: Any) -> list[Any]:
        effects = self._harness.effects(handler, *arguments)
        assert self.driver.failure is None
        return effects

    def get(self, message: Message, sender: Address = MASTER) -> list[Any]:
        return self.effects(self.driver.on_message, sender, message)

    def timer(self, name: str) -> list[Any]:
        return self.effects(self.driver.on_timer, name)

    def post(self, *values: Any) -> list[Any]:
        for value in values:
            self.framework.post(value)
        return self.get(Posted(), Address("/shell"))

    def submit(self, *numbers: int) -> list[Any]:
        return self.post(*(Submitted(number, call(b"call%d" % number)) for number in numbers))

    def offer(self, cpus: float = 4, mem: float = 1000, agent: AgentId = AGENT) -> list[Task]:
        self.offers += 1
        offer = Offer(
            OfferId(f"o{self.offers}"),
            agent,
            "h",
            Role("*"),
            Resources.of(cpus=cpus, mem=mem),
            agent_address=Address("tcp://10.0.1.1:5051/agent"),
        )
        accepted = sent(self.get(Offers((offer,))), Accept)
        return [task for message in accepted for operation in message.operations for task in operation.tasks]

    def lose(self, task: Task, state: TaskState, message: str = "") -> None:
        """Have the task end with its worker, whose file says that it had begun."""
        for ask in sent(self.update(task, state, message=message), ReadFile):
            self.get(FileData(ask.operation_id, 0, 64, begun_line(task.task_id)), SANDBOX)

    def update(
        self,
        task: Task,
        state: TaskState,
        data: bytes = b"",
        message: str = "",
        reason: Reason = Reason.NONE,
        **more: Any,
    ) -> list[Any]:
        self.updates += 1
        assert task.executor is not None
        status = Status(
            task.task_id,
            state,
            Source.EXECUTOR,
            reason,
            message=message,
            agent_id=AGENT,
            executor_id=task.executor.executor_id,
            container_id=ContainerId("w.c"),
            update_id=UpdateId(f"u{self.updates}"),
            data=data,
            **more,
        )
        return self.get(Update(FRAMEWORK, status))


def sent(effects: list[Any], kind: type[Message]) -> list[Any]:
    return [e.message for e in effects if isinstance(e, Send) and isinstance(e.message, kind)]


def test_no_offers_are_taken_while_no_call_waits() -> None:
    bench = Bench()

    assert bench.framework.is_suppressed
    assert len(sent(bench.submit(1), Revive)) == 1
    (task,) = bench.offer()
    assert bench.framework.is_suppressed
    assert task.data == call(b"call1").data
    assert len(sent(bench.submit(2), Revive)) == 1
    assert len(sent(bench.submit(3), Revive)) == 0


def submit_with_modules(bench: Bench, *names: str) -> list[str]:
    """Submit a call for each archive's name. Returns the list to which each sending of an archive is added."""
    sendings: list[str] = []
    bench.framework.modules = StoredModules(lambda name, _archive: sendings.append(name))
    bench.post(
        *(Submitted(number, CallContent(Parcel(Manifest(b"call")), name=name)) for number, name in enumerate(names))
    )
    return sendings


def test_a_call_runs_in_a_worker_with_its_modules_once_the_masters_have_them() -> None:
    bench = Bench(slots=4)
    sendings = submit_with_modules(bench, "old", "old", "new", "new")
    assert bench.offer() == []

    assert sent(bench.post(ModulesSent("old", "1")), Revive)
    tasks = bench.offer()
    assert sent(bench.post(ModulesSent("new", "2")), Revive)
    tasks += bench.offer(cpus=1.5)
    fetched = [uri.path for task in tasks if task.executor for uri in task.executor.command.uris]
    assert fetched == ["workdir:1", "workdir:1", "workdir:2"]

    bench.ctx.now_us += round((RENEW_S + 1) * 1e6)
    assert bench.offer() == []
    assert sendings == ["old", "new", "new"]


@pytest.mark.parametrize("attempts", [1, MAX_ATTEMPTS])
def test_only_the_calls_fail_whose_modules_cannot_be_stored(attempts: int) -> None:
    bench = Bench()
    sendings = submit_with_modules(bench, "large", "")
    for _ in range(attempts):
        bench.post(ModulesSent("large", error="no space", may_retry=attempts > 1))

    assert len(sendings) == attempts
    assert bench.settled == {0: (b"", "the call's code cannot be sent: no space")}
    assert len(bench.offer()) == 1


def test_calls_fill_an_offer_with_a_worker_for_each_slot() -> None:
    bench = Bench()
    bench.submit(*range(10))

    tasks = bench.offer(cpus=3.5)

    assert len(tasks) == 3
    assert len({task.executor.executor_id for task in tasks if task.executor}) == 3
    assert all(task.resources == SHARE for task in tasks)
    assert bench.offer(cpus=1.05) == []


def test_slots_share_a_worker_and_a_freed_slot_is_used_again() -> None:
    bench = Bench(slots=2)
    bench.submit(1, 2, 3)
    first, second, third = bench.offer()
    assert first.executor == second.executor != third.executor

    bench.update(first, TaskState.FINISHED, VALUE + b"one")
    assert bench.settled == {1: (VALUE + b"one", "")}
    bench.submit(4)
    (fourth,) = bench.offer(cpus=1, mem=100)
    assert fourth.executor == first.executor


def test_a_lost_worker_is_not_used_again() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    bench.update(task, TaskState.FINISHED, VALUE)
    assert task.executor is not None
    bench.get(ExecutorLost(AGENT, task.executor.executor_id, 1))
    bench.submit(2)

    (other,) = bench.offer()

    assert other.executor != task.executor


def test_cancelled_calls_are_not_launched() -> None:
    bench = Bench()
    bench.submit(1, 2, 3)
    bench.cancelled.add(1)
    bench.post(Cancelled(2))

    assert [task.data for task in bench.offer()] == [call(b"call3").data]


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.GONE, TaskState.KILLED, TaskState.UNKNOWN])
def test_a_call_whose_worker_died_fails_unless_retries_are_left(state: TaskState) -> None:
    bench = Bench(retries=1)
    bench.submit(1)
    (task,) = bench.offer()

    bench.lose(task, state)
    (again,) = bench.offer()
    assert again.task_id == "call-1-1"
    assert again.data == call(b"call1").data
    assert bench.task_ids == {1: "call-1-1"}
    bench.lose(again, state, "the executor has ended")

    assert list(bench.settled) == [1]
    assert "the worker was lost on agent c0-S1" in bench.settled[1][1]
    assert "the executor has ended" in bench.settled[1][1]


@pytest.mark.parametrize("retries", [0, 1])
def test_a_forced_drain_uses_no_retry_and_repeats_only_repeatable_calls(retries: int) -> None:
    bench = Bench(retries=retries)
    bench.submit(1)

    for _ in range(3 if retries else 1):
        (task,) = bench.offer()
        bench.update(task, TaskState.KILLED, killed_by=DRAIN)

    assert list(bench.settled) == ([] if retries else [1])


def test_a_call_whose_process_died_leaves_its_worker_in_use() -> None:
    bench = Bench()
    bench.submit(1, 2)
    (task,) = bench.offer(cpus=1.1)

    bench.update(task, TaskState.FAILED, ENDED, "the call's process exited with status 3")

    assert bench.settled == {1: (b"", "on agent c0-S1: the call's process exited with status 3")}
    assert [again.executor for again in bench.offer(cpus=1)] == [task.executor]


def test_a_call_that_its_lost_worker_had_not_begun_is_run_again() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()

    (ask,) = sent(bench.update(task, TaskState.FAILED, message="the executor has ended"), ReadFile)
    assert ask.path == BEGUN
    assert bench.offer() == []
    bench.get(FileData(ask.operation_id, 0, 64, begun_line("call-10")), SANDBOX)

    (again,) = bench.offer()
    assert again.task_id == "call-1-1"
    assert bench.settled == {}
    assert again.executor != task.executor


@pytest.mark.parametrize(
    ("begun", "known", "again"), [(False, False, True), (True, False, False), (False, True, False)]
)
def test_a_call_whose_request_was_lost_with_a_master_is_run_again(begun: bool, known: bool, again: bool) -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    assert task.executor is not None
    if begun:
        bench.update(task, TaskState.RUNNING)
    gone = Status(task.task_id, TaskState.GONE, Source.MASTER, Reason.RECONCILIATION, agent_id=AGENT)

    bench.get(Update(FRAMEWORK, replace(gone, executor_id=task.executor.executor_id) if known else gone))

    assert [task.task_id for task in bench.offer()] == (["call-1-1"] if again else [])
    assert list(bench.settled) == ([] if again else [1])


def test_a_call_whose_worker_was_never_started_by_a_restarted_agent_is_run_again() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    (ask,) = sent(bench.update(task, TaskState.DROPPED, reason=Reason.AGENT_RESTARTED), ReadFile)

    bench.get(FileData(ask.operation_id, 0, 0, error=REMOVED, problem="removed"), SANDBOX)

    assert [task.task_id for task in bench.offer()] == ["call-1-1"]


def test_whether_a_call_had_begun_is_asked_again_when_no_answer_comes() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    bench.update(task, TaskState.FAILED, message="the executor has ended")
    bench.get(FileData(OperationId("begun/call-1"), 0, 0, error="the link to the agent ended; read again"), SANDBOX)

    asked = 1
    while not bench.settled:
        asked += len(sent(bench.timer("user/begun/call-1"), ReadFile))

    assert asked == 6
    assert "the executor has ended" in bench.settled[1][1]


def test_a_worker_that_is_ending_is_given_nothing_more() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()

    bench.update(task, TaskState.DROPPED, message="The executor is being ended", reason=Reason.EXECUTOR_TERMINATED)

    (again,) = bench.offer()
    assert again.executor != task.executor


def test_concurrent_calls_stay_within_the_limit() -> None:
    bench = Bench(max_workers=2)
    bench.submit(1, 2, 3)

    first, _ = bench.offer()
    assert bench.framework.is_suppressed

    assert len(sent(bench.update(first, TaskState.FINISHED, VALUE), Revive)) == 1
    assert len(bench.offer()) == 1


def test_calls_that_run_are_ended_on_request() -> None:
    bench = Bench()
    bench.submit(1, 2)
    (task,) = bench.offer(cpus=1.1)

    (kill,) = sent(bench.post(Closing(drop=True, grace_s=3)), Kill)

    assert kill.task_id == task.task_id
    assert kill.grace_ms == 3_000
    assert len(sent(bench.update(task, TaskState.KILLED, ENDED), Teardown)) == 1
    assert list(bench.settled) == [1]


def test_a_call_that_never_started_is_launched_again_within_bounds() -> None:
    bench = Bench()
    bench.submit(1)

    for _ in range(MAX_STARTS):
        assert not bench.settled
        (task,) = bench.offer()
        bench.update(task, TaskState.DROPPED, message="offer gone")

    assert "offer gone" in bench.settled[1][1]


def test_a_call_outlasts_any_number_of_refusals_by_hosts() -> None:
    bench = Bench()
    bench.submit(1)
    for _ in range(30):
        (task,) = bench.offer()
        bench.update(task, TaskState.DROPPED, reason=Reason.STORAGE_FULL)
    (task,) = bench.offer()
    bench.update(task, TaskState.DROPPED, message="offer gone")

    assert len(bench.offer()) == 1
    assert not bench.settled


def test_a_call_that_has_run_is_not_repeated_when_its_host_comes_back_without_it() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    bench.update(task, TaskState.RUNNING)

    bench.update(task, TaskState.DROPPED, message="The agent came back without it", reason=Reason.RECONCILIATION)

    assert "came back without it" in bench.settled[1][1]


def test_a_call_that_the_cluster_refuses_fails_with_its_words() -> None:
    bench = Bench(retries=3)
    bench.submit(1)
    (task,) = bench.offer()

    bench.update(task, TaskState.ERROR, message="Task uses more than available")

    assert "Task uses more than available" in bench.settled[1][1]


def test_an_agent_with_another_python_is_avoided() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    bench.update(task, TaskState.FAILED, WRONG_PYTHON + b"runs Python 3.9, ours is 3.11")

    assert not bench.settled
    assert bench.offer() == []
    (elsewhere,) = bench.offer(agent=AgentId("c0-S2"))
    bench.timer("user/refusal")
    assert not bench.settled
    bench.update(elsewhere, TaskState.FINISHED, VALUE)
    assert list(bench.settled) == [1]


def test_when_every_agent_has_another_python_the_calls_fail_by_name() -> None:
    bench = Bench()
    bench.submit(1, 2)
    for task in bench.offer():
        bench.update(task, TaskState.FAILED, WRONG_PYTHON + b"runs Python 3.9")

    bench.timer("user/refusal")

    assert sorted(bench.settled) == [1, 2]
    assert "agent c0-S1: runs Python 3.9" in bench.settled[1][1]


def test_what_a_worker_asks_for_is_sent_to_its_agent() -> None:
    bench = Bench()
    bench.post(Submitted(1, CallContent(put(b"asked for" * INLINE_BYTES).parcel)))
    (task,) = bench.offer()
    assert task.executor is not None
    manifest = msgspec.msgpack.decode(task.data, type=CallData).manifest
    assert manifest is not None and len(task.data) < 200
    digest = manifest.stream[1].digest
    wanted = PARTS + msgspec.msgpack.encode(Read(digest, 1, 6, 9))
    question = FromExecutor(FRAMEWORK, AGENT, task.executor.executor_id, wanted)

    (answer,) = (effect for effect in bench.get(question) if isinstance(effect, Send))

    assert answer.to == SANDBOX
    assert isinstance(answer.message, ToExecutor)
    assert answer.message.data == PARTS + msgspec.msgpack.encode(Data(digest, 1, 6, b"for"))
    bench.update(task, TaskState.FINISHED, VALUE)
    (late,) = sent(bench.get(question), ToExecutor)
    assert late.data == PARTS + msgspec.msgpack.encode(Missing(digest, 1))


def note(size: int) -> bytes:
    return FILE + msgspec.msgpack.encode(FileNote("results/call-1", size))


def piece(task: Task, offset: int, data: bytes = b"", error: str = "") -> FileData:
    return FileData(OperationId(f"{task.task_id}/{offset}"), offset, 9, data, error)


def test_a_long_result_is_read_in_pieces_and_only_a_lost_one_is_asked_for_again() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    first = b"V" * Flow().piece_bytes

    asked = sent(bench.update(task, TaskState.FINISHED, note(len(first) + 3)), ReadFile)
    assert [(ask.path, ask.offset_bytes) for ask in asked] == [("results/call-1", 0), ("results/call-1", len(first))]
    bench.get(piece(task, len(first), b"def"), SANDBOX)
    assert sent(bench.timer("user/read/call-1"), ReadFile) == []
    bench.ctx.now_us += int(PATIENCE_S * 1e6)
    (ask,) = sent(bench.timer("user/read/call-1"), ReadFile)
    assert ask.offset_bytes == 0
    effects = bench.get(piece(task, 0, first), SANDBOX)

    assert bench.settled == {1: (first + b"def", "")}
    assert [message.data for message in sent(effects, ToExecutor)] == [FORGET + b"call-1"]


def test_results_that_wait_behind_others_on_a_narrow_link_are_asked_for_once() -> None:
    bench = Bench()
    bench.submit(*range(MAX_READS))
    tasks = bench.offer(cpus=100, mem=10_000)
    asked = [ask for task in tasks for ask in sent(bench.update(task, TaskState.FINISHED, note(300_000)), ReadFile)]

    for ask in asked:  # the list grows
        bench.ctx.now_us += ask.length_bytes * 25  # 320 kbit/s
        for task in tasks:
            asked += sent(bench.timer(f"user/read/{task.task_id}"), ReadFile)
        answer = FileData(ask.operation_id, ask.offset_bytes, 300_000, b"V" * ask.length_bytes)
        asked += sent(bench.get(answer, SANDBOX), ReadFile)

    assert sum(ask.length_bytes for ask in asked) == MAX_READS * 300_000
    assert list(bench.settled.values()) == [(b"V" * 300_000, "")] * MAX_READS


def test_a_result_that_cannot_be_read_fails_its_call_after_some_questions() -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()
    bench.update(task, TaskState.FINISHED, note(7))
    bench.get(piece(task, 0, error="no such file"), SANDBOX)

    asked = 0
    while not bench.settled:
        assert asked < 10
        bench.ctx.now_us += int(PATIENCE_S * 1e6)
        bench.timer("user/read/call-1")
        asked += 1

    assert asked == 6
    assert "no such file" in bench.settled[1][1]


def test_long_results_wait_for_their_turn() -> None:
    bench = Bench()
    bench.submit(*range(MAX_READS + 1))
    tasks = bench.offer(cpus=100, mem=10_000)
    for task in tasks:
        bench.update(task, TaskState.FINISHED, note(1))
    assert len(bench.framework.reads.files) == MAX_READS

    effects = bench.get(piece(tasks[0], 0, VALUE), SANDBOX)

    assert len(sent(effects, ReadFile)) == 1
    assert len(bench.framework.reads.files) == MAX_READS


def test_closing_waits_for_what_runs_and_drops_what_waits_on_request() -> None:
    bench = Bench()
    bench.submit(1, 2)
    (task,) = bench.offer(cpus=1.1)
    bench.post(Closing(drop=True))
    assert bench.driver.link.teardown is None

    effects = bench.update(task, TaskState.FINISHED, VALUE)

    (teardown,) = sent(effects, Teardown)
    assert isinstance(bench.get(OperationResult(teardown.operation_id, True))[-1], Stop)


def test_closing_with_nothing_to_do_stops_at_once() -> None:
    bench = Bench()

    assert len(sent(bench.post(Closing(drop=False)), Teardown)) == 1


def test_nothing_is_offered_in_vain_after_the_last_call(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()
    bench.submit(1)
    bench.cancelled.add(1)
    bench.offers += 1
    offer = Offer(OfferId("o9"), AGENT, "h", Role("*"), Resources.of(cpus=2, mem=999))

    effects = bench.get(Offers((offer,)))

    assert len(sent(effects, Decline)) == 1
    assert len(sent(effects, Suppress)) == 1
    assert TaskId("call-1") not in bench.framework.launched


def test_no_more_calls_are_launched_at_once_than_one_message_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callable_framework, "MAX_TASKS_BYTES", 10_000)
    bench = Bench()
    bench.post(*(Submitted(number, call(bytes(4_000))) for number in range(3)))

    assert [task.task_id for task in bench.offer()] == ["call-0", "call-1"]
    assert bench.framework.cut_short
    assert [task.task_id for task in bench.offer()] == ["call-2"]
    assert not bench.framework.cut_short


# -- what is said when none of the submitted calls runs ----------------------------------------------------------------


def look(bench: Bench, *obstacles: str) -> None:
    """The time is up, and the leader tells of these obstacles."""
    (question,) = sent(bench.timer("user/waits"), Query)
    assert question.what == "fit"
    assert question.match == Needs(Role("*"), Resources.of(cpus=1.1, mem=164)).match()
    bench.get(QueryResult(question.operation_id, (), "0"))  # a postponed answer tells nothing
    bench.get(QueryResult(question.operation_id, tuple(json.dumps({"text": text}) for text in obstacles)))


@pytest.mark.parametrize(
    ("obstacles", "said"),
    [
        (["no host has 1.1 cpus"], "for a call with its worker, no host has 1.1 cpus"),
        ([], "no host has capacity for it yet; see: mesos-actor"),
    ],
)
def test_a_line_says_why_nothing_runs_once(obstacles: list[str], said: str) -> None:
    bench = Bench()
    bench.submit(1)

    look(bench, *obstacles)
    look(bench, *obstacles)

    assert len(bench.told) == 1
    assert bench.told[0].startswith("no call runs yet: ") and said in bench.told[0]


def test_a_postponed_question_about_the_time_limit_is_asked_again() -> None:
    bench = Bench()

    (question,) = sent(bench.get(QueryResult(OperationId(TimeRequest.QUERY), (), "0")), Query)
    bench.get(QueryResult(question.operation_id, ('{"time_limit_ms": 5000}',)))

    assert bench.framework.default_limit_ms == 5_000


def test_a_master_that_does_not_answer_is_named() -> None:
    bench = Bench()
    bench.submit(1)
    bench.effects(bench.driver.on_link_lost, node_of(MASTER))
    assert not bench.framework.connected

    bench.timer("user/waits")

    assert "no master answers at 10.0.0.1:5050" in bench.told[0]


def test_nothing_is_said_while_calls_run() -> None:
    bench = Bench()
    assert SetTimer("user/waits", 4_000_000) in bench.submit(1, 2)
    (task,) = bench.offer(cpus=1.1)
    assert CancelTimer("user/waits") in bench.ctx.effects

    assert SetTimer("user/waits", 4_000_000) in bench.update(task, TaskState.FINISHED, b"V")


def test_after_its_failover_timeout_started_calls_are_lost_and_the_others_run_in_a_new_framework() -> None:
    bench = Bench()
    bench.submit(0, 1)
    (started,) = bench.offer(cpus=1.5)
    bench.effects(bench.driver.on_link_lost, node_of(MASTER))
    refusal = Refused(
        "removed",
        EXPIRED,
        True,
        operation_id=bench.driver.subscription.operation_id,
        about="Subscribe",
        has_expired=True,
    )

    (again,) = sent(bench.get(refusal), Subscribe)
    assert not sent(bench.get(refusal), Subscribe)
    bench.get(Subscribed(FrameworkId("c0-0002"), ClusterId("c0"), Term(1), again.operation_id))
    (following,) = bench.offer(cpus=1.5)

    assert again.framework_id == ""
    assert list(bench.settled) == [0]
    assert following.task_id == "call-1"
    assert "no contact with the cluster for more than 11 min" in bench.settled[0][1]
    assert following.executor != started.executor


def test_a_large_result_is_not_given_up_while_the_masters_are_away_too() -> None:
    bench = Bench()
    bench.submit(0)
    (task,) = bench.offer()
    bench.update(task, TaskState.FINISHED, FILE + msgspec.msgpack.encode(FileNote("results/call-0", 1)))
    bench.effects(bench.driver.on_link_lost, node_of(MASTER))
    asks = []
    for _ in range(120):
        bench.ctx.now_us += int(PATIENCE_S * 1e6)
        asks += sent(bench.timer("user/read/call-0"), ReadFile)
    assert len(asks) == 120
    bench.get(FileData(asks[-1].operation_id, 0, 1, VALUE), SANDBOX)

    assert bench.settled == {0: (VALUE, "")}


@pytest.mark.parametrize(
    ("reason", "option"),
    [
        (Reason.MAX_COMPLETION_TIME_REACHED, "time_limit="),
        (Reason.CONTAINER_LIMITATION_MEMORY, "mem="),
        (Reason.CONTAINER_LIMITATION_DISK, "disk="),
    ],
)
def test_a_call_that_a_limit_has_ended_names_the_option(reason: Reason, option: str) -> None:
    bench = Bench()
    bench.submit(1)
    (task,) = bench.offer()

    bench.update(task, TaskState.FAILED, ENDED, reason=reason, message="ended by signal 15")

    assert f"ask for more with {option}" in str(bench.settled[1])


def test_offers_go_on_between_the_steps_of_a_pipeline_and_stop_after_it() -> None:
    bench = Bench()
    bench.post(Submitted(0, call(b"first")), Deferred(1))
    (task,) = bench.offer()
    assert not bench.framework.is_suppressed

    assert sent(bench.submit(1), Revive)  # the first offer's rest was declined
    bench.update(task, TaskState.FINISHED, VALUE)
    assert len(bench.offer()) == 1
    assert bench.framework.is_suppressed
