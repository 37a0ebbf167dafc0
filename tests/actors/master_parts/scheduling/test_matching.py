"""Constraints are checked once for each host, and a budget puts work off without changing any answer."""

import random
from collections import Counter
from typing import NamedTuple
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.constraints import Constraint, Site, parse_constraint
from mesos_actor.actors.master_parts.scheduling import MatchingHosts, Preferences, SchedulerCore, matching
from mesos_actor.actors.master_parts.scheduling.offers import run
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Attributes, Resources

ROLE = Role("lab")
HOST = Resources.parse("cpus:1;mem:1000")


class Scene:
    """Each host is a rack of its own."""

    def __init__(self, hosts: int) -> None:
        self.core = SchedulerCore()
        self.now_us = 0
        for number in range(hosts):
            self.core.add_agent(AgentId(f"a{number}"), HOST, Attributes.parse(f"rack:r{number}"), {})

    def submit(self, user: str, *constraints: str) -> FrameworkId:
        number = len(self.core.state.frameworks)
        job = FrameworkId(f"c-{number:04}")
        self.core.add_framework(job, [ROLE], ())
        self.core.set_preferences(job, Preferences(user, is_queued=True))
        self.core.set_demand(job, [Demand(ROLE, Resources.of(cpus=1, mem=1 + number), 1, constraints=constraints)])
        return job

    def offers_within(self, seconds: int) -> list[tuple[str, str]]:
        offers = []
        for _ in range(seconds):
            self.now_us += SECOND_US
            offers += self.core.allocate_all(self.now_us, random.Random(0))
        self.core.check()
        return [(offer.framework_id, offer.agent_id) for offer in offers]


@pytest.fixture
def checks(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """How often each host was compared with any constraint."""
    counts = Counter[str]()
    holds_at = Constraint.holds_at

    def count(constraint: Constraint, site: Site) -> bool:
        counts[site["agent"]] += 1
        return holds_at(constraint, site)

    monkeypatch.setattr(Constraint, "holds_at", count)
    return counts


def test_a_host_is_checked_once_and_again_when_it_changes(checks: Counter[str]) -> None:
    scene = Scene(200)
    jobs = [scene.submit("ann", "rack=~r7") for _ in range(30)]

    assert scene.offers_within(10) == [(jobs[0], "a7")]
    assert Counter(refusal.reason for refusal in scene.core.explain(jobs[9], 0)) == {"constraint": 199, "taken": 1}
    assert checks.total() == 200

    checks.clear()
    scene.core.update_agent(AgentId("a9"), HOST, Attributes.parse("rack:r7"))

    assert scene.offers_within(10) == [(jobs[1], "a9")]
    assert checks == {"a9": 1}


def test_costly_patterns_delay_only_their_user(checks: Counter[str]) -> None:
    scene = Scene(300)
    costly = scene.submit("eve", *(f"rack!~x{number}" for number in range(99)), "rack=~r1")
    plain = scene.submit("zoe", "rack=~r2")

    assert scene.offers_within(1) == [(plain, "a2")]
    assert checks.total() < 300 * 100 / 2
    assert scene.offers_within(5) == [(costly, "a1")]


@pytest.mark.parametrize("users", [1, 40])
def test_a_job_behind_more_than_a_budget_of_waiting_ones_starts(monkeypatch: pytest.MonkeyPatch, users: int) -> None:
    monkeypatch.setattr(run, "WORK_PER_BATCH", 5)
    monkeypatch.setattr(run, "WORK_PER_AGENT", 0)
    scene = Scene(2)
    for number in range(80):
        scene.submit(f"user{number % users:02}", "rack==none")
    last = scene.submit(f"user{users - 1:02}", "rack==r1")

    assert scene.offers_within(1) == []
    assert scene.offers_within(30) == [(last, "a1")]


@pytest.mark.parametrize("askers", [12, pytest.param(120, marks=pytest.mark.slow)])
@pytest.mark.parametrize("has_deserter", [False, True])
def test_questions_that_overflow_the_table_together_all_get_their_answers(has_deserter: bool, askers: int) -> None:
    questions = [[parse_constraint(f"rack!={asker}-{number}") for number in range(10)] for asker in range(askers)]

    with mock.patch.multiple(matching, WORK_PER_CHECK=20, MAX_UNUSED=30):
        table = MatchingHosts(tuple)
        for number in range(20):
            table.set_host({"agent": f"a{number}"})

        if has_deserter:
            assert not table.check(questions.pop())
        for _ in range(150 * askers // 12):
            questions = [question for question in questions if not table.check(question)]

    assert not questions


class Named(NamedTuple):
    agent_id: AgentId


CONSTRAINTS = st.sampled_from(["rack==1", "rack!=2", "rack=~[12]", "rack>=2", "agent!~a|b"]).map(parse_constraint)
CHANGES = st.tuples(st.sampled_from("abcd"), st.sampled_from(["", "1", "2", "3"]), st.lists(CONSTRAINTS, max_size=2))


@given(st.lists(CHANGES, max_size=30))
def test_the_table_agrees_with_a_direct_check(changes: list[tuple[str, str, list[Constraint]]]) -> None:
    with mock.patch.multiple(matching, WORK_PER_CHECK=3, MAX_UNUSED=2):
        table = MatchingHosts(tuple)
        sites: dict[Named, Site] = {}
        for name, rack, constraints in changes:
            host = Named(AgentId(name))
            if rack:
                sites[host] = {"agent": name, "rack": rack}
                table.set_host(sites[host])
            else:
                sites.pop(host, None)
                table.remove_host(host.agent_id)

            is_complete = table.check(constraints)
            expected = {host for host in sites if all(one.holds_at(sites[host]) for one in constraints)}
            selected = set(table.select(sites, constraints))

            assert expected == {host for host in sites if all(table.holds_at(one, sites[host]) for one in constraints)}
            assert selected == expected if is_complete else selected >= expected
