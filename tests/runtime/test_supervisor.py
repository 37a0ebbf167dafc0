"""The supervisor follows OTP."""

import contextlib
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.errors import InternalError
from mesos_actor.runtime.supervisor import RestartType, Supervisor

SECOND = 1_000_000


@pytest.mark.parametrize(
    ("restart", "after_stop", "after_failure"),
    [("permanent", True, True), ("transient", False, True), ("temporary", False, False)],
)
def test_a_restart_type_says_who_comes_back(restart: RestartType, after_stop: bool, after_failure: bool) -> None:
    assert Supervisor().restarts("a", restart, normally=True, now_us=0) == after_stop
    assert Supervisor().restarts("a", restart, normally=False, now_us=0) == after_failure


def test_the_second_failure_within_five_seconds_is_one_too_many() -> None:
    supervisor = Supervisor()

    assert supervisor.restarts("a", "permanent", False, 0)
    with pytest.raises(InternalError, match=r"'b' .* 1 restarts within 5 s"):
        supervisor.restarts("b", "permanent", False, 5 * SECOND - 1)


def test_failures_far_apart_are_forgiven() -> None:
    supervisor = Supervisor()

    assert all(supervisor.restarts("a", "permanent", False, second * SECOND) for second in range(0, 50, 5))


def test_temporary_children_do_not_count() -> None:
    supervisor = Supervisor()

    assert not any(supervisor.restarts(name, "temporary", False, 0) for name in "abcdef")
    assert supervisor.restarts("g", "permanent", False, 0)


@given(st.integers(0, 5), st.lists(st.integers(0, 3 * SECOND), max_size=30))
def test_no_period_holds_more_restarts_than_the_intensity(intensity: int, pauses: list[int]) -> None:
    supervisor, restarts = Supervisor(intensity), []
    with contextlib.suppress(InternalError):
        for now in itertools.accumulate(pauses):
            supervisor.restarts("a", "permanent", False, now)
            restarts.append(now)

    assert all(sum(t - 5 * SECOND < other <= t for other in restarts) <= intensity for t in restarts)
