"""Counting equal bundles gives what subtracting them one by one does."""

import pytest

from mesos_actor.protocol.resources.bundle import Remainder, Resources

OFFERED = Resources.parse("cpus:3;cpus(eng):9;mem:100;ports:[1-10]")


@pytest.mark.parametrize(
    ("usual", "count"),
    [("cpus:1;mem:10", 3), ("cpus:0.7", 4), ("cpus(eng):1;mem:50", 2), ("cpus:4", 0), ("cpus:1;gpus:1", 0)],
)
def test_the_remainder_takes_as_many_tasks_as_fit(usual: str, count: int) -> None:
    wanted, expected = Resources.parse(usual), OFFERED
    remainder = Remainder(OFFERED, wanted)

    for _ in range(count):
        assert remainder.try_subtract(wanted)
        expected -= wanted
        assert remainder.left() == expected
    assert remainder.try_subtract(wanted) is False
    assert expected.contains(wanted) is False
    assert remainder.left() == expected


@pytest.mark.parametrize(("usual", "wanted"), [("cpus:1", "cpus:2"), ("ports:[1-1]", "ports:[1-1]"), ("", "")])
def test_it_leaves_other_bundles_and_ranges_to_the_caller(usual: str, wanted: str) -> None:
    remainder = Remainder(OFFERED, Resources.parse(usual))

    assert remainder.try_subtract(Resources.parse(wanted)) is False
    assert remainder.left() == OFFERED
