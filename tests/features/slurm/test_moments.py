"""Dates and times as the manuals of `sacct` and `sbatch` have them."""

from datetime import date

import pytest

from mesos_actor.features.slurm.shell.moments import to_iso

TODAY = date(2030, 6, 15)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0131", "2030-01-31T00:00"),
        ("1231", "2029-12-31T00:00"),
        ("013129", "2029-01-31T00:00"),
        ("01.31.29", "2029-01-31T00:00"),
        ("1/31-9:05", "2030-01-31T09:05"),
        ("tomorrowT4:30pm", "2030-06-16T16:30"),
        ("12:10 AM", "00:10"),
        ("12:10", "12:10"),
        ("teatime", "16:00"),
        ("2030-01-31T10:00:00+01:00", "2030-01-31T10:00:00+01:00"),
    ],
)
def test_a_moment_is_rewritten(text: str, expected: str) -> None:
    assert to_iso(text, TODAY, is_future=False) == expected


def test_a_start_without_a_year_is_the_next_such_day() -> None:
    assert to_iso("01/31", TODAY, is_future=True) == "2031-01-31T00:00"
