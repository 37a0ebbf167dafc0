"""When the launcher reports starts and exits."""

from __future__ import annotations

from mesos_actor.isolation.launcher.container import Container
from mesos_actor.isolation.launcher.launcher import BATCH_DELAY_S, QUEUE_DELAY_S, START_DELAY_S, ReportDelay

NOW_S = 100.0
A_STARTED, A_EXITED, B_STARTED = {"k": "started", "id": "a"}, {"k": "exited", "id": "a"}, {"k": "started", "id": "b"}
EVENTS = [A_STARTED, B_STARTED, A_EXITED]


def containers(ended: str) -> dict[str, Container]:
    made = {name: Container(name, "") for name in "ab"}
    for name, container in made.items():
        container.started_s, container.ended = NOW_S, name in ended
    return made


def test_a_start_waits_for_its_exit_until_the_deadline() -> None:
    delay = ReportDelay()

    assert delay.split([A_STARTED], containers(""), NOW_S, 0) == ([], [A_STARTED])
    assert delay.until_s == NOW_S + START_DELAY_S
    assert delay.split([A_STARTED], containers(""), NOW_S + START_DELAY_S, 0) == ([A_STARTED], [])
    assert delay.until_s is None


def test_nothing_waits_once_all_have_exited() -> None:
    assert ReportDelay().split(EVENTS, containers("ab"), NOW_S, 0) == (EVENTS, [])


def test_an_exit_waits_briefly_for_another_container() -> None:
    delay = ReportDelay()

    assert delay.split(EVENTS, containers("a"), NOW_S, 0) == ([], EVENTS)
    assert delay.until_s == NOW_S + BATCH_DELAY_S
    assert delay.split(EVENTS, containers("a"), NOW_S + BATCH_DELAY_S, 0) == ([A_STARTED, A_EXITED], [B_STARTED])
    assert delay.until_s == NOW_S + START_DELAY_S


def test_an_exit_does_not_wait_when_the_queue_of_launches_runs_low() -> None:
    assert ReportDelay().split(EVENTS, containers("a"), NOW_S, 1) == ([A_STARTED, A_EXITED], [B_STARTED])


def test_an_exit_waits_behind_a_longer_queue_until_the_deadline() -> None:
    delay = ReportDelay()

    assert delay.split(EVENTS, containers("a"), NOW_S, 2) == ([], EVENTS)
    assert delay.split(EVENTS, containers("a"), NOW_S + START_DELAY_S, 2) == ([], EVENTS)
    assert delay.until_s == NOW_S + QUEUE_DELAY_S
    assert delay.split(EVENTS, containers("a"), NOW_S + QUEUE_DELAY_S, 2) == (EVENTS, [])


def test_an_exit_waits_briefly_for_a_start_that_a_runner_has_not_told_yet() -> None:
    delay = ReportDelay()

    assert delay.split([A_EXITED], containers("a"), NOW_S, 0, is_starting=True) == ([], [A_EXITED])
    assert delay.split([A_EXITED], containers("a"), NOW_S + BATCH_DELAY_S, 0, is_starting=True) == ([A_EXITED], [])
