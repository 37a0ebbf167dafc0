"""The leader shares the tasks of a named demand out evenly, and leaves none out while there is free capacity."""

import random
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor import Demand, Resources
from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.scheduling.matching import MatchingHosts
from mesos_actor.actors.master_parts.scheduling.offers import placement
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Attributes

TASK = Resources.of(cpus=1, mem=32)


def core_with(capacities, attributes=()):
    core = SchedulerCore()
    for at, cpus in enumerate(capacities):
        total = Resources.parse(f"cpus:{cpus + 0.5};mem:4096;ports:[1000-1009]")
        core.add_agent(f"h{at}", total, Attributes.parse(attributes[at] if attributes else ""), {})
    core.add_framework("f", ["*"], [])
    return core


def offers_for(core, *demands):
    core.set_demand("f", demands)
    return core.allocate_all(0, random.Random(0))


def shares_of(core, count, *, spread=True, **keys):
    shares = Counter()
    for offer in offers_for(core, Demand("*", TASK, count, spread, pack=not spread, key="t", group="t", **keys)):
        ((key, tasks),) = offer.assigned
        assert key == "t"
        assert offer.resources == Resources.of(cpus=tasks, mem=32 * tasks)
        shares[offer.agent_id] += tasks
    return [shares[agent_id] for agent_id in core.state.hosts]


@given(st.lists(st.integers(0, 20), max_size=8), st.integers(1, 100))
def test_tasks_are_spread_as_evenly_as_the_capacity_allows(capacities, count):
    shares = shares_of(core_with(capacities), count)

    assert sum(shares) == min(count, sum(capacities))
    assert all(0 <= share <= most for share, most in zip(shares, capacities, strict=True))
    open_shares = [share for share, most in zip(shares, capacities, strict=True) if share < most]
    assert max(shares, default=0) - min(open_shares, default=max(shares, default=0)) <= 1


@pytest.mark.parametrize(
    ("constraints", "spread", "shares"),
    [
        ((), True, [2, 0, 3, 3]),
        ((), False, [0, 5, 0, 3]),
        (("hostname:UNIQUE",), False, [1, 0, 1, 1]),
        (("zone:MAX_PER:2",), True, [1, 0, 2, 0]),
        (("zone:CLUSTER",), True, [5, 3, 0, 0]),
        (("zone:CLUSTER:b",), True, [0, 0, 4, 0]),
        (("@zone:GROUP_BY",), False, [0, 4, 4, 0]),
        (("zone:GROUP_BY:3",), True, [0, 0, 1, 0]),
        (("zone:LIKE:a|b", "hostname:UNLIKE:h[01]"), True, [0, 0, 4, 0]),
    ],
)
def test_eight_tasks_join_one_that_runs(constraints, spread, shares):
    core = core_with([6, 6, 4, 3], ["zone:a", "zone:a", "zone:b", ""])
    offers_for(core, Demand("*", TASK, 1, key="t", group="t", preferred=("h1",)))

    assert shares_of(core, 9, spread=spread, constraints=constraints) == shares


def test_a_preferred_host_gets_a_task_for_each_time_that_it_is_named():
    assert shares_of(core_with([4, 4, 9]), 6, spread=False, preferred=("h2", "h2", "h0")) == [1, 0, 5]


def test_a_declined_offer_frees_only_its_own_tasks():
    core = core_with([9])
    (first,) = offers_for(core, Demand("*", TASK, 2, key="t"))
    (second,) = offers_for(core, Demand("*", TASK, 5, key="t"))
    assert second.assigned == (("t", 3),)

    core.recover("f", "h0", "*", first.resources, assigned=first.assigned)

    assert [offer.assigned for offer in core.allocate_all(0, random.Random(0))] == [(("t", 2),)]


def test_an_offer_has_only_the_ports_of_its_tasks():
    fixed = Demand("*", TASK + Resources.parse("ports:[1000-1000]"), 1, key="fixed", pack=True)
    (offer,) = offers_for(core_with([9]), Demand("*", TASK, 2, key="any", picked_ports=2, pack=True), fixed)

    assert dict(offer.assigned) == {"any": 2, "fixed": 1}
    assert offer.resources.ranges("ports") == ((1000, 1004),)


@pytest.mark.parametrize(
    "text", ["a:UNIQUE:2", "a:MAX_PER", "a:MAX_PER:0", "a:GROUP_BY:x", "a:LIKE", ":UNIQUE", "a:unique"]
)
def test_a_bad_constraint_is_quoted_with_a_fix(text):
    with pytest.raises(InvalidInput, match=f"{text}.*write"):
        parse_constraint(text)


@pytest.mark.parametrize("constraints", [(), ("hostname:GROUP_BY",)])
def test_a_large_spread_is_made_in_bounded_runs(constraints, monkeypatch):
    monkeypatch.setattr(placement, "MAX_RANKING_WORK", 1_000)
    core = core_with([4] * 200)
    core.set_demand("f", [Demand("*", TASK, 400, spread=True, key="t", group="t", constraints=constraints)])

    runs = [core.allocate(0, random.Random(0))]
    while (now_us := core.next_expiry_us()) is not None:
        runs.append(core.allocate(now_us, random.Random(0)))

    assert max(map(len, runs)) < 120
    tasks = Counter(offer.agent_id for offers in runs for offer in offers for _ in range(offer.assigned[0][1]))
    assert list(tasks.values()) == [2] * 200


def test_a_host_without_the_attribute_of_a_grouping_is_left_out(monkeypatch):
    monkeypatch.setattr(MatchingHosts, "select", lambda _self, hosts, *_: list(hosts))  # as before their check

    assert shares_of(core_with([4, 4, 4], ["rack:a", "", "rack:b"]), 4, constraints=("rack:GROUP_BY",)) == [2, 0, 2]
