"""When a disk is full, and when it has space again."""

import pytest

from mesos_actor.isolation.disk.fullness import Lacking, Space, lacking, next_look_s

MIB, GIB = 1 << 20, 1 << 30


@pytest.mark.parametrize(
    ("free_bytes", "before", "found"),
    [
        (1 * GIB, "", ("", 0)),
        (1 * GIB - 1, "", ("space", GIB + 1)),
        (2 * GIB - 1, "space", ("space", 1)),  # it was full: twice as much must be free
        (2 * GIB, "space", ("", 0)),
    ],
)
def test_a_disk_is_full_below_one_mark_and_has_space_above_the_other(
    free_bytes: int, before: Lacking, found: tuple[str, int]
) -> None:
    assert lacking(Space(100 * GIB, free_bytes), GIB, before) == found


def test_of_a_small_disk_a_twentieth_must_be_free() -> None:
    assert lacking(Space(20 * MIB, MIB), GIB) == ("", 0)
    assert lacking(Space(20 * MIB, MIB - 1), GIB) == ("space", MIB + 1)


def test_inodes_run_out_too_where_they_are_counted() -> None:
    assert lacking(Space(100 * GIB, 50 * GIB, 1_000_000, 999), GIB) == ("inodes", 1_001)
    assert lacking(Space(100 * GIB, 50 * GIB, 1_000_000, 1_500), GIB, "inodes") == ("inodes", 500)
    assert lacking(Space(100 * GIB, 50 * GIB, 0, 0), GIB) == ("", 0)


def test_a_disk_is_checked_before_it_can_fill() -> None:
    def wait_s(free: int, was_free: int) -> float:
        return next_look_s(Space(100 * GIB, free), Space(100 * GIB, was_free), 1.0, GIB)

    assert wait_s(50 * GIB, 50 * GIB) == wait_s(50 * GIB, 40 * GIB) == wait_s(50 * GIB, 50 * GIB + 1) == 1.0
    assert wait_s(3 * GIB, 5 * GIB) == 0.5  # a second is left at 2 GiB a second
    assert wait_s(GIB, 50 * GIB) == 0.05
