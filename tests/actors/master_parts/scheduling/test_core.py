"""Each rule of the scheduler core, in the words of docs/internals/scheduler.md."""

import random
from collections.abc import Iterable, Mapping

import pytest

from mesos_actor.actors.master_parts.scheduling import Allocation, SchedulerCore
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from tests.actors.master_parts.scheduling.shares import shares_of

F1, F2, F3 = FrameworkId("f1"), FrameworkId("f2"), FrameworkId("f3")
A1, A2, A3 = AgentId("a1"), AgentId("a2"), AgentId("a3")
ANY, ENG, OPS = Role("*"), Role("eng"), Role("ops")
WEB = Role("eng/web")


def parse(text: str) -> Resources:
    return Resources.parse(text)


def add_agent(
    core: SchedulerCore,
    agent: AgentId,
    total: str = "cpus:4;mem:4096",
    used: Mapping[tuple[FrameworkId, Role], Resources] | None = None,
) -> None:
    core.add_agent(agent, parse(total), Attributes(), used or {})


def add(core: SchedulerCore, framework: FrameworkId, *roles: Role) -> None:
    core.add_framework(framework, roles or (ANY,), ())


def offers(core: SchedulerCore, now_us: int = 0) -> list[tuple[str, str, str, str]]:
    """What `allocate` hands out now, as texts, sorted by agent."""
    made = core.allocate(now_us, random.Random(1))
    core.check()
    return sorted(text(one) for one in made)


def text(offer: Allocation) -> tuple[str, str, str, str]:
    return (offer.agent_id, offer.framework_id, offer.role, str(offer.resources))


def reasons(core: SchedulerCore, framework: FrameworkId, now_us: int = 0) -> list[tuple[str, str, str]]:
    return [(r.agent_id, r.role, r.reason) for r in core.explain(framework, now_us)]


def counts(made: Iterable[Allocation]) -> dict[str, int]:
    found: dict[str, int] = {}
    for one in made:
        found[one.framework_id] = found.get(one.framework_id, 0) + 1
    return found


def test_an_empty_core_makes_no_offers() -> None:
    core = SchedulerCore()

    assert core.allocate(0, random.Random(1)) == []


def test_everything_free_of_an_agent_goes_to_one_framework_and_is_the_same_object() -> None:
    core = SchedulerCore()
    total = parse("cpus:4;mem:4096;ports:[1-9]")
    core.add_agent(A1, total, Attributes(), {})
    add(core, F1)
    add(core, F2)

    made = core.allocate(0, random.Random(1))

    assert [Allocation(F1, A1, ANY, total)] == made
    assert made[0].resources is total
    assert core.allocate_all(0, random.Random(1)) == []


def test_the_framework_with_the_smaller_dominant_share_is_next() -> None:
    core = SchedulerCore()
    # Of 10 cpus and 10,000 MB, f1 holds 4 cpus (share 0.4), f2 holds 5,000 MB (share 0.5).
    add(core, F1)
    add(core, F2)
    used = {(F1, ANY): parse("cpus:4;mem:1"), (F2, ANY): parse("cpus:1;mem:4999")}
    add_agent(core, A1, "cpus:5;mem:5000", used)
    add_agent(core, A2, "cpus:5;mem:5000")
    core.set_agent_active(A1, False)

    assert offers(core) == [("a2", "f1", "*", "cpus:5;mem:5000")]


def test_equal_shares_are_ordered_by_allocation_count_and_then_by_name() -> None:
    core = SchedulerCore()
    add(core, F2)
    add(core, F1)
    add_agent(core, A1)

    chosen = []
    for _ in range(4):
        (offer,) = core.allocate(0, random.Random(1))
        chosen.append(offer.framework_id)
        core.recover(offer.framework_id, A1, ANY, offer.resources)

    assert chosen == ["f1", "f2", "f1", "f2"]


def test_what_is_freed_is_offered_again_by_the_next_call() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1)
    add_agent(core, A2)
    offers(core)

    core.recover(F1, A1, ANY, parse("cpus:1;mem:64"))

    assert offers(core) == [("a1", "f1", "*", "cpus:1;mem:64")]


