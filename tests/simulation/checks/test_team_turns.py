"""One team tries to use up the leader's work for searches and plans, and to keep agents claimed."""

from __future__ import annotations

import random
from collections.abc import Sequence
from functools import partial
from unittest.mock import Mock, patch

import pytest

from mesos_actor.actors.allocator import run, seats
from mesos_actor.actors.allocator.agent_pool import AgentPool
from mesos_actor.actors.allocator.claims import Claim
from mesos_actor.actors.allocator.drf_allocator import DrfAllocator
from mesos_actor.actors.allocator.policy import policy_of
from mesos_actor.actors.allocator.state import AllocatorState
from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.sharing import preemption, turns
from mesos_actor.actors.sharing.victims import Planner
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import InvariantViolation, Run, SimCluster, cluster
from tests.actors.allocator.test_quota_book import build, quota
from tests.protocol.test_access import rule
from tests.simulation.checks.test_sharing import outcome, preempted, running, set_quotas, submit
from tests.simulation.checks.test_starvation import Dawdler, among_teams, set_teams
from tests.simulation.cluster.test_team_bounds import why


class Wisher(Framework):
    """Declares `demands`, and declines every offer."""

    def __init__(self, *demands: Demand) -> None:
        self.demands = demands
        self.roles = tuple(dict.fromkeys(one.role for one in demands))

    def on_registered(self, framework_id: str) -> None:
        self.request_demand(self.demands)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.decline(offers, 0)


def wishes(sim: SimCluster, roles: int, shapes: int, shape: str) -> None:
    """The team `lab` declares this many shapes in each of this many roles."""
    demands = [Demand(Role(f"lab/{n}"), Resources.parse(shape), 1) for n in range(roles)] * shapes
    sim.add_framework(lambda: Wisher(*demands), principal="eve")
    sim.run(0.5)
    assert any(len(one.demands) == len(demands) for one in sim.leader.cluster.frameworks.values())


def test_a_gang_that_fits_nowhere_is_given_up_and_stops_no_search_of_another_team() -> None:
    allocator, shape = build(["cpus:4;mem:400"] * 40, ["first", "second"]), Resources.of(cpus=1)
    unmet = Mock(side_effect=lambda demand, _agent: "unmet" if demand.constraints else None)
    allocator.policy.state.team_of, allocator.policy.state.suitability.unmet = lambda client: client.role, unmet
    costly = Demand(Role("first"), shape, 1, gang=True, constraints=tuple(f"a=={n}" for n in range(100)))
    allocator.set_demand(FrameworkId("first"), [costly] * 100)
    allocator.set_demand(FrameworkId("second"), [Demand(Role("second"), shape, 2, gang=True)])

    assert [one.role for one in allocator.allocate_all(0, random.Random(1))] == ["second"]
    assert unmet.call_count == 20 * 100 + 1


def test_gangs_that_use_up_the_visits_take_turns_with_the_other_gangs_of_their_team() -> None:
    allocator, shape = build(["cpus:4;mem:400"] * 40, ["first", "second", "third"]), Resources.of(cpus=1)
    state, patterns = allocator.policy.state, tuple(f"a~{n}" for n in range(30))
    state.suitability.unmet = lambda demand, _agent: "unmet" if demand.constraints else None
    for name, constraints in (("first", patterns), ("second", patterns), ("third", ())):
        allocator.set_demand(FrameworkId(name), [Demand(Role(name), shape, 2, gang=True, constraints=constraints)])

    def served() -> set[str]:
        return {one.role for _ in range(4) for one in allocator.allocate_all(0, random.Random(1))}

    assert served() == {"third"}
    state.suitability.unmet = lambda _demand, _agent: None
    assert served() == {"first", "second"}


