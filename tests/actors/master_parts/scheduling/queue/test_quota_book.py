"""Quotas in the scheduler core: limits, headroom and order, by example and against sums that are taken from scratch."""

import random
from collections import Counter

import pytest

from mesos_actor.actors.master_parts.inspection.consumption import consumption
from mesos_actor.actors.master_parts.scheduling import Allocation, SchedulerCore
from mesos_actor.actors.master_parts.scheduling.free_capacity import Load
from mesos_actor.actors.master_parts.scheduling.host import Claim
from mesos_actor.actors.master_parts.scheduling.offers import run
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.validation.quotas import update_error
from tests.actors.master_parts.scheduling.quotas import build, quota
from tests.repetitions import thorough

FOUR = "cpus:4;mem:400"


def offers(core: SchedulerCore) -> list[Allocation]:
    made = core.allocate(0, random.Random(1))
    core.check()
    return made


def cpus(made: list[Allocation]) -> dict[str, float]:
    found: Counter[str] = Counter()
    for one in made:
        found[one.role] += one.resources.millicpus()
    return {role: milli / 1_000 for role, milli in found.items()}


@pytest.mark.parametrize(
    ("roles", "quotas", "expected"),
    [
        (["a"], [quota("a", limits="cpus:5.5")], {"a": 5.5}),
        (["a", "b"], [quota("a", limits="cpus:4")], {"a": 4, "b": 36}),
        (["b"], [quota("a", "cpus:6")], {"b": 34}),
        (["a", "b"], [quota("a", "cpus:32")], {"a": 32, "b": 8}),
        (["e/x", "e/y"], [quota("e", limits="cpus:8")], {"e/x": 4, "e/y": 4}),
        (["e/x"], [quota("e", limits="cpus:8"), quota("e/y", "cpus:3")], {"e/x": 5}),
        (["e"], [quota("e", "cpus:8", "cpus:8"), quota("e/y", "cpus:3")], {"e": 5}),
        (["b"], [quota("e", "cpus:8"), quota("e/y", "cpus:3")], {"b": 32}),
        (["b"], [quota("e/x", "cpus:1"), quota("e/y/z", "cpus:3")], {"b": 36}),
        (["a", "b", "c"], [quota("a", "cpus:40"), quota("b", "cpus:40")], {"a": 20, "b": 20}),
    ],
)
def test_quotas_divide_forty_cpus_among_roles(
    roles: list[str], quotas: list[Quota], expected: dict[str, float]
) -> None:
    assert cpus(offers(build([FOUR] * 10, roles, *quotas))) == expected


def test_a_role_below_its_guarantee_goes_before_a_smaller_share() -> None:
    core = build([FOUR] * 3, [], quota("z", "cpus:6"))
    core.add_used(AgentId("a0"), FrameworkId("z"), Role("z"), Resources.parse(FOUR))
    for role in ("a", "z"):
        core.add_framework(FrameworkId(role), (Role(role),), ())
    assert [one.role for one in offers(core)] == ["z", "a"]


@pytest.mark.parametrize("others", [1, 20])
def test_reservations_count_whether_used_or_not_and_are_offered_at_the_limit(others: int) -> None:
    core = build([*[FOUR] * others, "cpus(a):3;mem:100"], ["a"], quota("a", limits="cpus:3"))
    assert [str(one.resources) for one in offers(core)] == ["cpus(a):3;mem:100"]
    assert cpus(offers(build([FOUR, "cpus(a):3"], ["b"], quota("a", "cpus:4")))) == {"b": 3}


def test_a_parents_reservation_counts_against_the_childs_limit() -> None:
    assert cpus(offers(build(["cpus(e):8;cpus:8;mem:9"], ["e/x"], quota("e/x", limits="cpus:3")))) == {"e/x": 3}


def test_an_inactive_agent_is_no_headroom() -> None:
    core = build([FOUR] * 2, ["b"], quota("a", "cpus:3"))
    core.set_agent_active(AgentId("a0"), False)
    assert cpus(offers(core)) == {"b": 1}


def test_capacity_that_one_agent_frees_is_offered_on_another_despite_an_older_filter() -> None:
    core = build([FOUR], ["a"], quota("a", limits="cpus:3"))
    framework, role = FrameworkId("a"), Role("a")
    core.add_agent(AgentId("full"), Resources.of(cpus=2), Attributes(), {(framework, role): Resources.of(cpus=2)})
    (first,) = offers(core)
    core.recover(framework, first.agent_id, role, first.resources, 10**9)
    assert offers(core) == []
    core.recover(framework, AgentId("full"), role, Resources.of(cpus=2), 10**9)
    assert cpus([first]) == {"a": 1}
    assert cpus(offers(core)) == {"a": 3}


