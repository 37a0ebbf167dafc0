"""An agent reports a success only when the task's files are on disk."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.file_syncs import CONDITION, LOOK_US, SLOW_US, TIMER
from mesos_actor.protocol.ids import ContainerId, TaskId, Term, UpdateId
from mesos_actor.protocol.messages.agents import KillTask
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerStarted,
    FilesSynced,
    LaunchContainer,
    RecoveredContainer,
    SyncFiles,
    SyncOutput,
)
from mesos_actor.protocol.messages.executors import ExecutorAcknowledged, ExecutorUpdate, RegisterExecutor
from mesos_actor.protocol.messages.scheduler import ExecutorLost, Update
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from tests.actors.agent_bench import EXECUTOR, M1, RUNNER, SETTINGS, Bench, F, command, custom, only, registered, run


@pytest.fixture
def bench() -> Bench:
    bench = Bench(replace(SETTINGS, boot_id="first"))
    bench.has_instant_disk = False
    bench.tell(M1, registered())
    return bench


def started(bench: Bench, **keys: object) -> ContainerId:
    container = only(LaunchContainer, bench.tell(M1, run(command("a", **keys)))).container_id
    bench.port(ContainerStarted(container, 7))
    return container


def answer(bench: Bench, request: SyncFiles, error: str = "") -> list[Message]:
    return bench.port(FilesSynced(request.number, request.container_id, error))


def states(messages: list[Message]) -> list[tuple[str, TaskState]]:
    return [(sent.status.task_id, sent.status.state) for sent in messages if isinstance(sent, Update)]


def test_a_success_waits_for_its_own_sync(bench: Bench) -> None:
    exited = ContainerExited(started(bench), 0)

    (request,) = bench.port(exited)

    assert isinstance(request, SyncFiles)
    assert bench.port(exited) == []
    assert answer(bench, replace(request, number=request.number - 1)) == []
    assert states(answer(bench, request)) == [("a", TaskState.FINISHED)]


def test_a_task_that_has_left_nothing_does_not_wait(bench: Bench) -> None:
    exited = ContainerExited(started(bench), 0, has_left_nothing=True)

    assert states(bench.port(exited)) == [("a", TaskState.FINISHED)]


@pytest.mark.parametrize(("killed", "state"), [(False, TaskState.FAILED), (True, TaskState.KILLED)])
def test_any_other_end_has_its_output_synced_and_does_not_wait(bench: Bench, killed: bool, state: TaskState) -> None:
    container = started(bench)

    sent = bench.port(ContainerExited(container, 1, killed=killed))

    assert SyncOutput(F, container) in sent
    assert states(sent) == [("a", state)]


def test_a_failed_sync_counts_as_a_lost_host(bench: Bench) -> None:
    request = only(SyncFiles, bench.port(ContainerExited(started(bench), 0)))

    status = only(Update, answer(bench, request, "Input/output error")).status

    assert status.state == TaskState.FAILED
    assert status.reason == Reason.EXIT_STATUS_UNKNOWN
    assert "could not be written to disk: Input/output error" in status.message


def test_the_time_limit_does_not_count_the_sync(bench: Bench) -> None:
    container = started(bench, max_completion_ms=1_000)
    request = only(SyncFiles, bench.port(ContainerExited(container, 0)))

    bench.fire(f"completion:{container}")

    assert states(answer(bench, request)) == [("a", TaskState.FINISHED)]


def test_a_hanging_sync_is_shown_and_its_task_can_be_killed(bench: Bench) -> None:
    bench.port(ContainerExited(started(bench), 0))
    for _ in range(SLOW_US // LOOK_US):
        bench.fire(TIMER)
    assert [condition.kind for condition in bench.agent.conditions.all] == [CONDITION]

    bench.tell(M1, KillTask(term=Term(3), framework_id=F, task_id=TaskId("a")))

    assert states(bench.fire(TIMER)) == [("a", TaskState.KILLED)]
    bench.fire(TIMER)
    assert not bench.agent.conditions.all


@pytest.mark.parametrize(("boot_id", "state"), [("first", TaskState.FINISHED), ("second", TaskState.FAILED)])
def test_a_success_from_the_launchers_log_counts_only_in_its_boot(bench: Bench, boot_id: str, state: TaskState) -> None:
    container = started(bench)
    crashed_during_recovery = Bench(replace(SETTINGS, boot_id=boot_id), bench.disk)
    again = crashed_during_recovery.restart()

    again.port(ContainerExited(container, 0))
    again.port(ContainersRecovered((RecoveredContainer(container, running=False, exit_status=0),)))

    assert states(again.tell(M1, registered()))[-1] == ("a", state)


def test_an_executors_successes_share_syncs_and_outlast_its_exit(bench: Bench) -> None:
    container = only(LaunchContainer, bench.tell(M1, run(*map(custom, "abc")))).container_id
    principal = f"executor:{container}"
    bench.tell(EXECUTOR, RegisterExecutor(F, RUNNER.executor_id, container), principal)

    def finish(task: str) -> list[Message]:
        status = Status(TaskId(task), TaskState.FINISHED, Source.EXECUTOR, update_id=UpdateId(task))
        return bench.tell(EXECUTOR, ExecutorUpdate(F, RUNNER.executor_id, status), principal)

    (first,) = finish("a")
    assert isinstance(first, SyncFiles)
    assert finish("a") + finish("b") + finish("c") + bench.port(ContainerExited(container, 0)) == []

    after_first = answer(bench, first)
    assert states(after_first) == [("a", TaskState.FINISHED)]
    assert only(ExecutorAcknowledged, after_first).task_id == "a"

    after_second = answer(bench, only(SyncFiles, after_first))
    assert states(after_second) == [("b", TaskState.FINISHED), ("c", TaskState.FINISHED)]
    assert only(ExecutorLost, after_second).exit_status == 0