def test_plans_that_find_nothing_delay_no_preemption_of_another_team(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (preemption, turns):
        monkeypatch.setattr(module, "WORK_PER_TURN", 10)
    sim = among_teams(1, default_limit_permille=1_000)
    flood = submit(sim, 4, 999, "lab", by="eve")
    sim.until(lambda: running(flood) == 4)
    set_quotas(sim, quota("ads", "cpus:1"))
    wishes(sim, 40, 10, "mem:5000")
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann"), 0.8) == "finished"


def test_many_tasks_of_another_team_do_not_end_the_plan_for_a_gang(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "WORK_PER_TURN", 6)
    monkeypatch.setattr(preemption, "WORK_PER_GANG_TASK", 0)
    sim = among_teams(2, default_limit_permille=1_000)
    flood = submit(sim, 16, 999, "lab", by="eve", cpus=0.5)
    sim.until(lambda: running(flood) == 16)
    set_quotas(sim, quota("ads", "cpus:6"))
    assert outcome(sim, submit(sim, 2, 0.1, "ads", by="ann", cpus=3, gang=True), 1) == "finished"


def too_many_tasks(
    monkeypatch: pytest.MonkeyPatch, agents: int = 4, grace_s: int = 0
) -> tuple[SimCluster, SimFramework]:
    """lab fills all agents, of which one plan examines only one. Also returns its framework. Its tasks take
    `grace_s` to end."""
    monkeypatch.setattr(turns, "WORK_PER_TURN", 6)
    monkeypatch.setattr(preemption, "WORK_PER_GANG_TASK", 0)
    monkeypatch.setattr(preemption, "MAX_FOREIGN_TASKS", 2)
    master = {"default_limit_permille": 1_000, "preemption_max_grace_ms": 1_000 * max(1, grace_s)}
    run = Run(duration_us=None, ignores_term=bool(grace_s))
    set_teams(sim := cluster(agents=agents, resources="cpus:4;mem:1024", master=master, runs=lambda _: run))
    flood = submit(sim, 10 * agents, 999, "lab", by="eve", cpus=0.5, kill_grace="60s")
    sim.until(lambda: running(flood) == 8 * agents)
    return sim, flood


def gang_among_too_many_tasks(
    monkeypatch: pytest.MonkeyPatch, guarantee: str, size: int = 4, *others: Quota
) -> tuple[SimCluster, int, int]:
    """Also returns the gang's running tasks, and the preempted ones."""
    sim, flood = too_many_tasks(monkeypatch)
    set_quotas(sim, quota("ads", guarantee), *others)
    gang = submit(sim, size, 999, "ads", by="ann", cpus=3, gang=True)
    sim.run(5)
    return sim, running(gang), preempted(flood)


def claims_of(sim: SimCluster) -> dict[AgentPool, Claim]:
    policy = policy_of(sim.leader.allocator)
    assert policy is not None
    return policy.state.claims


def test_a_guaranteed_gang_preempts_more_tasks_than_one_plan_examines(monkeypatch: pytest.MonkeyPatch) -> None:
    assert gang_among_too_many_tasks(monkeypatch, "cpus:12")[1:] == (4, 24)
    assert gang_among_too_many_tasks(monkeypatch, "cpus:11")[1:] == (0, 0)


def test_a_gang_that_is_too_large_for_empty_agents_preempts_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    assert gang_among_too_many_tasks(monkeypatch, "cpus:15", 5)[1:] == (0, 0)


def test_a_gang_in_parts_that_fits_nowhere_gives_its_claims_up(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, started, _ = gang_among_too_many_tasks(monkeypatch, "cpus:12", 4, quota("lab", "cpus:7"))
    assert (started, len(claims_of(sim))) == (0, 3)
    sim.until(lambda: not claims_of(sim), 12)


def test_two_gangs_in_parts_do_not_block_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, _ = too_many_tasks(monkeypatch)
    set_quotas(sim, quota("ads", "cpus:6"), quota("web", "cpus:6"))
    spread = {"cpus": 1.5, "gang": True, "constraints": ["hostname:UNIQUE"]}
    gangs = [submit(sim, 4, 999, role, 0, by, **spread) for role, by in (("ads", "ann"), ("web", "wendy"))]
    sim.run(8)
    assert list(map(running, gangs)) == [4, 4]


def test_a_gang_in_parts_outwaits_another_teams_preemption(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, _ = too_many_tasks(monkeypatch, 2, grace_s=15)
    set_quotas(sim, quota("ads", "cpus:6"))
    gang = submit(sim, 2, 999, "ads", by="ann", cpus=3, gang=True)
    sim.run(13)
    ((pool, claim),) = claims_of(sim).items()
    submit(sim, 1, 999, "lab", 5, by="eve", cpus=0.5)
    sim.run(14)
    assert claims_of(sim).get(pool) is claim
    sim.until(lambda: running(gang) == 2, 3)


def test_a_plan_that_is_next_behind_a_gang_in_parts_lets_it_finish(monkeypatch: pytest.MonkeyPatch) -> None:
    def all_after_the_first_claim(queue: turns.ClaimQueue, *_: object) -> list[AgentPool]:
        return list(queue._state.agents.values()) if queue._state.claims else []

    monkeypatch.setattr(turns.ClaimQueue, "barred", all_after_the_first_claim)
    assert gang_among_too_many_tasks(monkeypatch, "cpus:12")[1] == 4


def test_a_gang_that_preempts_in_parts_beyond_its_guarantee_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Planner, "are_guaranteed", lambda *_: True)
    with pytest.raises(InvariantViolation, match="gangs-preempt-for-all"):
        gang_among_too_many_tasks(monkeypatch, "cpus:11")


def test_an_allocation_examines_a_bounded_part_of_a_teams_demand_and_all_get_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(seats, "SEATS_PER_TEAM", 8)
    monkeypatch.setattr(run, "REFUSALS_PER_RUN", 0)
    monkeypatch.setattr(run, "REFUSALS_PER_AGENT", 1)
    sim = among_teams(7)
    wishes(sim, 12, 5, "mem:5000")
    allocator = sim.leader.allocator
    assert isinstance(allocator, DrfAllocator)
    with patch.object(AllocatorState, "offer_for", autospec=True, side_effect=AllocatorState.offer_for) as examine:
        allocator.allocate_all(0, random.Random(1))
    assert examine.call_count <= 8  # not 12 roles on 7 agents
    allocator.check()
    assert outcome(sim, submit(sim, 1, 0.1, "lab", by="mallory"), 15) == "finished"


class Rung(Framework):
    """Runs a task with most of the host's memory, once the next lower priority has launched its own."""

    roles = ("lab",)
    shape = Resources.of(cpus=0.1, mem=600)

    def __init__(self, host: str, priority: int, launches: dict[str, int]) -> None:
        self.host, self.priority, self.launches = host, priority, launches

    def on_registered(self, framework_id: str) -> None:
        self.suppress()
        self.on_timer("wait")

    def on_timer(self, name: str) -> None:
        if self.launches[self.host] < self.priority:
            self.set_timer("wait", 0.02)
        else:
            self.request_demand([Demand(Role("lab"), self.shape, 1, constraints=(f"hostname=={self.host}",))])
            self.revive()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.launches[self.host] != self.priority:
            self.decline(offers, 999)
            return
        self.launches[self.host] += 1
        self.accept(offers[0], [command_task("t", ["stubborn"], self.shape, kill_grace_s=999)])


@pytest.mark.parametrize("hosts", [1, 2])
def test_a_chain_of_one_teams_preemptions_lets_a_guarantee_have_its_turn(hosts: int) -> None:
    """On two hosts, the chains never pause at the same time, and a gang needs both."""
    sim = among_teams(0, default_limit_permille=1_000, preemption_max_grace_ms=2_000)
    for _ in range(hosts):
        sim.add_agent(
            "cpus:4;mem:1024", runs=lambda one: Run(duration_us=None, ignores_term="stubborn" in one.command.argv)
        )
    sim.add_agent("cpus:8")  # keeps the guarantee free, where no task fits
    flood = submit(sim, hosts, 999, "lab", 99, "eve", cpus=2, constraints=["hostname:UNIQUE"])
    sim.until(lambda: running(flood) == hosts)
    set_quotas(sim, quota("ads", f"cpus:{3 * hosts}"))
    launches = {f"host{number}": 0 for number in range(hosts)}
    for host in launches:
        for priority in range(6):
            sim.add_framework(partial(Rung, host, priority, launches), principal="eve")
        sim.run(0.7)
    ads = submit(sim, hosts, 999, "ads", by="ann", cpus=3, gang=hosts > 1)
    sim.until(lambda: running(ads) == hosts, 5)


def test_a_team_that_goes_last_loses_early_only_the_offers_that_its_guarantee_does_not_need() -> None:
    sim = among_teams(3, default_limit_permille=1_000)
    set_quotas(sim, quota("lab", "cpus:1"))
    sim.add_framework(lambda: Dawdler(3, "decline"), principal="eve")
    sim.run(0.1)
    first = submit(sim, 1, 0.1, "web", by="wendy")  # waits for idle offers, so `lab` goes last
    assert outcome(sim, first, 4) == "finished"
    sim.until(lambda: len(sim.leader.offers) >= 3)
    sim.add_framework(lambda: Wisher(Demand(Role("web"), Resources.of(cpus=1), 9, spread=True)), principal="wendy")
    kept = {one.offer.offer_id: one.offer.agent_id for one in sim.leader.offers.all()}
    sim.run(1)

    assert len({agent for offer, agent in kept.items() if sim.leader.offers.get(offer)}) == 1


def test_a_gang_is_still_one_after_its_owner_has_lost_and_regained_the_role() -> None:
    sim = among_teams(0)
    gang = submit(sim, 2, 999, "lab", by="eve", cpus=2, gang=True)
    sim.run(0.1)
    for member in ("mallory", "eve"):
        rules = (rule("@lab", members=member, roles="lab", users=":agent"),)
        sim.clients.ask(partial(ChangeAccess, rules=rules))
        sim.run(0.5)
    for _ in range(3):
        sim.add_agent("cpus:3;mem:1024")

    sim.until(lambda: running(gang) == 2, 5)


def test_a_framework_gets_and_preempts_nothing_in_a_role_that_its_owner_has_lost() -> None:
    sim, later = among_teams(0), (rule("@lab", members="mallory", roles="lab", users=":agent"),)
    old = submit(sim, 1, 999, "lab", 9, "eve", cpus=2)
    sim.run(0.1)
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, later))
    sim.until(lambda: not sim.leader.cluster.access.may_use_role("eve", "lab"))
    sim.add_agent("cpus:4;mem:1024")
    team = submit(sim, 1, 999, "lab", by="mallory", cpus=3)
    sim.run(2)

    assert (running(team), preempted(team), list(old.statuses)) == (1, 0, [])
    assert "may not use the role 'lab'" in why(sim, "cluster", "eve")[0]["text"]
