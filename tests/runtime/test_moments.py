"""All commands read a point in time by the same rules."""

import time
from datetime import UTC, datetime
from typing import Literal

import pytest

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.moments import parse_moment, unix_time_s

NOON = datetime(2030, 6, 15, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "day", "expected"),
    [
        ("9:30", "next", "2030-06-16T09:30Z"),
        ("9:30:05", "last", "2030-06-15T09:30:05Z"),
        ("9:30", "today", "2030-06-15T09:30Z"),
        ("22:00", "last", "2030-06-14T22:00Z"),
        ("12:00", "next", "2030-06-15T12:00Z"),
        ("13:00+02:00", "next", "2030-06-16T11:00Z"),
        ("2029-01-31T22:00", "next", "2029-01-31T22:00Z"),
    ],
)
def test_a_time_is_on_the_day_that_was_asked_for(
    text: str, day: Literal["next", "last", "today"], expected: str
) -> None:
    assert parse_moment(text, NOON, day) == datetime.fromisoformat(expected)


@pytest.mark.parametrize("text", ["", "2h", "25:00", "2030-13-01", "0001-01-01", "9999-12-31T23:59"])
def test_other_texts_are_no_moments(text: str) -> None:
    assert parse_moment(text, NOON, "next") is None


@pytest.mark.parametrize("text", ["2h", "in 2h"])
def test_a_delay_may_be_written_as_the_help_has_it(text: str) -> None:
    before_s = int(time.time())

    assert before_s <= unix_time_s(text, "--start-at") - 7_200 <= time.time()


@pytest.mark.parametrize("text", ["22.00", "22,00", "2200", "22", "in 5", "0.30", "1896127200"])
def test_a_bare_number_is_no_delay(text: str) -> None:
    with pytest.raises(InvalidInput, match=r"--start-at: .* is ambiguous; write a time of day like 22:00"):
        unix_time_s(text, "--start-at")


def test_zero_is_now() -> None:
    before_s = int(time.time())

    assert before_s <= unix_time_s("0", "--start-at") <= time.time()