@pytest.mark.parametrize(
    ("free", "is_offered"),
    [("cpus:0.01", True), ("cpus:0.009;mem:31.999", False), ("mem:32", True), ("disk:9999;ports:[1-9]", False)],
)
def test_resources_below_the_minimum_are_not_offered(free: str, is_offered: bool) -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1, free)

    assert is_offered == bool(offers(core))


def test_weights_divide_shares() -> None:
    core = SchedulerCore()
    add(core, F1, ENG)
    add(core, F2, OPS)
    core.set_weight(OPS, 3_000)
    for number in range(100):
        add_agent(core, AgentId(f"a{number}"))

    assert counts(core.allocate(0, random.Random(1))) == {"f1": 25, "f2": 75}


def test_roles_come_first_and_frameworks_within_them() -> None:
    core = SchedulerCore()
    add(core, F1, ENG)
    add(core, F2, OPS)
    add(core, F3, OPS)
    for number in range(8):
        add_agent(core, AgentId(f"a{number}"))

    assert counts(core.allocate(0, random.Random(1))) == {"f1": 4, "f2": 2, "f3": 2}


def test_own_frameworks_of_a_parent_compete_with_its_children_as_a_virtual_leaf() -> None:
    core = SchedulerCore()
    core.set_weight(WEB, 3_000)
    core.set_weight(ENG, 9_000)  # not the virtual leaf's
    add(core, F1, ENG)
    add(core, F2, WEB)
    for number in range(8):
        add_agent(core, AgentId(f"a{number}"))

    assert counts(core.allocate(0, random.Random(1))) == {"f1": 2, "f2": 6}
    assert shares_of(core) == [
        ("eng", None, 1_000_000),
        ("eng", "f1", 250_000),
        ("eng/web", None, 750_000),
        ("eng/web", "f2", 750_000),
    ]


def test_reserved_resources_go_only_to_the_role_and_those_below_it() -> None:
    core = SchedulerCore()
    add(core, F1, OPS)
    add(core, F2, WEB)
    add_agent(core, A1, "cpus:1;mem:100;cpus(eng):4;mem(eng):400")
    add_agent(core, A2, "cpus(eng/web):4;mem(eng/web):400")
    add_agent(core, A3, "cpus(eng/web/x):4;mem(eng/web/x):400")

    assert {("a2", "f2", "eng/web", "cpus(eng/web):4;mem(eng/web):400")} <= set(made := offers(core))
    assert {agent for agent, _, _, _ in made} == {"a1", "a2"}
    assert all("(" not in resources for _, framework, _, resources in made if framework == "f1")
    assert ("a3", "ops", "reserved") in reasons(core, F1)


def test_resources_that_a_framework_may_not_use_go_to_the_next_framework() -> None:
    core = SchedulerCore()
    add(core, F1, ENG)
    add(core, F2, OPS)
    add_agent(core, A1, "cpus:1;mem:100;cpus(ops):4;mem(ops):400")

    assert offers(core) == [
        ("a1", "f1", "eng", "cpus:1;mem:100"),
        ("a1", "f2", "ops", "cpus(ops):4;mem(ops):400"),
    ]


def test_suppressed_roles_and_inactive_frameworks_get_nothing_until_revived() -> None:
    core = SchedulerCore()
    core.add_framework(F1, (ENG, OPS), (OPS,))
    core.suppress(F1, (ENG,))
    add(core, F2)
    core.set_framework_active(F2, False)
    add_agent(core, A1)

    assert offers(core) == []
    assert reasons(core, F1) == [("a1", "eng", "suppressed"), ("a1", "ops", "suppressed")]
    assert reasons(core, F2) == [("a1", "*", "inactive-framework")]

    core.revive(F1, (OPS,))
    assert offers(core) == [("a1", "f1", "ops", "cpus:4;mem:4096")]
    core.recover(F1, A1, OPS, parse("cpus:4;mem:4096"))
    core.suppress(F1, ())
    assert offers(core) == []
    core.set_framework_active(F2, True)
    assert offers(core) == [("a1", "f2", "*", "cpus:4;mem:4096")]


