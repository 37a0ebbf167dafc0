"""One team tries to starve another by preemption, holds, idle offers and sheer size, in a simulated cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import pytest

from mesos_actor.actors.allocator.filled_hosts import FilledHosts
from mesos_actor.actors.allocator.idle_offers import IdleOffers
from mesos_actor.actors.allocator.policy import policy_of
from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.master_parts import offers as offers_part
from mesos_actor.actors.sharing.preemption import Preemption
from mesos_actor.actors.sharing.victims import Planner
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import service_spec
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.actors.allocator.test_quota_book import quota
from tests.protocol.test_access import rule
from tests.simulation.checks.test_sharing import outcome, preempted, running, set_quotas, submit

# -- repeated preemption


class Hunter(Framework):
    """Every two seconds, asks for `shape` on an agent where the role `prey` runs, and uses it for a moment."""

    roles = ("hunt",)

    def __init__(self, sim: SimCluster, shape: Resources) -> None:
        self.sim, self.shape, self.launches = sim, shape, 0

    def on_registered(self, framework_id: str) -> None:
        self.on_timer("hunt")

    def on_timer(self, name: str) -> None:
        self.set_timer("hunt", 2)
        for agent in self.sim.leader.cluster.agents.values():
            if any(task.role == "prey" and task.held for task in agent.tasks):
                self.request_demand([Demand(Role("hunt"), self.shape, 1, constraints=(f"agent=={agent.agent_id}",))])
                break

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.launches += 1
            self.accept(offer, [command_task(f"h{self.launches}", ["true"], self.shape)])


def hunted_work_finishes(shape: str = "cpus:4", instances: int = 1, **group: Any) -> None:
    sim = cluster(agents=3, resources="cpus:4;mem:1024")
    set_quotas(sim, quota("hunt", "cpus:4"))
    prey = submit(sim, instances, 30, "prey", **group)
    sim.until(lambda: running(prey) >= instances)
    sim.add_framework(lambda: Hunter(sim, Resources.parse(shape)))
    assert outcome(sim, prey, 80) == "finished"
    assert 2 <= preempted(prey) <= 4 * instances


@pytest.mark.parametrize(
    ("shape", "instances", "group"),
    [
        ("cpus:0.1;mem:1000", 1, {}),
        ("cpus:4", 2, {"gang": True, "constraints": ["hostname:UNIQUE"]}),
        ("cpus:4", 1, {"sidecar": [{"name": "side", "command": ["sleep", "999"], "mem": 32}]}),
    ],
)
def test_hunted_work_finishes(shape: str, instances: int, group: dict[str, Any]) -> None:
    hunted_work_finishes(shape, instances, **group)


def test_protection_holds_only_against_the_same_team_and_not_when_guarantees_lack_resources() -> None:
    sim = cluster(agents=2)
    set_quotas(sim, quota("hunt", "cpus:3"), quota("web", "cpus:3"))
    prey = submit(sim, 1, 999, "prey", cpus=2, constraints=["hostname==host1"])

    def starts(role: str) -> bool:
        sim.until(lambda: running(prey) == 1)
        mine = submit(sim, 1, 0.1, role, cpus=3, constraints=["hostname==host1"])
        sim.run(1)
        return mine.ended

    assert [starts(role) for role in ("hunt", "hunt", "web", "hunt")] == [True, True, True, False]
    set_quotas(sim, quota("hunt", "cpus:4"))
    sim.run(1.5)
    assert (running(prey), preempted(prey)) == (0, 4)


def test_a_guarantee_that_is_used_again_and_again_is_served_at_once_beside_a_flood() -> None:
    sim = cluster(agents=4)
    set_quotas(sim, quota("web", "cpus:4"))
    floods = [submit(sim, 99, seconds, "flood", max_running=4) for seconds in (3.1, 4.3, 999)]
    for _ in range(8):
        sim.run(4)
        assert outcome(sim, submit(sim, 1, 0.1, "web", cpus=4), 1) == "finished"
    assert sum(map(preempted, floods)) >= 3


# -- holds


def among_teams(agents: int, **master: int) -> SimCluster:
    """Agents of four cpus, and the teams of `set_teams`."""
    sim = cluster(agents=agents, resources="cpus:4;mem:1024", master=master)
    set_teams(sim)
    return sim


def set_teams(sim: SimCluster) -> None:
    """Enforce a table with the teams `lab` (eve, mallory), `ads` (ann) and `web` (wendy)."""
    members = {"lab": "eve mallory", "ads": "ann", "web": "wendy"}
    rules = tuple(rule(f"@{team}", members=names, roles=team, users=":agent") for team, names in members.items())
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules))
    sim.until(lambda: (leader := sim.leading()) is not None and leader.cluster.access.enforced)


def holders(sim: SimCluster) -> list[str]:
    policy = policy_of(sim.leader.allocator)
    assert policy is not None
    return sorted(claim.client.role for claim in policy.state.claims.values())


def test_each_team_has_a_hold_of_its_own_and_only_one() -> None:
    sim = among_teams(3, demand_patience_ms=1_000, default_limit_permille=1_000)
    submit(sim, 2, 999, "lab", by="eve", constraints=["hostname:UNIQUE", "hostname!=host2"])
    sim.run(1)
    for seconds in (1.1, 1.3, 1.7):
        submit(sim, 200, seconds, "web", by="wendy", max_running=4)
    sim.run(1)
    for name in ("eve", "mallory"):
        submit(sim, 1, 1, "lab", by=name, cpus=4, constraints=["hostname!=host2"])
    sim.until(lambda: holders(sim) == ["lab"], 20)
    large = submit(sim, 1, 0.1, "ads", by="ann", cpus=4)
    assert outcome(sim, large, 20) == "finished"
    assert holders(sim) == ["lab"]


def test_a_priority_does_not_take_what_another_team_holds() -> None:
    sim = among_teams(1, demand_patience_ms=1_000, default_limit_permille=1_000)
    low = submit(sim, 1, 20, "lab", by="eve")
    submit(sim, 99, 0.3, "web", by="wendy", cpus=3)
    sim.run(0.5)
    large = submit(sim, 1, 0.1, "ads", by="ann", cpus=4)
    sim.until(lambda: holders(sim) == ["ads"], 15)
    submit(sim, 1, 999, "lab", 5, "eve", cpus=4)
    assert (outcome(sim, large, 20), preempted(low)) == ("finished", 0)


def a_wide_hold_yields() -> None:
    sim = among_teams(2, demand_patience_ms=1_000, hold_timeout_ms=2_000, default_limit_permille=1_000)
    submit(sim, 1, 999, "lab", by="eve")
    sim.run(1)
    flood = submit(sim, 999, 1.9, "web", by="wendy", constraints=["hostname:UNIQUE"])
    submit(sim, 2, 1, "lab", by="eve", cpus=4, gang=True)
    for timeout_s in (2, 4, 8):
        sim.until(lambda: holders(sim) == ["lab"] * 2, 60)
        sim.until(lambda: not holders(sim), timeout_s + 1)
    sim.until(lambda: holders(sim) == ["lab"] * 2, 60)
    flood.crash()
    started_s = sim.now_s
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann", cpus=3), 20) == "finished"
    assert sim.now_s - started_s < 4


@pytest.mark.parametrize("constraint", ["hostname:UNIQUE", "hostname:MAX_PER:1"])
def test_a_higher_priority_that_waits_for_more_hosts_prevents_no_hold(constraint: str) -> None:
    sim = cluster(agents=1, master={"demand_patience_ms": 1_000})
    spec = {"name": "s", "command": ["sleep", "999"], "mem": 32, "instances": 2, "priority": 5, "role": "large"}
    sim.add_framework(lambda: Service(service_spec(spec | {"constraints": [constraint]})), principal="ann")
    for seconds in (0.7, 1.1, 1.3):
        submit(sim, 200, seconds, "flood", max_running=2)
    sim.run(2)
    assert outcome(sim, submit(sim, 1, 1, "large", by="ann", cpus=3), 25) == "finished"


# -- idle offers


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


def idle_offers_cost_little(seconds: float = 4.5, answer: str = "decline", **group: Any) -> None:
    sim = among_teams(2, default_limit_permille=1_000)
    for name in ("eve", "mallory"):
        sim.add_framework(lambda: Dawdler(seconds, answer), principal=name)
    busy = submit(sim, 999, 2, "web", by="wendy", cpus=2, mem=256, **group)
    sim.run(45)
    assert sum(status.state is TaskState.FINISHED for status in busy.statuses) > 0.75 * 4 * 45 / 2


@pytest.mark.parametrize(
    ("seconds", "answer", "group"),
    [
        (4.5, "launch", {}),
        pytest.param(0.3, "launch", {}, marks=pytest.mark.thorough),
        (4.5, "filter", {"max_running": 4}),
    ],
)
def test_idle_offers_cost_little(seconds: float, answer: str, group: dict[str, Any]) -> None:
    idle_offers_cost_little(seconds, answer, **group)


def test_a_slow_framework_that_uses_its_offers_keeps_its_share() -> None:
    class Slow(Dawdler):
        def on_timer(self, name: str) -> None:
            offer, self.has_answered = self.offers_kept.pop(name), True
            self.accept(offer, [command_task(name, ["sleep", "3"], offer.resources)])

    sim = among_teams(2)
    submit(sim, 999, 2, "web", by="wendy", cpus=4)
    slow = sim.add_framework(lambda: Slow(2, ""), principal="eve")
    sim.run(25)
    assert sum(status.state is TaskState.FINISHED for status in slow.statuses) >= 4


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


# -- the default limit


def test_a_team_leaves_room_for_others() -> None:
    sim = among_teams(2)
    floods = [submit(sim, 9, 999, role, by=name) for role, name in (("lab/a", "eve"), ("lab/b", "mallory"))]

    def held() -> int:
        sim.run(2)
        return sum(map(running, floods))

    assert held() == 6
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann", cpus=2), 1) == "finished"
    sim.add_agent("cpus:4;mem:1024")
    assert held() == 9
    set_quotas(sim, quota("lab", "cpus:10"))
    assert held() == 10
    set_quotas(sim, quota("lab", limits="cpus:11"))
    assert held() == 11
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, removed=("@ads", "@web")))
    set_quotas(sim, quota("lab", limits="gpus:1"))
    assert held() == 12  # one team has no default limit


def complementary_shapes_leave_a_host(agents: int = 4, **group: Any) -> None:
    sim = among_teams(agents)
    by_cpus = submit(sim, agents // 2, 999, "lab/a", by="eve", cpus=4, mem=32)
    sim.until(lambda: running(by_cpus) == agents // 2)
    by_mem = submit(sim, agents // 2, 999, "lab/b", by="mallory", cpus=0.1, mem=992, **group)
    sim.run(2)
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann", cpus=4, mem=1024), 1) == "finished"
    assert running(by_mem) == (0 if group else agents // 2 - 1)
    if not group:
        refusals = sim.leader.allocator.explain(by_mem.framework_id, sim.world.schedule.now_us)
        assert any(f"75% of the cpus, mem or disk of {agents - 1} of {agents} hosts" in one.text for one in refusals)
    set_quotas(sim, quota("lab", limits="mem:9999"))
    sim.until(lambda: running(by_mem) == agents // 2, 10)


@pytest.mark.parametrize(("agents", "group"), [(2, {}), (4, {"gang": True})])
def test_complementary_shapes_leave_a_host(agents: int, group: dict[str, Any]) -> None:
    complementary_shapes_leave_a_host(agents, **group)


def one_filled_host_of_two() -> SimCluster:
    """The team `lab` fills host0 with a task of priority 0, and so may not fill host1."""
    sim = among_teams(2, demand_patience_ms=1_000)
    first = submit(sim, 1, 999, "lab", by="eve", cpus=0.1, mem=900, constraints=["hostname==host0"])
    sim.until(lambda: running(first) == 1)
    return sim


def test_a_priority_preempts_nothing_on_a_host_that_its_role_may_not_fill() -> None:
    sim = one_filled_host_of_two()
    low = submit(sim, 1, 999, "lab", by="eve", constraints=["hostname==host1"])
    sim.until(lambda: running(low) == 1)
    submit(sim, 1, 1, "lab", 5, "eve", cpus=4, constraints=["hostname==host1"])
    sim.run(5)
    assert preempted(low) == 0


def test_a_priority_preempts_on_the_filled_host_although_another_is_free() -> None:
    sim = one_filled_host_of_two()
    assert outcome(sim, submit(sim, 1, 0.1, "lab", 5, "eve", cpus=4), 5) == "finished"


def test_a_team_holds_no_host_that_it_may_not_fill() -> None:
    sim = one_filled_host_of_two()
    submit(sim, 999, 0.3, "web", by="wendy", max_running=1, constraints=["hostname==host1"])
    submit(sim, 1, 1, "lab", by="eve", cpus=4, constraints=["hostname==host1"])
    for _ in range(20):
        sim.run(0.5)
        assert not holders(sim)


def test_a_new_leader_applies_the_default_limit() -> None:
    sim = among_teams(1)
    sim.masters[0].crash()
    sim.masters[0].start()
    flood = submit(sim, 9, 999, "lab", by="eve")
    sim.run(20)
    assert running(flood) == 3


def test_the_keys_of_a_team_share_its_part_of_max_frameworks() -> None:
    sim = among_teams(1, max_frameworks=4)
    for name in ("eve", "mallory", "eve", "mallory"):
        submit(sim, 1, 999, "lab", by=name, cpus=0.1)
        sim.run(0.5)
    assert len(sim.leader.cluster.frameworks) == 2
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann"), 1) == "finished"


# -- planted bugs

_BEGIN_HOLD = Preemption._begin_hold
PLANTED: dict[str, tuple[Callable[[], None], object, str, object]] = {
    "preemption-is-bounded": (hunted_work_finishes, Planner, "_is_spared", lambda *_: False),
    "wide-holds-yield": (
        a_wide_hold_yields,
        Preemption,
        "_begin_hold",
        lambda s, ctx, c, o, _: _BEGIN_HOLD(s, ctx, c, o, []),
    ),
    "idle-offers-are-bounded": (idle_offers_cost_little, IdleOffers, "charge", lambda *_: None),
    "no-team-fills-every-host": (complementary_shapes_leave_a_host, FilledHosts, "would_fill", lambda *_: False),
}


@pytest.mark.parametrize("found", PLANTED)
def test_a_scenario_passes_and_its_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, found: str) -> None:
    scenario, owner, name, bug = PLANTED[found]
    scenario()
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match=found):
        scenario()
