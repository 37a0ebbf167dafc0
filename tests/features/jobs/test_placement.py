"""Tasks are shared out evenly, and none is left out while there is free capacity."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor import Offer, Resources
from mesos_actor.actors.constraints import site_of
from mesos_actor.features.jobs.scoring import Placement
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Attributes


def offers_of(attributes: list[str]) -> list[Offer]:
    names: list[Any] = [f"h{at}" for at in range(len(attributes))]
    return [Offer(n, n, n, n, Resources(), Attributes.parse(text)) for n, text in zip(names, attributes, strict=True)]


def shares_of(placement: Placement, offers: list[Offer], capacities: list[int], count: int) -> list[int]:
    fitting_counts = [iter([True] * most) for most in capacities]
    chosen = Counter(placement.choose(offers, count, lambda at: next(fitting_counts[at], False)))
    return [chosen[at] for at in range(len(offers))]


@given(st.lists(st.integers(0, 20), max_size=8), st.integers(0, 100))
def test_tasks_are_spread_as_evenly_as_the_capacity_allows(capacities: list[int], count: int) -> None:
    shares = shares_of(Placement(), offers_of([""] * len(capacities)), capacities, count)

    assert sum(shares) == min(count, sum(capacities))
    assert all(0 <= share <= most for share, most in zip(shares, capacities, strict=True))
    open_shares = [share for share, most in zip(shares, capacities, strict=True) if share < most]
    assert max(shares, default=0) - min(open_shares, default=max(shares, default=0)) <= 1


@pytest.mark.parametrize(
    ("constraints", "strategy", "shares"),
    [
        ([], "spread", [2, 0, 3, 3]),
        ([], "pack", [3, 5, 0, 0]),
        (["hostname:UNIQUE"], "pack", [1, 0, 1, 1]),
        (["zone:MAX_PER:2"], "spread", [1, 0, 2, 0]),
        (["zone:CLUSTER"], "spread", [5, 3, 0, 0]),
        (["zone:CLUSTER:b"], "spread", [0, 0, 5, 0]),
        (["@zone:GROUP_BY"], "pack", [0, 4, 4, 0]),
        (["zone:GROUP_BY:3"], "spread", [0, 0, 1, 0]),
        (["zone:LIKE:a|b", "hostname:UNLIKE:h[01]"], "spread", [0, 0, 5, 0]),
    ],
)
def test_eight_tasks_join_one_that_runs(constraints: list[str], strategy: str, shares: list[int]) -> None:
    offers, placement = offers_of(["zone:a", "zone:a", "zone:b", ""]), Placement(constraints, strategy)
    placement.add("first", site_of(offers[1]))
    for _ in range(2):  # choosing counts nothing
        assert shares_of(placement, offers, [5] * 4, 8) == shares


@pytest.mark.parametrize(
    "text", ["a:UNIQUE:2", "a:MAX_PER", "a:MAX_PER:0", "a:GROUP_BY:x", "a:LIKE", ":UNIQUE", "a:unique"]
)
def test_a_bad_constraint_is_quoted_with_a_fix(text: str) -> None:
    with pytest.raises(InvalidInput, match=f"{text}.*write"):
        Placement([text])