def test_revive_without_roles_is_for_all_of_them() -> None:
    core = SchedulerCore()
    core.add_framework(F1, (ENG, OPS), (ENG, OPS))
    add_agent(core, A1)
    offers(core)

    core.revive(F1, ())

    assert offers(core) == [("a1", "f1", "eng", "cpus:4;mem:4096")]


def test_inactive_agents_are_not_offered_but_count_for_shares() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1)
    add_agent(core, A2)
    core.set_agent_active(A2, False)

    assert offers(core) == [("a1", "f1", "*", "cpus:4;mem:4096")]
    assert shares_of(core) == [("*", None, 500_000), ("*", "f1", 500_000)]
    assert reasons(core, F1) == [("a1", "*", "taken"), ("a2", "*", "inactive-agent")]

    core.set_agent_active(A2, True)
    assert offers(core) == [("a2", "f1", "*", "cpus:4;mem:4096")]


def test_an_agent_may_shrink_below_what_is_taken_and_grow_again() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1, "cpus:4;mem:400;ports:[1-9];zones:{a,b}")
    offers(core)

    core.update_agent(A1, parse("cpus:2;mem:800;ports:[5-20];zones:{b,c}"), Attributes())
    assert offers(core) == [("a1", "f1", "*", "mem:400;ports:[10-20];zones:{c}")]

    core.recover(F1, A1, ANY, parse("cpus:3"))
    assert offers(core) == [("a1", "f1", "*", "cpus:1")]

    core.update_agent(A1, parse("cpus:8;mem:800;ports:[1-30];zones:{a,b,c}"), Attributes())
    assert offers(core) == [("a1", "f1", "*", "cpus:6;ports:[21-30]")]
    core.recover(F1, A1, ANY, parse("cpus:8;mem:800;ports:[1-30];zones:{a,b,c}"))
    assert offers(core) == [("a1", "f1", "*", "cpus:8;mem:800;ports:[1-30];zones:{a,b,c}")]


def test_overlapping_resource_reports_are_tolerated() -> None:
    core = SchedulerCore()
    add(core, F1)
    used = {(F1, ANY): parse("cpus:3;mem:100;ports:[1-5]"), (F2, ENG): parse("cpus:3;mem:100;ports:[5-6]")}
    add_agent(core, A1, "cpus:4;mem:400;ports:[1-9]", used)

    assert offers(core) == [("a1", "f1", "*", "mem:200;ports:[7-9]")]

    core.recover(F2, A1, ENG, parse("cpus:3;mem:100;ports:[5-6]"))
    assert offers(core) == [("a1", "f1", "*", "cpus:1;mem:100;ports:[6-6]")]


def test_a_task_that_came_back_is_taken_from_what_is_free() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1)
    core.add_used(A1, F2, OPS, parse("cpus:1;mem:96"))
    core.add_used(A2, F2, OPS, parse("cpus:1;mem:96"))

    assert offers(core) == [("a1", "f1", "*", "cpus:3;mem:4000")]
    assert ("ops", "f2", 250_000) in shares_of(core)


def test_a_removed_framework_holds_what_it_held_until_it_is_recovered() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1)
    offers(core)
    core.remove_framework(F1)
    add(core, F2)

    assert offers(core) == []
    assert list(core.explain(F1, 0)) == []

    core.recover(F1, A1, ANY, parse("cpus:4;mem:4096"))
    assert offers(core) == [("a1", "f2", "*", "cpus:4;mem:4096")]
    assert {"f2", None} == {framework for _, framework, _ in shares_of(core)}


def test_a_framework_may_leave_a_role_and_another_may_join() -> None:
    core = SchedulerCore()
    add(core, F1, ENG)
    add_agent(core, A1)
    offers(core)

    core.update_framework(F1, (OPS,), ())
    add_agent(core, A2)
    assert offers(core) == [("a2", "f1", "ops", "cpus:4;mem:4096")]
    assert ("eng", "f1", 500_000) in shares_of(core)

    core.recover(F1, A1, ENG, parse("cpus:4;mem:4096"))
    assert offers(core) == [("a1", "f1", "ops", "cpus:4;mem:4096")]
    assert [role for role, _, _ in shares_of(core)] == ["ops", "ops"]


