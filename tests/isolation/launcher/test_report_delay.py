"""When the launcher reports starts and exits."""

from mesos_actor.isolation.launcher.container import Container
from mesos_actor.isolation.launcher.launcher import BATCH_DELAY_S, QUEUE_DELAY_S, START_DELAY_S, ReportDelay

NOW_S = 100.0
A_STARTED, A_EXITED, B_STARTED = {"k": "started", "id": "a"}, {"k": "exited", "id": "a"}, {"k": "started", "id": "b"}
C_STARTED, D_STARTED = {"k": "started", "id": "c"}, {"k": "started", "id": "d"}
EVENTS = [A_STARTED, B_STARTED, A_EXITED]


def containers(ended: str) -> dict[str, Container]:
    made = {name: Container(name, "") for name in "abcd"}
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


def test_an_exit_does_not_wait_for_a_few_other_containers() -> None:
    events = [*EVENTS, C_STARTED]

    assert ReportDelay().split(events, containers("a"), NOW_S, 0) == ([A_STARTED, A_EXITED], [B_STARTED, C_STARTED])


def test_an_exit_waits_briefly_for_three_other_containers() -> None:
    delay = ReportDelay()
    events = [*EVENTS, C_STARTED, D_STARTED]

    assert delay.split(events, containers("a"), NOW_S, 0) == ([], events)
    assert delay.until_s == NOW_S + BATCH_DELAY_S
    due, waiting = delay.split(events, containers("a"), NOW_S + BATCH_DELAY_S, 0)
    assert due == [A_STARTED, A_EXITED]
    assert waiting == [B_STARTED, C_STARTED, D_STARTED]
    assert delay.until_s == NOW_S + START_DELAY_S


def test_an_exit_does_not_wait_when_the_queue_of_launches_runs_low() -> None:
    assert ReportDelay().split(EVENTS, containers("a"), NOW_S, 1) == ([A_STARTED, A_EXITED], [B_STARTED])


def test_an_exit_waits_behind_a_longer_queue_until_the_deadline() -> None:
    delay = ReportDelay()

    assert delay.split(EVENTS, containers("a"), NOW_S, 2) == ([], EVENTS)
    assert delay.split(EVENTS, containers("a"), NOW_S + START_DELAY_S, 2) == ([], EVENTS)
    assert delay.until_s == NOW_S + QUEUE_DELAY_S
    assert delay.split(EVENTS, containers("a"), NOW_S + QUEUE_DELAY_S, 2) == (EVENTS, [])
