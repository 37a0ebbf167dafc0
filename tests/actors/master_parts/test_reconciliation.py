"""Chunks of answers, and who waits for the registry."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts import reconciliation as reconcile
from mesos_actor.actors.master_parts.reconciliation import Backlog
from mesos_actor.actors.master_parts.sessions import Postponed
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.failure_detector import FailureDetector
from mesos_actor.actors.master_parts.state.registry_client import MAX_REQUESTS, Pending, PendingRequest
from mesos_actor.actors.task_history import MAX_HISTORY, note
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, Node, OperationId, Principal, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.clients import WhoLeads
from mesos_actor.protocol.messages.registry import CollectRecords
from mesos_actor.protocol.messages.scheduler import Reconcile, Teardown
from mesos_actor.protocol.messages.values import Status, Task
from mesos_actor.protocol.task_state import Source, TaskState
from tests.actors.master_world import ONE, World

COMMAND = CollectRecords(0)


def worlds(*names: str) -> tuple[World, list[FrameworkEntry]]:
    world = World()
    return world, [world.master.cluster.frameworks[world.framework(name)] for name in names]


def give(framework: FrameworkEntry, count: int) -> None:
    for n in range(count):
        entry = TaskEntry.of(n, framework.framework_id, AgentId("a"), Role("*"), Task(TaskId(f"t{n}"), ONE), 0)
        framework.tasks[entry.task_id] = entry


def test_frameworks_share_a_turn() -> None:
    world, [big, small] = worlds("big", "small")
    give(big, 10)
    give(small, 2)
    backlog = Backlog()
    backlog.ask_all(big)
    backlog.ask_all(small)

    turns = []
    while backlog:
        turns.append([f.info.name for f, _ in backlog.answers(world.master.cluster, 4, 0)])

    assert turns == [["big", "big", "small", "small"], ["big"] * 4, ["big"] * 4]


def test_repeated_questions_get_a_result_only_once_a_turn() -> None:
    world, [framework] = worlds("f")
    give(framework, 2)
    ended, running = framework.tasks.values()
    ended.forwarded = TaskState.FINISHED
    ended.waiting = [Status(ended.task_id, TaskState.FINISHED, Source.EXECUTOR, data=b"result")]
    backlog = Backlog()
    backlog.ask(framework, [(ended.task_id, AgentId("")), (running.task_id, AgentId(""))] * 3)

    answers = backlog.answers(world.master.cluster, 100, 0)

    assert [status.data for _, status in answers] == [b"result", b"", b"", b""]


def of_teams() -> tuple[World, Backlog, list[FrameworkEntry]]:
    """Frameworks of eve and mallory in one team, and of ann in another."""
    world, frameworks = worlds("eve", "mallory", "ann")
    for one in frameworks:
        world.master.cluster.set_info(one, replace(one.info, principal=Principal(one.info.name)))
    rules = (AccessRule(one.info.name, roles=(Role(role),)) for one, role in zip(frameworks, "lla", strict=True))
    return world, Backlog(Access(AccessTable(tuple(rules), enforced=True))), frameworks


def test_a_teams_keys_share_one_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconcile, "MAX_QUESTIONS_BYTES", 1_000)
    _, backlog, frameworks = of_teams()

    assert [backlog.ask(one, [(TaskId("t" * 500), AgentId(""))]) for one in frameworks] == [True, False, True]


@pytest.mark.parametrize("answered", [True, False], ids=["answered", "disconnected"])
def test_the_questions_of_a_principal_share_one_limit(monkeypatch: pytest.MonkeyPatch, answered: bool) -> None:
    monkeypatch.setattr(reconcile, "MAX_QUESTIONS_BYTES", 1_000)
    world, [first, second] = worlds("first", "second")
    other = world.master.cluster.frameworks[world.framework("other", principal="alice")]
    backlog, long = Backlog(), [(TaskId("t" * 500), AgentId(""))]

    assert [backlog.ask(framework, long) for framework in (first, first, second, other)] == [True, False, False, True]
    if answered:
        backlog.answers(world.master.cluster, 10, 0)
    else:
        backlog.forget(first.framework_id)
    assert backlog.ask(second, long)


def test_questions_that_wait_behind_a_launch_are_limited_too() -> None:
    framework, postponed = FrameworkId("f"), Postponed()
    half = Reconcile(framework, ((TaskId("t"), AgentId("")),) * (reconcile.MAX_QUESTIONS // 2))

    assert [postponed.put(framework, Principal("ann"), half) for _ in range(3)] == [True, True, False]
    postponed.pop()
    assert postponed.put(framework, Principal("ann"), half)


def test_a_queue_that_never_empties_is_charged_only_for_what_it_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconcile, "MAX_QUESTIONS_BYTES", 1_000)
    world, [framework] = worlds("f")
    backlog, one = Backlog(), [(TaskId("t"), AgentId(""))]
    backlog.ask(framework, one)

    for _ in range(20):
        assert backlog.ask(framework, one)
        backlog.answers(world.master.cluster, 1, 0)


def test_a_framework_that_left_is_not_answered() -> None:
    world, [framework] = worlds("f")
    give(framework, 1)
    backlog = Backlog()
    backlog.ask_all(framework)
    backlog.ask(framework, [(TaskId("t0"), AgentId(""))])
    world.master.cluster.disconnect_framework(framework)

    assert backlog.answers(world.master.cluster, 9, 0) == []
    assert not backlog


def test_pending_reconciliations_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconcile, "MAX_QUESTIONS", 2)
    world, [framework] = worlds("f")
    backlog = Backlog()
    question = (TaskId("t"), AgentId("a"))

    assert backlog.ask(framework, [question] * 2)
    assert not backlog.ask(framework, [question])
    assert len(backlog.answers(world.master.cluster, 9, 0)) == 2


def test_a_history_keeps_its_beginning_and_its_end() -> None:
    entry = TaskEntry.of(0, FrameworkId("f"), AgentId("a"), Role("*"), Task(TaskId("t"), ONE), 0)

    for n in range(100):
        note(entry.history, n, TaskState.RUNNING, "", "x" * 1_000)

    assert len(entry.history) == MAX_HISTORY
    assert entry.history[0][1] == "STAGING"
    assert entry.history[-1][0] == 99
    assert len(entry.history[-1][3]) == 500


# -- pending


def request(name: str, kind: str = "who") -> PendingRequest:
    message = WhoLeads() if kind == "who" else Teardown("f")
    return PendingRequest(Address(f"{name}/x"), Principal("p"), message)


def test_a_repeat_takes_the_place_of_what_was_sent_before() -> None:
    pending = Pending(9, 1_000)
    operation = pending.open("s", OperationId("o"), COMMAND, 0)
    assert operation is not None

    for name, kind in (("a", "who"), ("b", "who"), ("a", "down"), ("a", "who")):
        pending.join(operation, request(name, kind))

    assert [("b/x", WhoLeads), ("a/x", Teardown), ("a/x", WhoLeads)] == [
        (r.sender, type(r.message)) for r in operation.requests
    ]


def test_the_requests_that_one_gateway_sends_for_two_clients_both_wait() -> None:
    pending = Pending(9, 1_000)
    operation = pending.open("s", OperationId("o"), COMMAND, 0)
    assert operation is not None

    first, second = (Teardown(FrameworkId("f"), operation_id=OperationId(name)) for name in "12")
    for message in (first, second, first):
        pending.join(operation, PendingRequest(Address("gateway/x"), Principal("p"), message))

    assert [waiting.message for waiting in operation.requests] == [second, first]


def test_only_so_many_requests_wait_for_one_operation() -> None:
    pending = Pending(9, 1_000)
    operation = pending.open("s", OperationId("o"), COMMAND, 0)
    assert operation is not None

    for n in range(MAX_REQUESTS + 1):
        pending.join(operation, request(f"n{n}"))

    assert len(operation.requests) == MAX_REQUESTS
    assert operation.requests[0].sender == "n1/x"


def test_operations_are_bounded_closed_once_and_overdue_in_order() -> None:
    pending = Pending(2, 1_000)
    first, second = (pending.open(s, OperationId(s), COMMAND, at) for s, at in (("a", 0), ("b", 500)))

    assert pending.open("c", OperationId("c"), COMMAND, 500) is None
    assert pending.about("a") == first
    assert pending.next_deadline_us() == 1_000
    assert [first] == pending.overdue(1_000)
    assert pending.next_deadline_us() == 1_500
    assert second == pending.close(OperationId("b"))
    assert pending.close(OperationId("b")) is None
    assert len(pending) == 1
    assert pending.about("b") is None


def test_a_lost_link_removes_its_waiting_requests() -> None:
    pending = Pending(2, 1_000)
    operation = pending.open("s", OperationId("o"), COMMAND, 0)
    assert operation is not None
    pending.join(operation, request("a"))
    pending.join(operation, request("b"))

    pending.forget_node(Node("a"))

    assert [r.sender for r in operation.requests] == ["b/x"]
    pending.dismiss(operation)
    pending.forget_node(Node("b"))
    assert operation.requests == []


# -- windows


def test_windows_pass_in_the_order_they_opened() -> None:
    liveness = FailureDetector(3)
    for n, name in enumerate("abc"):
        liveness.open_window(AgentId(name), n)
    liveness.watch(AgentId("b"))
    liveness.forget(AgentId("unknown"))

    assert liveness.overdue(2, 1) == ["a"]
    assert liveness.overdue(2, 9) == ["a", "c"]


def test_one_client_has_half_of_the_operations_that_may_wait() -> None:
    pending = Pending(4, 1_000)

    def opened(principal: str, *names: str) -> list[bool]:
        found = [pending.open(name, OperationId(name), COMMAND, 0, Principal(principal)) for name in names]
        return [operation is not None for operation in found]

    assert opened("bob", "a", "b", "c") == [True, True, False]
    assert opened("ann", "d") == [True]
    pending.close(OperationId("a"))
    assert opened("bob", "e", "f") == [True, False]
    assert opened("cluster", "g", "h") == [True, False]
