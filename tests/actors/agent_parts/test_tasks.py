"""What an agent gives a task at its launch, and what it does when the launch fails or the limits change."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import Principal, TaskId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainerStarted,
    KillContainer,
    LaunchContainer,
)
from mesos_actor.protocol.messages.scheduler import SetTimeLimits
from mesos_actor.protocol.messages.values import Command, Uri
from tests.actors.agent_bench import (
    M1,
    WHO,
    F,
    acknowledge_all,
    agent,
    command,
    custom,
    launch,
    only,
    run,
    start,
    updates,
)


def test_a_task_of_the_clusters_key_gets_the_secrets_that_it_names() -> None:
    named, other = SecretValue("named", b"1"), SecretValue("other", b"2")
    request = run(command("t", command=Command(("true",), secrets=("named",))))
    request = replace(request, framework=replace(WHO, principal=Principal("cluster")), secrets=(named, other))

    assert only(LaunchContainer, agent().tell(M1, request)).secrets == (named,)


@pytest.mark.parametrize(
    ("capabilities", "grace_ms", "expected"), [((), 3_000, "3secs"), ((), 1_500, "1500ms"), (None, 3_000, None)]
)
def test_only_tasks_of_mesos_frameworks_get_mesos_variables(
    capabilities: tuple[str, ...] | None, grace_ms: int, expected: str | None
) -> None:
    request = replace(run(command("t", kill_grace_ms=grace_ms)), framework=replace(WHO, capabilities=capabilities))

    launched = only(LaunchContainer, agent(http_endpoint="h:5051").tell(M1, request))

    assert launched.env.get("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD") == expected


def test_an_executor_that_cannot_start_fails_its_tasks_and_is_counted() -> None:
    bench = agent()
    container = launch(bench, custom("t"))

    told = bench.port(ContainerFailed(container, "spawn", "no such program"))

    assert updates(told) == [("t", "FAILED", "CONTAINER_LAUNCH_FAILED")]
    assert bench.agent.workload.counters.container_launch_errors == 1


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_new_time_limit_comes_too_late_for_a_task_that_has_ended_or_is_overdue(has_ended: bool) -> None:
    bench = agent()
    container = start(bench, command("t", max_completion_ms=1_000))
    bench.port(ContainerExited(container, 0)) if has_ended else bench.fire(f"completion:{container}")

    bench.tell(M1, SetTimeLimits(F, ((TaskId("t"), 60_000),)))

    assert bench.ctx.effects == []


def test_an_array_may_wait_behind_a_single_task() -> None:
    bench = agent()
    first = only(LaunchContainer, bench.tell(M1, replace(run(command("t.0")), queued_indexes=((1, 2),))))

    second = only(LaunchContainer, bench.port(ContainerExited(first.container_id, 0)))

    assert second.container_id.startswith("t.1")


def test_a_download_is_counted_once_however_often_the_start_is_reported() -> None:
    bench = agent()
    container = launch(bench, command("t", command=Command(("x",), uris=(Uri("http://h/x"),))))
    for _ in range(3):
        bench.port(ContainerStarted(container, 7))
        assert bench.agent.workload.counters.task_fetches_succeeded == 1


def test_a_port_outside_the_offers_has_one_holder() -> None:
    bench, server = agent(), Command(("serve",), ports=(80,))
    launch(bench, command("first", command=server))

    assert updates(bench.tell(M1, run(command("second", command=server)))) == [("second", "DROPPED", "AGENT_FULL")]


def test_a_task_that_exits_well_after_its_time_limit_has_failed() -> None:
    bench = agent()
    container = start(bench, command("t", max_completion_ms=1_000))
    bench.fire(f"completion:{container}")

    exited = ContainerExited(container, 0, killed=True)
    assert updates(bench.port(exited)) == [("t", "FAILED", "MAX_COMPLETION_TIME_REACHED")]


def test_a_task_that_has_failed_before_the_kill_at_its_time_limit_keeps_its_cause() -> None:
    bench = agent()
    container = start(bench, command("t", max_completion_ms=1_000))
    bench.fire(f"completion:{container}")

    assert updates(bench.port(ContainerExited(container, 3))) == [("t", "FAILED", "COMMAND_FAILED")]


def test_a_task_that_has_ended_before_the_kill_at_its_time_limit_has_finished() -> None:
    bench = agent()
    container = start(bench, command("t", max_completion_ms=1_000))
    bench.fire(f"completion:{container}")

    assert updates(bench.port(ContainerExited(container, 0))) == [("t", "FINISHED", "")]


def test_a_repeated_request_does_not_start_a_task_that_was_reported_as_dropped() -> None:
    bench = agent(max_tasks=1)
    container = launch(bench, command("first"))
    assert updates(bench.tell(M1, run(command("second")))) == [("second", "DROPPED", "AGENT_FULL")]
    acknowledge_all(bench, bench.port(ContainerExited(container, 0)))

    assert bench.tell(M1, run(command("second"))) == []


def test_a_task_for_resources_that_the_agent_never_had_is_dropped() -> None:
    told = agent().tell(M1, replace(run(command("t")), resource_version="other"))

    assert updates(told) == [("t", "DROPPED", "CONTAINER_LAUNCH_FAILED")]


def test_a_group_of_which_one_task_is_dropped_is_killed() -> None:
    told = agent(max_tasks=1).tell(M1, run(command("first", group="g"), command("second", group="g")))

    assert only(KillContainer, told).container_id == only(LaunchContainer, told).container_id