def test_removing_an_agent_forgets_what_was_taken_of_it() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1)
    offers(core)

    core.remove_agent(A1)
    core.recover(F1, A1, ANY, parse("cpus:4;mem:4096"))

    assert shares_of(core) == [("*", None, 0), ("*", "f1", 0)]
    assert offers(core) == []


def test_adding_again_replaces() -> None:
    core = SchedulerCore()
    add(core, F1, ENG)
    add(core, F1, OPS)
    add_agent(core, A1)
    offers(core)
    add_agent(core, A1, "cpus:2;mem:64")

    assert offers(core) == [("a1", "f1", "ops", "cpus:2;mem:64")]


def test_unknown_names_are_ignored() -> None:
    core = SchedulerCore()
    core.update_framework(F1, (ENG,), ())
    core.remove_framework(F1)
    core.set_framework_active(F1, True)
    core.revive(F1, ())
    core.suppress(F1, (ENG,))
    core.set_demand(F1, ())
    core.update_agent(A1, parse("cpus:1"), Attributes())
    core.remove_agent(A1)
    core.set_agent_active(A1, True)
    core.recover(F1, A1, ANY, parse("cpus:1"))
    core.accepted(F1, A1, ANY, parse("cpus:1"))
    add(core, F1, ENG)
    core.remove_framework(F1)
    core.add_framework(F2, (), ())
    core.remove_framework(F2)

    assert offers(core) == []
    assert shares_of(core) == []


@pytest.mark.parametrize(
    ("framework", "role", "resources"),
    [(F1, ANY, "cpus:5"), (F1, ENG, "cpus:1"), (F2, ANY, "cpus:1"), (F1, ANY, "cpus:1;gpus:1")],
)
def test_recovering_more_than_was_allocated_is_an_internal_error(
    framework: FrameworkId, role: Role, resources: str
) -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1)
    offers(core)

    with pytest.raises(InternalError, match="gives back"):
        core.recover(framework, A1, role, parse(resources))

    assert offers(core) == []
    assert shares_of(core) == [("*", None, 1_000_000), ("*", "f1", 1_000_000)]


def test_a_zero_weight_is_an_internal_error() -> None:
    with pytest.raises(InternalError, match="weight of eng"):
        SchedulerCore().set_weight(ENG, 0)


def test_scalars_of_a_new_kind_count_from_then_on() -> None:
    core = SchedulerCore()
    add(core, F1)
    add(core, F2)
    add_agent(core, A1, "cpus:1;mem:64", {(F1, ANY): parse("cpus:1;mem:64")})
    add_agent(core, A2, "cpus:9;mem:640;gpus:2", {(F2, ANY): parse("gpus:1")})

    assert offers(core) == [("a2", "f1", "*", "cpus:9;gpus:1;mem:640")]
    assert shares_of(core) == [("*", None, 1_000_000), ("*", "f1", 1_000_000), ("*", "f2", 500_000)]


def test_a_scalar_of_which_nothing_is_left_counts_no_more() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1, "cpus:1;gpus:2")
    add_agent(core, A2, "cpus:1")
    core.remove_agent(A1)

    assert offers(core) == [("a2", "f1", "*", "cpus:1")]
    assert ("*", "f1", 1_000_000) in shares_of(core)


def test_the_batch_run_visits_every_open_agent() -> None:
    core = SchedulerCore()
    add_agent(core, A1)
    offers(core)
    add(core, F1)

    assert [text(o) for o in core.allocate_all(0, random.Random(1))] == [("a1", "f1", "*", "cpus:4;mem:4096")]


def test_why_a_free_agent_was_not_offered() -> None:
    core = SchedulerCore()
    add(core, F1)
    add_agent(core, A1, "cpus:0.001;mem:1")
    add_agent(core, A2)

    assert reasons(core, F1) == [("a1", "*", "too-small"), ("a2", "*", "share")]
    offers(core)
    assert "held by f1 (*)" in list(core.explain(F1, 0))[1].text
