"""Limits of processes: what can be asked for, and what is refused with its name."""

import resource

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.messages.values import UNLIMITED, RLimit
from mesos_actor.protocol.validation.rlimits import KINDS, MAX_VALUE, rlimits_error

VALUES = st.just(UNLIMITED) | st.integers(0, MAX_VALUE)


def test_every_kind_is_one_of_linux() -> None:
    assert len(KINDS) == 15
    # The kernel has more than Python names: these four have no name before 3.12, or none on some C libraries.
    named = {name.removeprefix("RLIMIT_").lower() for name in dir(resource) if name.startswith("RLIMIT_")}
    assert named >= KINDS
    assert named - KINDS <= {"ofile"}


@given(st.sets(st.sampled_from(sorted(KINDS))), VALUES, VALUES)
def test_a_soft_limit_above_the_hard_limit_is_an_error(kinds: set[str], first: int, second: int) -> None:
    def rank(value: int) -> int:
        return MAX_VALUE + 1 if value == UNLIMITED else value

    soft, hard = sorted((first, second), key=rank)
    assert rlimits_error([RLimit(kind, soft, hard) for kind in kinds]) is None
    if soft != hard:
        for kind in kinds:
            assert "lower the soft limit or raise the hard limit" in str(rlimits_error([RLimit(kind, hard, soft)]))


@pytest.mark.parametrize(
    ("rlimits", "problem"),
    [
        ([RLimit("locks", 1, 1)], "there is no resource limit 'locks'; name one of as, core"),
        ([RLimit("core", 0, 0), RLimit("core", 1, 1)], "'core' is given twice"),
        ([RLimit("core", -2, 1)], "'core' has a soft limit of -2; give one from 0 to"),
        ([RLimit("core", 0, MAX_VALUE + 1)], "'core' has a hard limit of 9223372036854775808"),
    ],
)
def test_invalid_rlimits_are_named(rlimits: list[RLimit], problem: str) -> None:
    assert problem in str(rlimits_error(rlimits))
