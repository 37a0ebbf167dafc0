"""Indexes are read as they are written."""

from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.jobs.specs.fields import index_texts, parse_indexes


def test_neighbours_are_written_as_ranges() -> None:
    assert index_texts({7, 1, 2, 3, 9}) == ["1-3", "7", "9"]


@given(st.frozensets(st.integers(0, 99)))
def test_index_ranges_round_trip(indexes: frozenset[int]) -> None:
    assert list(parse_indexes(tuple(index_texts(indexes)), "x")) == sorted(indexes)
