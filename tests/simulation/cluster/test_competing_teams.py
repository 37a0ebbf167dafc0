"""Teams that compete in a simulated cluster: guarantees, holds and unanswered offers."""

import random
from collections.abc import Sequence
from typing import Any

import pytest

from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.master_parts import offers as offers_part
from mesos_actor.actors.master_parts.scheduling.preemption import search
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.scheduling.quotas import build, quota
from tests.simulation.checks.sharing_scene import outcome, preempted, running, set_quotas, submit
from tests.simulation.cluster.competing_teams import among_teams

# -- guarantees


@pytest.mark.slow
def test_a_guarantee_that_is_used_again_and_again_is_served_at_once_beside_a_flood() -> None:
    sim = cluster(agents=4)
    set_quotas(sim, quota("web", "cpus:4"))
    floods = [submit(sim, 99, seconds, "flood", constraints=["hostname:UNIQUE"]) for seconds in (3.1, 4.3, 999)]
    for _ in range(8):
        sim.run(4)
        assert outcome(sim, submit(sim, 1, 0.1, "web", cpus=4), 1) == "finished"
    assert sum(map(preempted, floods)) >= 3


# -- planned starts


def planned_roles(sim: SimCluster) -> list[str]:
    state = sim.leader.scheduling.state
    return sorted(client.role for client in state.firm)


@pytest.mark.slow
def test_a_team_that_waits_for_some_hosts_leaves_the_others_to_the_next() -> None:
    sim = among_teams(3)
    submit(sim, 2, 999, "lab", by="eve", constraints=["hostname:UNIQUE", "hostname!=agent2"])
    sim.run(1)
    for seconds in (1.1, 1.3, 1.7):
        submit(sim, 200, seconds, "web", by="wendy", max_running=4)
    sim.run(1)
    for name in ("eve", "mallory"):
        submit(sim, 1, 1, "lab", by=name, cpus=4, constraints=["hostname!=agent2"])
    sim.until(lambda: planned_roles(sim) == ["lab"], 20)
    large = submit(sim, 1, 0.1, "ads", by="ann", cpus=4)
    assert outcome(sim, large, 20) == "finished"
    assert planned_roles(sim) == ["lab"]


def test_a_priority_does_not_take_what_is_kept_for_another_team() -> None:
    sim = among_teams(1)
    low = submit(sim, 1, 20, "lab", by="eve")
    submit(sim, 99, 0.3, "web", by="wendy", cpus=3)
    sim.run(0.5)
    large = submit(sim, 1, 0.1, "ads", by="ann", cpus=4)
    sim.until(lambda: planned_roles(sim) == ["ads"], 15)
    submit(sim, 1, 999, "lab", 5, "eve", cpus=4)
    assert outcome(sim, large, 20) == "finished"
    assert preempted(low) == 0


@pytest.mark.parametrize("constraint", ["hostname:UNIQUE", "hostname:MAX_PER:1"])
def test_a_higher_priority_that_waits_for_more_hosts_prevents_no_planned_start(constraint: str) -> None:
    sim = cluster(agents=1)
    spec = {"name": "s", "command": ["sleep", "999"], "mem": 32, "instances": 2, "priority": 5, "role": "large"}
    sim.add_framework(lambda: Service(service_spec(spec | {"constraints": [constraint]})), principal="ann")
    for seconds in (0.7, 1.1, 1.3):
        submit(sim, 200, seconds, "flood", max_running=2)
    sim.run(2)
    assert outcome(sim, submit(sim, 1, 1, "large", by="ann", cpus=3), 25) == "finished"


# -- unanswered offers


class Dawdler(Framework):
    """Keeps each offer but the first for `seconds`, and then declines it or launches a tiny task."""

    roles = ("lab",)
    has_answered = False

    def __init__(self, seconds: float, answer: str) -> None:
        self.seconds, self.reply = seconds, answer
        self.offers_kept: dict[str, Offer] = {}

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.offers_kept[offer.offer_id] = offer
            self.set_timer(offer.offer_id, self.seconds if self.has_answered else 0)

    def on_timer(self, name: str) -> None:
        offer, self.has_answered = self.offers_kept.pop(name), True
        if self.reply == "launch":
            self.accept(offer, [command_task(name, ["true"], Resources.of(cpus=0.01, mem=32))], refuse_s=0)
        else:
            self.decline([offer], 0.000_001 if self.reply == "filter" else 0)


