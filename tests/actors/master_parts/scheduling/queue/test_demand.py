"""Declared demand, and the bound on waiting."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mesos_actor.actors.master_parts.scheduling import Allocation, MatchingHosts, SchedulerCore
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand, Preferences
from mesos_actor.actors.master_parts.scheduling.state import AGING_US
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.bounds import MAX_SHAPES_PER_ROLE
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from tests.actors.master_parts.scheduling.shares import shares_of

F1, F2, F3 = FrameworkId("f1"), FrameworkId("f2"), FrameworkId("f3")
A1, A2, A3 = AgentId("a1"), AgentId("a2"), AgentId("a3")
ENG, OPS = Role("eng"), Role("ops")
SMALL, BIG = "cpus:1;mem:100", "cpus:8;mem:800"
parse = Resources.parse


def cluster(*totals: str) -> SchedulerCore:
    """Agents a1, a2, ... and the framework f1 in `eng`."""
    core = SchedulerCore()
    core.add_framework(F1, (ENG,), ())
    for number, total in enumerate(totals, 1):
        core.add_agent(AgentId(f"a{number}"), parse(total), Attributes(), {})
    return core


def run(core: SchedulerCore, now_us: int = 0) -> list[Allocation]:
    made = core.allocate(now_us, random.Random(1))
    core.check()
    return made


def agents(core: SchedulerCore, now_us: int = 0) -> list[str]:
    return sorted(offer.agent_id for offer in run(core, now_us))


def demand(shape: str, count: int = 1, role: Role = ENG, spread: bool = False) -> Demand:
    return Demand(role, parse(shape), count, spread)


def reasons(core: SchedulerCore, framework: FrameworkId) -> list[tuple[str, str]]:
    return [(r.agent_id, r.reason) for r in core.explain(framework, 0)]


def test_an_agent_that_holds_no_task_of_any_shape_is_not_offered() -> None:
    core = cluster(SMALL, BIG)
    core.set_demand(F1, [demand("cpus:2", 9), demand("mem:200", 9)])

    assert agents(core) == ["a2"]
    assert reasons(core, F1) == [("a1", "too-small"), ("a2", "taken")]
    assert "too little is free for any of the job's waiting tasks" in next(core.explain(F1, 0)).text


def test_no_more_agents_are_offered_than_the_demand_takes() -> None:
    core = cluster(BIG, BIG, BIG)
    core.set_demand(F1, [demand("cpus:4", 3)])

    assert len(run(core)) == 2
    assert {"demand"} == {reason for _, reason in reasons(core, F1)}


def test_the_end_of_a_task_does_not_answer_the_offer_on_its_host() -> None:
    core = cluster("cpus:3")
    core.set_demand(F1, [Demand(ENG, parse("cpus:1"), 3, pack=True)])
    core.accepted(F1, A1, ENG, run(core)[0].resources)
    core.set_demand(F1, [Demand(ENG, parse("cpus:1"), 1, pack=True)])

    offers = []
    for _ in range(3):
        core.recover(F1, A1, ENG, parse("cpus:1"), were_used=True)
        offers += run(core)

    assert len(offers) == 1


def test_tasks_that_spread_are_offered_an_agent_each() -> None:
    core = cluster(BIG, BIG, BIG, BIG)
    core.set_demand(F1, [demand("cpus:1", 3, spread=True)])

    first, second, third = run(core)
    core.accepted(F1, first.agent_id, ENG, parse("cpus:2"))
    core.recover(F1, first.agent_id, ENG, parse("cpus:6;mem:800"), 1_000_000)
    core.recover(F1, second.agent_id, ENG, second.resources, 1_000_000)

    assert run(core) == []  # two were launched, and the third has its offer
    core.recover(F1, third.agent_id, ENG, third.resources, 1_000_000)
    assert len(run(core)) == 1


def test_a_declined_offer_restores_the_unmet_demand() -> None:
    core = cluster(BIG, BIG)
    core.set_demand(F1, [demand("cpus:4", 1)])
    (offer,) = run(core)

    core.recover(F1, offer.agent_id, ENG, offer.resources, 1_000_000)

    assert [{"a1": "a2", "a2": "a1"}[offer.agent_id]] == agents(core)


def test_a_launch_reduces_the_unmet_demand_only_by_the_launched_tasks() -> None:
    core = cluster(BIG, BIG, BIG, BIG)
    core.set_demand(F1, [demand("cpus:4", 2)])
    (offer,) = run(core)

    core.accepted(F1, offer.agent_id, ENG, parse("cpus:4"))
    core.recover(F1, offer.agent_id, ENG, parse("cpus:4;mem:800"), 1_000_000)
    (offer,) = run(core)
    core.accepted(F1, offer.agent_id, ENG, parse("cpus:4"))
    core.recover(F1, offer.agent_id, ENG, parse("cpus:4;mem:800"))

    assert run(core) == []


def test_demand_is_replaced_as_a_whole_and_may_be_withdrawn() -> None:
    core = cluster(BIG, BIG, BIG)
    core.set_demand(F1, [demand("cpus:1", 0), demand("cpus:8", 1)])
    assert len(run(core)) == 1

    core.set_demand(F1, [demand("mem:800", 1)])
    assert len(run(core)) == 1

    core.set_demand(F1, [])
    assert len(run(core)) == 1


def test_demand_is_of_one_role() -> None:
    core = cluster(SMALL)
    core.update_framework(F1, (ENG, OPS), ())
    core.set_demand(F1, [demand(BIG), demand(SMALL, role=Role("unknown"))])

    assert [offer.role for offer in run(core)] == [OPS]


def test_demand_for_a_missing_resource_fits_once_an_agent_has_it() -> None:
    core = cluster(BIG, BIG)
    core.set_demand(F1, [demand("gpus:1")])
    assert run(core) == []

    core.add_agent(A3, parse("cpus:1;gpus:2"), Attributes(), {})
    assert agents(core) == ["a3"]


def test_resources_that_do_not_fit_a_demand_go_to_other_frameworks() -> None:
    core = cluster(*[SMALL] * 10)
    core.set_demand(F1, [demand(BIG)])
    core.add_framework(F2, (ENG,), ())

    assert {F2} == {offer.framework_id for offer in run(core)}


def test_an_agent_that_goes_takes_its_part_of_the_demand_along() -> None:
    core = cluster(BIG)
    core.set_demand(F1, [demand(BIG)])
    assert agents(core) == ["a1"]
    core.remove_agent(A1)
    core.add_agent(A2, parse(BIG), Attributes(), {})

    assert agents(core) == ["a2"]


def test_shapes_are_packed_in_the_order_given() -> None:
    pending = PendingDemand([demand("cpus:3", 2), demand("cpus:1", 5)], Kinds(), Preferences(), MatchingHosts(tuple))
    pending.cover(A1, (10_000, 0, 0))  # two of three cpus, four of one
    assert pending.is_large_enough((999, 9, 9)) is False
    assert pending.is_large_enough((1_000, 0, 0)) is True

    pending.cover(A1, (1_000, 0, 0))
    was_met = pending.is_met
    pending.launched(A1, (4_000, 0, 0))  # one of each
    assert was_met is True
    assert pending.is_met is False
    assert pending.is_large_enough((1_000, 9, 9)) is True
    assert pending.is_large_enough((999, 0, 0)) is False


def test_shapes_beyond_the_bound_are_not_waited_for() -> None:
    demands = [demand(f"cpus:{number}") for number in range(MAX_SHAPES_PER_ROLE + 1, 0, -1)]
    pending = PendingDemand(demands, Kinds(), Preferences(), MatchingHosts(tuple))

    assert not pending.is_large_enough((1_000, 0, 0))
    assert pending.is_large_enough((2_000, 0, 0))


def test_an_overdue_job_goes_first_once() -> None:
    """f1 holds nearly everything, so that every share is against it."""
    core = cluster("cpus:100;mem:1")
    run(core)
    core.add_agent(A2, parse(SMALL), Attributes(), {})
    core.add_framework(F2, (OPS,), ())
    core.set_demand(F1, [demand(SMALL, 5)])

    served = []
    core.state.overdue_after_us = 10 * AGING_US
    for step in range(22):
        (offer,) = run(core, step * AGING_US)
        served.append(offer.framework_id)
        core.recover(offer.framework_id, A2, offer.role, offer.resources)

    assert [index for index, name in enumerate(served) if name == F1] == [10, 20]


@pytest.mark.slow
@settings(max_examples=30)
@given(st.integers(1, 4), st.integers(0, 3), st.randoms(use_true_random=False))
def test_nobody_whose_demand_fits_waits_for_ever(waiting: int, others: int, rng: random.Random) -> None:
    """Whatever the weights and who holds what: at most until it is overdue, and a turn of each who waits."""
    core = SchedulerCore()
    names = [FrameworkId(f"w{number}") for number in range(waiting)]
    for name in names:
        role = Role(f"r-{name}")
        core.add_framework(name, (role,), ())
        core.set_weight(role, rng.choice([1, 1_000, 1_000_000]))
        core.set_demand(name, [Demand(role, parse(rng.choice(["cpus:1", "mem:50", "cpus:2;mem:100"])), 1_000)])
        used = {(name, role): parse(f"cpus:{rng.randrange(1, 100)}")}
        core.add_agent(AgentId(f"held-{name}"), parse("cpus:100"), Attributes(), used)
        core.set_agent_active(AgentId(f"held-{name}"), False)
    for number in range(others):
        core.add_framework(FrameworkId(f"o{number}"), (OPS,), ())
    core.add_agent(A1, parse("cpus:2;mem:100"), Attributes(), {})
    core.add_agent(A2, parse("cpus:0.5;mem:40"), Attributes(), {})

    last = dict.fromkeys(names, 0)
    core.state.overdue_after_us = 10 * AGING_US
    bound = 11 + waiting
    for number in range(1, 4 * bound):
        for offer in core.allocate(number * AGING_US, rng):
            last[offer.framework_id] = number
            core.recover(offer.framework_id, offer.agent_id, offer.role, offer.resources)
        assert all(number - last[name] <= bound for name in names)


def test_a_framework_that_goes_while_it_holds_an_offer() -> None:
    core = cluster(BIG)
    (offer,) = run(core)
    core.remove_framework(F1)
    core.recover(F1, offer.agent_id, ENG, offer.resources)

    assert shares_of(core) == []
    assert run(core) == []


def test_an_agent_goes_on_which_a_removed_framework_holds_offers_in_two_roles() -> None:
    core = cluster("cpus:1;cpus(ops):1", "cpus:8")
    core.set_agent_active(A2, False)
    core.update_framework(F1, (ENG, OPS), ())
    assert [offer.role for offer in run(core)] == [ENG, OPS]
    core.remove_framework(F1)
    core.remove_agent(A1)

    assert shares_of(core) == []
    assert run(core) == []
