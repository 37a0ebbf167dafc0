"""What a framework declined, and for how long."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.scheduling import Allocation, SchedulerCore
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.queue.filters import MAX_FILTERS_PER_AGENT, FilterBook
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import RoleTree
from mesos_actor.actors.master_parts.scheduling.request import HostSpec
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.resources.bundle import Attributes, Resources

F1, F2 = FrameworkId("f1"), FrameworkId("f2")
A1, A2 = AgentId("a1"), AgentId("a2")
ENG, OPS = Role("eng"), Role("ops")
WHOLE = Resources.parse("cpus:4;mem:4096;ports:[1-9]")


def cluster(*agents: AgentId) -> SchedulerCore:
    core = SchedulerCore()
    core.add_framework(F1, (ENG, OPS), (OPS,))
    for agent in agents or (A1,):
        core.add_agent(agent, WHOLE, Attributes(), {})
    return core


def run(core: SchedulerCore, now_us: int = 0) -> list[Allocation]:
    made = core.allocate(now_us, random.Random(1))
    core.check()
    return made


def decline(core: SchedulerCore, offer: Allocation, until_us: int) -> None:
    core.recover(offer.framework_id, offer.agent_id, offer.role, offer.resources, until_us)


def declined(*agents: AgentId) -> SchedulerCore:
    """F1 declined everything in the role `eng` until 5 s."""
    core = cluster(*agents)
    for offer in run(core):
        decline(core, offer, 5 * SECOND_US)
    assert run(core) == []
    return core


def test_what_was_declined_is_not_offered_again_until_the_filter_runs_out() -> None:
    core = declined()

    assert run(core, 5 * SECOND_US - 1) == []
    assert core.allocate_all(5 * SECOND_US - 1, random.Random(1)) == []
    assert core.next_expiry_us() == 5 * SECOND_US
    assert [Allocation(F1, A1, ENG, WHOLE)] == run(core, 5 * SECOND_US)
    assert core.next_expiry_us() is None


def test_declined_resources_are_offered_to_other_frameworks() -> None:
    core = declined()
    core.add_framework(F2, (ENG,), ())

    assert [Allocation(F2, A1, ENG, WHOLE)] == run(core)


def test_the_filter_is_of_one_role() -> None:
    core = declined()
    core.update_framework(F1, (ENG, OPS), ())

    assert [Allocation(F1, A1, OPS, WHOLE)] == run(core)


def test_the_filter_is_of_one_agent() -> None:
    core = declined()
    core.add_agent(A2, WHOLE, Attributes(), {})

    assert [Allocation(F1, A2, ENG, WHOLE)] == run(core)


def test_more_than_what_was_declined_is_offered() -> None:
    core = cluster()
    run(core)
    core.recover(F1, A1, ENG, Resources.parse("cpus:3;mem:64"), 5 * SECOND_US)
    assert run(core) == []

    core.recover(F1, A1, ENG, Resources.parse("ports:[1-2]"))
    assert [Allocation(F1, A1, ENG, Resources.parse("cpus:3;mem:64;ports:[1-2]"))] == run(core)


def test_a_subset_of_declined_resources_is_not_offered() -> None:
    core = declined()
    core.add_used(A1, F2, OPS, Resources.parse("cpus:1;ports:[3-4]"))

    assert run(core) == []
    assert [(r.agent_id, r.reason) for r in core.explain(F1, 0) if r.role == ENG] == [("a1", "filtered")]
    assert "asked again in 4.0 s" in next(core.explain(F1, SECOND_US)).text


@pytest.mark.parametrize("deed", ["revive", "update_agent", "deactivate", "rejoin", "replace"])
def test_events_that_clear_filters(deed: str) -> None:
    core = declined()
    if deed == "revive":
        core.revive(F1, (ENG,))
    elif deed == "update_agent":
        core.update_agent(A1, WHOLE, Attributes())
    elif deed == "deactivate":
        core.set_framework_active(F1, False)
        core.set_framework_active(F1, True)
    elif deed == "rejoin":
        core.update_framework(F1, (OPS,), (OPS,))
        core.update_framework(F1, (ENG, OPS), (OPS,))
    elif deed == "replace":
        core.add_agent(A1, WHOLE, Attributes(), {})

    assert [Allocation(F1, A1, ENG, WHOLE)] == run(core)
    assert core.next_expiry_us() is None


def test_reviving_another_role_drops_nothing() -> None:
    core = declined()
    core.suppress(F1, (OPS,))
    core.revive(F1, (Role("unknown"),))

    assert run(core) == []


def test_the_longer_of_two_filters_for_the_same_counts() -> None:
    core = declined()
    run(core)
    core.revive(F1, (OPS,))
    (offer,) = run(core)
    decline(core, offer, 9 * SECOND_US)
    core.suppress(F1, (OPS,))

    assert [Allocation(F1, A1, ENG, WHOLE)] == run(core, 5 * SECOND_US)


def test_a_large_run_skips_frameworks_that_declined_everything() -> None:
    agents = [AgentId(f"a{number}") for number in range(20)]
    core = declined(*agents)
    assert core.allocate_all(0, random.Random(1)) == []
    assert core.allocate_all(0, random.Random(1)) == []
    core.check()

    core.add_framework(F2, (ENG,), ())
    assert {F2} == {offer.framework_id for offer in run(core)}


@pytest.mark.parametrize("deed", ["wait", "revive", "give back"])
def test_skipped_frameworks_return_when_new_resources_are_free(deed: str) -> None:
    """Three runs: that all of it is declined is found out, remembered, and forgotten again."""
    agents = [AgentId(f"a{number}") for number in range(20)]
    core = cluster(*agents)
    core.add_used(agents[3], F2, OPS, Resources.parse("cpus:1"))
    for offer in run(core):
        decline(core, offer, (5 if offer.agent_id in agents[3:12] else 9) * SECOND_US)
    for _ in range(2):
        assert core.allocate_all(0, random.Random(1)) == []

    if deed == "wait":
        made = run(core, 5 * SECOND_US)
    elif deed == "revive":
        core.revive(F1, (ENG,))
        made = run(core)
    else:
        core.recover(F2, agents[3], OPS, Resources.parse("cpus:1"))
        made = core.allocate_all(0, random.Random(1))

    expected = {"wait": agents[3:12], "revive": agents, "give back": [agents[3]]}[deed]
    assert set(expected) == {offer.agent_id for offer in made}


def test_declining_half_of_the_agents_does_not_filter_the_other_half() -> None:
    agents = [AgentId(f"a{number}") for number in range(20)]
    core = declined(*agents)
    for agent in agents[:10]:
        core.update_agent(agent, WHOLE, Attributes())

    assert {*agents[:10]} == {offer.agent_id for offer in core.allocate_all(0, random.Random(1))}


def job(name: FrameworkId = F1, role: Role = ENG) -> QueueEntry:
    kinds = Kinds()
    return RoleTree(kinds).add_job(name, role)


def test_the_oldest_filter_of_a_framework_goes_when_there_are_too_many() -> None:
    book = FilterBook(max_per_framework=3)
    one, other = job(), job(role=OPS)
    for number in range(3):
        book.add(one, AgentId(f"a{number}"), WHOLE, 100 - number)
    book.add(job(F2), A1, WHOLE, 1)
    book.add(other, A1, WHOLE, 100)

    assert list(one.filters) == ["a1", "a2"]
    assert len(book) == 4
    assert book.next_expiry_us() == 1


def test_too_many_filters_on_one_agent_push_out_the_oldest() -> None:
    book, one = FilterBook(), job()
    for number in range(MAX_FILTERS_PER_AGENT + 2):
        book.add(one, A1, Resources.parse(f"cpus:1;ports:[{number}-{number}]"), 100)

    assert MAX_FILTERS_PER_AGENT == len(one.filters[A1]) == len(book)
    book.check([one])


def test_a_wider_filter_replaces_a_narrower_filter() -> None:
    book, one = FilterBook(), job()
    book.add(one, A1, Resources.parse("cpus:1"), 50)
    book.add(one, A1, Resources.parse("cpus:9"), 40)
    book.add(one, A1, WHOLE, 60)

    assert [50, 40, 60][1:] == [f.until_us for f in one.filters[A1]]
    book.check([one])


names = st.sampled_from([F1, F2])
agents = st.sampled_from([AgentId(f"a{number}") for number in range(6)])


@pytest.mark.slow
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("add"), names, agents, st.integers(1, 50)),
            st.tuples(st.just("expire"), names, agents, st.integers(1, 50)),
            st.tuples(st.just("drop_agent"), names, agents, st.just(0)),
            st.tuples(st.just("drop_job"), names, agents, st.just(0)),
        ),
        max_size=80,
    )
)
def test_the_filter_book_agrees_with_a_list_model(deeds: list[tuple[str, FrameworkId, AgentId, int]]) -> None:
    book, jobs = FilterBook(max_per_framework=5), {name: job(name) for name in (F1, F2)}
    model: list[tuple[FrameworkId, AgentId, int]] = []
    for deed, name, agent, time_us in deeds:
        if deed == "add":
            dominated = [f for f in model if f[:2] == (name, agent) and f[2] <= time_us]
            model = [f for f in model if f not in dominated]
            here = [f for f in model if f[:2] == (name, agent)]
            if len(here) >= MAX_FILTERS_PER_AGENT:
                model.remove(here[0])
            mine = [f for f in model if f[0] == name]
            if len(mine) >= 5:
                model.remove(mine[0])
            model.append((name, agent, time_us))
            book.add(jobs[name], agent, WHOLE, time_us)
        elif deed == "expire":
            gone = [f for f in model if f[2] <= time_us]
            model = [f for f in model if f not in gone]
            assert sorted(a for _, a, _ in gone) == sorted(book.expire(time_us))
        elif deed == "drop_agent":
            model = [f for f in model if f[1] != agent]
            book.drop_agent(agent)
        else:
            model = [f for f in model if f[0] != name]
            book.drop_job(jobs[name])
        book.check(jobs.values())

        found = [(n, a, f.until_us) for n, c in jobs.items() for a, fs in c.filters.items() for f in fs]
        assert sorted(model) == sorted(found)
        assert min((f[2] for f in model), default=None) == book.next_expiry_us()


def test_a_filter_is_looked_at_once_for_each_version_of_an_agent() -> None:
    host = Host(A1, WHOLE, HostSpec({}), Kinds())
    book, one = FilterBook(), job()
    book.add(one, A1, WHOLE, 100)
    (made,) = one.filters[A1]

    assert made.blocks(host.free, host.version)
    assert made.seen == host.version
    assert not made.blocks(WHOLE + Resources.parse("cpus:1"), host.version + 1)