@pytest.mark.parametrize("seconds", [10.1, 10.4, 10.7])
def test_a_framework_that_revives_gets_an_old_unanswered_offer_with_the_next_batch(seconds: float) -> None:
    class Sleeper(Framework):
        offer_count = 0

        def on_offers(self, offers: Sequence[Offer]) -> None:
            self.offer_count += 1
            self.decline(offers, 99)
            self.set_timer("revive", seconds)

        def on_timer(self, name: str) -> None:
            self.revive()

    sim = cluster(agents=0)
    sim.run(0.5)
    sleeper = Sleeper()
    sim.add_agent("cpus:4;mem:1024")
    sim.add_framework(lambda: sleeper)
    sim.until(lambda: sleeper.offer_count == 1)
    sim.add_framework(lambda: Dawdler(99, "decline"))
    sim.until(lambda: sleeper.offer_count == 2, seconds + 1.5)


@pytest.mark.parametrize("bound", ["MAX_LATE", "MAX_CLAIMANTS"])
def test_other_late_offers_and_claimants_hide_no_waiting_framework(monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    monkeypatch.setattr(offers_part, bound, 1)
    sim = cluster(agents=1, resources="cpus:64;mem:32000")
    large = submit(sim, 1, 999, cpus=64, mem=32_000)  # so its role is the last claimant
    sim.until(lambda: running(large) == 1)
    for _ in range(2):
        sim.add_agent("cpus:1;mem:1024")
    sim.add_framework(lambda: Dawdler(99, "launch"))
    sim.run(2)
    sim.add_agent("cpus:4;mem:1024")
    sim.run(2)
    assert len(sim.leader.offers) >= 3
    assert outcome(sim, submit(sim, 1, 0.1, cpus=4), 15) == "finished"


# -- a whole cluster


@pytest.mark.parametrize(
    ("tasks", "size"), [(16, {"cpus": 1}), (4, {"cpus": 4, "mem": 1024}), (4, {"cpus": 4, "gang": True})]
)
def test_one_of_several_teams_gets_all_of_an_idle_cluster(tasks: int, size: dict[str, Any]) -> None:
    sim = among_teams(4)
    mine = submit(sim, tasks, 999, "lab", by="eve", **size)
    sim.run(1)

    assert running(mine) == tasks and sim.in_use().millicpus() == 16_000


# -- the work of searches and plans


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


def test_costly_searches_for_gangs_rest_and_shut_out_nobody() -> None:
    core = build(["cpus:4;mem:400"] * 1_100, ["first", "second", "third"])
    shape = Resources.of(cpus=1)
    for name in ("first", "second"):
        core.set_demand(FrameworkId(name), [Demand(Role(name), Resources.of(cpus=3), 1_101, gang=True)])
    core.set_demand(FrameworkId("third"), [Demand(Role("third"), shape, 2, gang=True)])

    def served(now_us: int) -> set[str]:
        return {one.role for _ in range(4) for one in core.allocate_all(now_us, random.Random(1))}

    assert served(0) == {"third"}
    for host in core.state.hosts.values():
        core.update_agent(host.agent_id, Resources.parse("cpus:16;mem:400"), Attributes())
    assert served(1) == set()
    assert served(2_000_000) == {"first", "second"}


def test_plans_that_find_nothing_only_delay_a_guarantee(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "WORK_PER_PASS", 10)
    sim = among_teams(1)
    flood = submit(sim, 4, 999, "lab", by="eve")
    sim.until(lambda: running(flood) == 4)
    set_quotas(sim, quota("ads", "cpus:1"))
    wishes(sim, 40, 10, "mem:5000")
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann"), 5) == "finished"


def test_the_plan_for_a_gang_examines_more_tasks_than_a_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "WORK_PER_PASS", 6)
    sim = among_teams(2)
    flood = submit(sim, 16, 999, "lab", by="eve", cpus=0.5)
    sim.until(lambda: running(flood) == 16)
    set_quotas(sim, quota("ads", "cpus:6"))
    assert outcome(sim, submit(sim, 2, 0.1, "ads", by="ann", cpus=3, gang=True), 1) == "finished"