def test_why_names_the_limit_or_the_guarantee() -> None:
    core = build([FOUR], ["a", "b"], quota("a", limits="cpus:1"), quota("c", "cpus:3"))
    core.set_demand(FrameworkId("b"), [Demand(Role("b"), Resources.of(cpus=2), 1)])
    core.set_demand(FrameworkId("a"), [Demand(Role("a"), Resources.of(cpus=2), 1)])
    assert offers(core) == []
    assert [(one.reason, one.text) for role in "ab" for one in core.explain(FrameworkId(role), 0)] == [
        ("quota", "role 'a' consumes cpus:0 of its limit of 1"),
        ("quota", "free cpus are kept for the guarantees of 'c' (cpus:3)"),
    ]


ROLES = ["*", "e", "e/x", "e/x/1", "e/y", "o"]
TOTALS = [FOUR, "cpus:2;mem:900;cpus(e):2", "cpus(e/x):1;mem(o):64;mem:64", "cpus:1;mem:50;gpus:2"]


@pytest.mark.parametrize("seed", [*range(10), *thorough(range(10, 40))])
def test_no_offer_exceeds_a_limit_and_none_is_forgotten(seed: int) -> None:
    rng = random.Random(seed)
    quotas: dict[Role, Quota] = {}
    for role in rng.sample(ROLES, 4):
        one = quota(role, f"cpus:{rng.randrange(5)}", f"cpus:{rng.randrange(12)};mem:{rng.randrange(2_000)}")
        quotas |= {} if update_error(quotas, [one]) else {one.role: one}
    totals = [rng.choice(TOTALS) for _ in range(rng.choice((3, 12)))]
    core, held = build(totals, ROLES, *quotas.values()), list[Allocation]()
    reserved = consumption(quotas, (), map(Resources.parse, totals))
    for _ in range(15):
        held += offers(core)
        assert core.allocate_all(0, rng) == []
        used = consumption(quotas, ((one.role, one.resources) for one in held), map(Resources.parse, totals))
        for role, one in quotas.items():
            assert all(used[role][name] <= max(limit, reserved[role][name]) for name, limit in one.limits.items())
        rng.shuffle(held)
        for back in [held.pop() for _ in range(min(len(held), rng.randrange(4)))]:
            core.recover(back.framework_id, back.agent_id, back.role, back.resources, rng.choice((0, 10**9)))
        core.set_agent_active(AgentId(f"a{rng.randrange(3)}"), rng.random() < 0.7)


UNRESERVED = [FOUR, FOUR, "cpus:0.001", "mem:64"]
RESERVED = ["cpus(R):1;mem(R):64", "cpus(R):1;mem(R):64", "mem(R):64", "disk(R):5", "cpus(R):1;mem(z):64"]


def offers_with_reservations(seed: int) -> list[Allocation]:
    """The offers of some runs on drawn agents. Most offers come back, some with a filter."""
    rng, made = random.Random(seed), list[Allocation]()
    totals = [f"{rng.choice(UNRESERVED)};{rng.choice(RESERVED).replace('R', rng.choice(ROLES))}" for _ in range(12)]
    quotas = [quota(role, limits=f"cpus:{rng.randrange(16)}") for role in rng.sample(ROLES[1:], seed % 6)]
    core = build(totals, ROLES, *quotas)
    for _ in range(4):
        asker = rng.choice(ROLES)
        core.set_demand(FrameworkId(asker), [Demand(Role(asker), Resources.of(cpus=2), rng.randrange(2))])
        made += (new := offers(core))
        for back in new[1:]:
            core.recover(back.framework_id, back.agent_id, back.role, back.resources, rng.choice((0, 0, 0, 9)))
    return made


@pytest.mark.slow
def test_the_fast_path_for_reservations_makes_the_same_offers(monkeypatch: pytest.MonkeyPatch) -> None:
    fast = [offers_with_reservations(seed) for seed in range(24)]
    monkeypatch.setattr(run._Run, "offer_both_parts", lambda *_: False)

    assert fast == [offers_with_reservations(seed) for seed in range(24)]


@pytest.mark.parametrize(
    ("more", "offered"),
    [
        ("cpus(idle):2", "cpus:1;disk:20"),
        ("cpus(e/asker):5", "cpus:1;cpus(e/asker):5;disk:20"),
        ("cpus(e/claimant):2", "cpus:3;disk:20"),
        ("cpus(e):2", "cpus:1;cpus(e):2;disk:20"),
        ("disk[path=/big]:5", "cpus:1;disk:20;disk[path=/big]:5"),
    ],
)
def test_an_offer_leaves_a_claim_in_resources_that_the_claimant_can_use(more: str, offered: str) -> None:
    core = build([f"{FOUR};disk:50;{more}"], ["e/asker", "e/claimant"])
    state = core.state
    (host,) = state.hosts.values()
    asker, claimant = (state.job(FrameworkId(role), Role(role)) for role in ("e/asker", "e/claimant"))
    state.claims[host] = Claim(claimant, Load((3_000, 0, 30_000)))

    assert state.offer_for(asker, host)[0] == Resources.parse(f"mem:400;{offered}")
