"""Quotas, preemption, gangs and planned starts in a simulated cluster, and a planted bug for each invariant of
sharing."""

import random
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from mesos_actor.actors.framework import Framework, command_task, executor_task
from mesos_actor.actors.master_parts.scheduling import PreemptionSearch
from mesos_actor.actors.master_parts.scheduling.preemption.elastic_victims import ElasticPlanner
from mesos_actor.actors.master_parts.scheduling.preemption.victims import VictimPlanner
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import Meter
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.sharing import gang_launches as gang_ranks
from mesos_actor.actors.master_parts.sharing.gang_launches import GangLaunches
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import ExecutorId, Role
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, Demand, ExecutorInfo, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import InvariantViolation, Run, SimCluster, cluster
from tests.actors.master_parts.scheduling.quotas import quota
from tests.repetitions import thorough
from tests.simulation.checks.sharing_scene import Stubborn, outcome, preempted, running, set_quotas, submit
from tests.simulation.judge.scenes import promises_broken_in


def full(role: str = "flood", seconds: float = 1_000, by: str = "", **options: Any) -> tuple[SimCluster, SimFramework]:
    """Two agents of four cpus, which one batch fills."""
    sim = cluster(agents=2, **options)
    flood = submit(sim, 12, seconds, role, by=by)
    sim.until(lambda: running(flood) == 8)
    return sim, flood


# -- quotas and preemption


def a_guarantee_is_kept_free() -> None:
    sim = cluster(agents=2)
    set_quotas(sim, quota("web", "cpus:2;mem:64"), quota("small", limits="cpus:1"))
    small = submit(sim, 9, 1_000, "small")
    sim.run(1)
    flood = submit(sim, 20, 1_000, "flood")
    sim.run(5)
    assert running(small) == 1
    assert running(flood) == 5
    assert outcome(sim, submit(sim, 2, 0.1, "web"), 0.5) == "finished"
    assert preempted(flood) == 0


def a_guarantee_preempts_only_what_it_needs_and_never_another_guarantee() -> None:
    sim, flood = full(seconds=60)
    set_quotas(sim, quota("flood", "cpus:5"), quota("web", "cpus:8"))
    web = submit(sim, 8, 20, "web")
    sim.until(lambda: running(web) == 3, 1)
    sim.run(15)
    assert running(web) == 3
    assert running(flood) == 5
    assert preempted(flood) == 3
    assert preempted(web) == 0
    assert "CONTAINER_PREEMPTED" in next(status.message for status in flood.statuses if status.is_preempted)
    assert outcome(sim, flood, 400) == "finished"  # it has no retries


def an_offer_does_not_put_a_task_above_its_guarantee() -> None:
    sim = cluster(agents=2)
    set_quotas(sim, quota("ads", "cpus:4"), quota("lab", "cpus:1"))
    ads = submit(sim, 1, 999, "ads", cpus=3.5, constraints=["hostname==agent0"])
    sim.until(lambda: running(ads) == 1)
    sim.add_framework(Silent)
    sim.until(lambda: any(one.offer.hostname == "agent1" for one in sim.leader.offers.all()))
    lab = submit(sim, 1, 999, "lab", constraints=["hostname==agent0"])
    sim.run(1)
    assert running(lab) == 0
    assert preempted(ads) == 0


class Silent(Framework):
    """Answers no offer."""

    roles = ("ads",)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        pass


def a_priority_counts_only_in_its_team() -> None:
    sim, flood = full("*", by="ann")
    stranger = submit(sim, 1, 1, priority=1_000, by="bob")
    sim.run(5)
    assert running(stranger) == 0
    assert preempted(flood) == 0
    urgent = submit(sim, 1, 2, priority=1, by="ann", cpus=3)
    assert outcome(sim, urgent, 3) == "finished"
    assert preempted(flood) == 3


def test_a_victim_has_its_grace_period_up_to_the_limit_and_its_place_is_kept() -> None:
    def runs(launch: Any) -> Run:
        return Run(duration_us=None, ignores_term=True)

    sim = cluster(agents=1, runs=runs, master={"preemption_max_grace_ms": 8_000})
    quick, slow = submit(sim, 2, 1, "a", kill_grace="1s"), submit(sim, 2, 1, "a", kill_grace="1h")
    sim.run(1)
    submit(sim, 9, 1, "other")
    set_quotas(sim, quota("web", "cpus:4"))
    started_s, web = sim.now_s, submit(sim, 1, 1, "web", cpus=4)
    sim.until(lambda: running(web) == 1, 9)
    assert sim.now_s - started_s > 8
    assert preempted(quick) == 2
    assert preempted(slow) == 2


@pytest.mark.parametrize("claimant_s", [1, 999])
def test_the_limit_on_a_victims_grace_outlasts_the_claim(claimant_s: int) -> None:
    def runs(launch: Any) -> Run:
        return Run(duration_us=int(float(launch.command.argv[-1]) * 1e6), ignores_term=True)

    sim = cluster(agents=1, runs=runs, master={"preemption_max_grace_ms": 8_000})
    victim = submit(sim, 1, 999, "spark", kill_grace="1h")
    sim.run(1)
    set_quotas(sim, quota("ml", "cpus:4"))
    claimant = submit(sim, 99, claimant_s, "ml")
    sim.run(3)
    claimant.crash()
    sim.run(7)
    assert preempted(victim) == 1


def test_a_service_preempts_for_its_instances_only_where_they_may_run_and_is_preempted_without_failing() -> None:
    sim, flood = full("*", by="ann")
    spec = {"name": "s", "command": ["sleep", "9999"], "mem": 32, "instances": 2, "priority": 5}
    service = sim.add_framework(
        lambda: Service(service_spec(spec | {"constraints": ["hostname==agent1"]})), principal="ann"
    )
    sim.run(5)
    assert running(service) == 2
    assert preempted(flood) == 2
    assert outcome(sim, submit(sim, 2, 1, priority=9, by="ann", cpus=4), 3) == "finished"
    sim.run(1)
    assert running(service) == 2
    assert preempted(service) == 2


def test_the_lowest_priority_goes_first_and_a_siblings_guarantee_counts_under_a_limit() -> None:
    sim = cluster(agents=1, resources="cpus:8;mem:1024")
    set_quotas(sim, quota("eng", limits="cpus:4"))
    low = submit(sim, 2, 999, "eng/batch", -1, "ann")
    sim.run(1)
    high, other = submit(sim, 2, 999, "eng/batch", 1, "ann"), submit(sim, 2, 999, "ops")
    sim.run(1)
    set_quotas(sim, quota("eng/web", "cpus:2"))
    web = submit(sim, 2, 999, "eng/web")
    sim.run(5)
    assert [running(one) for one in (low, high, other, web)] == [0, 2, 2, 2]
    assert [preempted(one) for one in (low, high, other)] == [2, 0, 0]


def test_a_task_is_preempted_with_its_sidecar() -> None:
    sim = cluster(agents=1)
    sidecar = {"name": "side", "command": ["sleep", "999"], "cpus": 3, "mem": 32}
    pod = submit(sim, 1, 10, by="ann", sidecar=[sidecar])
    sim.until(lambda: running(pod) == 2)
    assert outcome(sim, submit(sim, 1, 1, priority=1, by="ann", cpus=4), 2) == "finished"
    assert outcome(sim, pod, 20) == "finished"
    assert preempted(pod) == 1


class Squatter(Framework):
    """Takes an agent with one task of a Stubborn executor."""

    def __init__(self, executor_cpus: float) -> None:
        self.executor_cpus = executor_cpus

    def on_offers(self, offers: Sequence[Offer]) -> None:
        info = ExecutorInfo(ExecutorId("e"), Command(("e",)), Resources.of(cpus=self.executor_cpus, mem=1), 3_600_000)
        self.accept(offers[0], [executor_task("t", info, Resources.of(cpus=4 - self.executor_cpus, mem=1))])
        self.suppress()


@pytest.mark.parametrize("executor_cpus", [0, 4])
def test_a_custom_executor_cannot_escape_preemption(executor_cpus: float) -> None:
    sim = cluster(agents=1, master={"preemption_max_grace_ms": 5_000})
    sim.add_executor("e", Stubborn)
    squatter = sim.add_framework(lambda: Squatter(executor_cpus))
    sim.until(lambda: running(squatter) == 1)
    set_quotas(sim, quota("web", "cpus:1"), quota("other", limits="gpus:1"))
    web = submit(sim, 1, 1, "web")
    sim.run(1)
    sim.add_agent("gpus:1;mem:1")  # a new kind, while the victim is ending
    submit(sim, 1, 1, priority=1)
    assert outcome(sim, web, 6) == "finished"
    assert preempted(squatter) == 1


def test_a_planned_start_ends_with_its_framework() -> None:
    sim = cluster(agents=1)
    submit(sim, 1, 9_999, "long")
    small = submit(sim, 9_999, 0.1, "small")
    large = sim.add_framework(lambda: Tease(4), start=False)
    sim.run(0.5)
    large.start()
    sim.run(4)
    assert running(small) == 0
    large.crash()
    sim.until(lambda: running(small) == 3, 1)


class Tease(Framework):
    """Declares demand and uses nothing."""

    priority = 9

    def __init__(self, cpus: int = 1) -> None:
        self.cpus = cpus

    def on_registered(self, framework_id: str) -> None:
        self.request_demand([Demand(Role("*"), Resources.of(cpus=self.cpus), 1)])

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.decline(offers, 1, "no")


def test_preemptions_that_are_not_used_become_rare() -> None:
    sim, flood = full("*", by="ann")
    sim.add_framework(Tease, principal="ann")
    sim.run(120)
    assert 1 <= preempted(flood) <= 7


# -- gangs


def gangs_never_deadlock(seed: int = 0) -> None:
    rng, sim = random.Random(seed), cluster(agents=3, seed=seed)
    small = submit(sim, 150, rng.choice((0.7, 3)), "small")
    gangs = [submit(sim, rng.randrange(4, 7), 3, f"r{number}", gang=True, cpus=2) for number in range(3)]
    for mine in (*gangs, small):
        assert outcome(sim, mine, 300) == "finished"
    for mine in gangs:
        started = [status.timestamp_us for status in mine.statuses if status.state is TaskState.RUNNING]
        assert max(started) - min(started) < 100_000


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *thorough([2, 3])])
def test_gangs_never_deadlock(seed: int) -> None:
    gangs_never_deadlock(seed)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_gang_runs_again_as_a_whole_after_an_agent_is_lost(restarts: bool) -> None:
    sim = cluster(agents=4, master={"reregister_window_ms": 2_000})
    gang = submit(sim, 3, 30, gang=True, constraints=["hostname:UNIQUE"])
    sim.until(lambda: running(gang) == 3)
    if restarts:
        gang.crash()
        gang.start()
    used = {task.agent_id for task in gang.framework.tasks.values()} or {one.agent_id for one in gang.statuses}
    next(agent for agent in sim.agents if agent.agent_id in used).crash()
    assert outcome(sim, gang, 60) == "finished"
    ends = [(status.task_id.count("."), status.state) for status in gang.statuses if status.state in TERMINAL]
    assert sorted(ends) == [(1, TaskState.KILLED)] * 2 + [(2, TaskState.FINISHED)] * 3


class Pair(Framework):
    """Launches a gang of two tasks with these cpus."""

    def __init__(self, cpus: int) -> None:
        self.cpus = (1, cpus)

    def on_registered(self, framework_id: str) -> None:
        self.request_demand([Demand(Role("*"), Resources.of(cpus=1), 2, spread=True, gang=True)])

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.suppress()
        tasks = [command_task(f"t{n}", ["sleep", "99"], Resources.of(cpus=cpus)) for n, cpus in enumerate(self.cpus)]
        self.accept_gang(zip(offers, ([task] for task in tasks), strict=True), start_timeout_s=5)


def one_invalid_task_refuses_the_gang() -> None:
    sim = cluster(agents=2)
    pair = sim.add_framework(lambda: Pair(9))
    sim.run(2)
    assert pair.states("t0") == [TaskState.ERROR]
    assert pair.states("t1") == [TaskState.ERROR]
    assert not sim.in_use() and not len(sim.leader.offers)


def a_gang_is_told_its_ranks() -> None:
    sim, told = cluster(agents=2, resources="cpus:4;mem:1024;ports:[100-109]"), list[dict[str, str]]()
    sim.world.listen(
        LaunchContainer,
        lambda *event: told.append(next(one for one in event if isinstance(one, LaunchContainer)).command.env),
    )
    sidecar = [{"name": "s", "command": ["sleep", "9"], "cpus": 0.1}]
    assert outcome(sim, submit(sim, 3, 1, gang=True, cpus=1.5, ports=1, sidecar=sidecar), 30) == "finished"

    fields = ("RANK", "SIZE", "LOCAL_RANK", "LOCAL_SIZE")
    found = sorted("".join(env[f"MESOS_ACTOR_GANG_{field}"] for field in fields) for env in told)
    assert found[::2] == found[1::2] and " ".join(found[::2]) in ("0302 1312 2301", "0301 1302 2312")
    for env in told:
        rank = env["MESOS_ACTOR_GANG_RANK"]
        assert env.get("MESOS_ACTOR_INDEX", rank) == rank
        assert "PORT0" not in env or env["MESOS_ACTOR_GANG_PORTS"].split(",")[int(rank)] == env["PORT0"]


def test_a_gang_whose_addresses_do_not_fit_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gang_ranks, "MAX_ADDED_BYTES", 5)
    sim = cluster(agents=2)
    pair = sim.add_framework(lambda: Pair(1))
    sim.run(2)
    assert ["addresses are too long" in status.message for status in pair.statuses] == [True] * 2


def test_a_gang_that_does_not_start_in_time_is_killed() -> None:
    sim = cluster(agents=2)
    sim.run(1)
    sim.agents[1].host.pause(8_000_000)
    pair = sim.add_framework(lambda: Pair(1))
    sim.run(4)
    assert running(pair) == 1
    sim.run(2)
    assert running(pair) == 0
    sim.run(10)
    assert [pair.states("t0")[-1], pair.states("t1")[-1]] == [TaskState.KILLED] * 2


def test_a_gang_preempts_for_all_of_its_tasks_or_not_at_all() -> None:
    sim, flood = full("*", by="ann")
    submit(sim, 3, 1, priority=1, by="ann", gang=True, cpus=3)
    sim.run(5)
    assert preempted(flood) == 0
    assert outcome(sim, submit(sim, 2, 1, priority=2, by="ann", gang=True, cpus=3), 3) == "finished"
    assert preempted(flood) == 6


# -- waiting


@pytest.mark.slow
def test_larger_tasks_reach_their_fair_share_of_gpus() -> None:
    sim = cluster(agents=2, resources="cpus:4;mem:1024;gpus:4")
    for seconds in (3.1, 3.7, 4.3, 4.7, 5.3, 5.9, 6.1, 6.7):  # so that two GPUs are seldom free at once
        submit(sim, 99, seconds, "small", cpus=0.1, gpus=1, max_running=1)
    sim.run(1)
    large = submit(sim, 99, 5, "large", cpus=0.1, gpus=2)
    sim.run(40)
    counts = []
    for _ in range(40):
        sim.run(0.51)
        counts.append(running(large))
    assert 1.8 <= sum(counts) / len(counts) <= 2.2


def a_large_share_is_not_starved() -> None:
    sim = cluster(agents=1, master={"overdue_after_ms": 1_000})
    submit(sim, 3, 9_999, "big")
    sim.run(1)
    submit(sim, 300, 0.5, "small")
    sim.run(1)
    assert outcome(sim, submit(sim, 1, 0.1, "big"), 20) == "finished"


def test_small_tasks_do_not_starve_a_large_one() -> None:
    sim = cluster(agents=1)
    floods = [submit(sim, 200, seconds, "flood", max_running=2) for seconds in (0.7, 1.1, 1.3)]
    sim.run(2)
    large = submit(sim, 1, 1, "large", cpus=4)
    sim.run(5)
    assert large.ended
    assert all(running(flood) or preempted(flood) == 0 for flood in floods)


@pytest.mark.parametrize(("count", "fields"), [(1, {"cpus": 5}), (1, {"constraints": ["a==b"]}), (5, {"gang": True})])
def test_a_higher_priority_that_can_run_nowhere_prevents_no_planned_start(count: int, fields: dict[str, Any]) -> None:
    sim = cluster(agents=1)
    submit(sim, count, 1, "large", priority=1, by="ann", **fields)
    for seconds in (0.7, 1.1, 1.3):
        submit(sim, 200, seconds, "flood", max_running=2)
    sim.run(2)
    large = submit(sim, 1, 1, "large", by="ann", cpus=4)
    sim.until(lambda: large.ended, 15)


@pytest.mark.slow
def test_a_planned_start_and_the_tasks_of_its_role_stay_within_its_limit_together() -> None:
    sim = cluster(agents=2)
    set_quotas(sim, quota("limited", limits="cpus:4"))
    submit(sim, 2, 9_999, "busy", constraints=["hostname:UNIQUE"])
    sim.run(1)
    busy = submit(sim, 999, 0.9, "busy")
    sim.run(1)
    submit(sim, 1, 1, "limited", cpus=4)
    sim.run(12)
    assert running(busy) == 3
    other = submit(sim, 9, 9_999, "limited")
    sim.run(5)
    # the planned job needs all of the limit
    assert running(other) == 0
    assert running(busy) == 3


@pytest.mark.slow
def test_limits_of_a_principal() -> None:
    sim = cluster(agents=3, master={"max_tasks_per_principal": 2, "max_offers_per_principal": 1})
    batches = [submit(sim, 60, 0.01, by="ann") for _ in range(2)]
    most = [0, 0]

    def ended() -> bool:
        most[0] = max(most[0], sum(len(one.tasks) for one in sim.leader.cluster.frameworks.values()))
        most[1] = max(most[1], len(sim.leader.offers))
        return all(one.ended for one in batches)

    sim.until(ended, 300)
    assert most == [2, 1]
    assert [one.framework.state.outcome for one in batches] == ["finished"] * 2


# -- planted bugs

PLANTED: list[tuple[Callable[[], None], str, object, str, object]] = [
    (a_guarantee_is_kept_free, "quotas-hold: .* above", Meter, "free_capacity", lambda self, depth=0: 1 << 40),
    (
        a_guarantee_is_kept_free,
        "quotas-hold: .* guarantees need",
        Meter,
        "free_capacity",
        lambda m, depth=0: m.limit - m.consumed,
    ),
    (
        gangs_never_deadlock,
        "gangs-are-whole: .* is offered",
        PendingDemand,
        "missing_counts",
        property(lambda wanted: [1]),
    ),
    (one_invalid_task_refuses_the_gang, "gangs-are-whole: .* only", GangLaunches, "_refusal", lambda *_: None),
    (a_gang_is_told_its_ranks, "gangs-know-their-peers", GangLaunches, "_host_of", lambda *_: "elsewhere"),
]
AGAINST_PROMISES: list[tuple[Callable[[], None], str, object, str, object]] = [
    (
        a_guarantee_preempts_only_what_it_needs_and_never_another_guarantee,
        "kills-have-causes",
        VictimPlanner,
        "_is_victim",
        lambda self, holder, by_use=False: True,
    ),
    (a_large_share_is_not_starved, "turns-are-kept", SchedulingState, "preferred", lambda state: ()),
]


@pytest.mark.parametrize(
    "scenario", dict.fromkeys(case[0] for case in PLANTED + AGAINST_PROMISES), ids=lambda scenario: scenario.__name__
)
def test_without_a_bug(scenario: Callable[[], None]) -> None:
    scenario()


@pytest.mark.parametrize(("scenario", "found", "owner", "name", "bug"), PLANTED, ids=[one[1] for one in PLANTED])
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, scenario: Callable[[], None], found: str, owner: object, name: str, bug: object
) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match=found):
        scenario()


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "promise", "owner", "name", "bug"), AGAINST_PROMISES)
def test_a_planted_bug_breaks_a_promise(
    monkeypatch: pytest.MonkeyPatch, scenario: Callable[[], None], promise: str, owner: object, name: str, bug: object
) -> None:
    monkeypatch.setattr(owner, name, bug)
    assert promise in promises_broken_in(scenario)


def test_a_priority_that_counts_against_strangers_breaks_a_promise(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two rules keep a stranger's work safe, so both must be broken."""
    a_priority_counts_only_in_its_team()
    monkeypatch.setattr(SchedulingState, "priority_group", lambda *_: 0)
    monkeypatch.setattr(VictimPlanner, "_yields_to_priority", ElasticPlanner._yields_to_priority)

    assert "kills-have-causes" in promises_broken_in(a_priority_counts_only_in_its_team)


def test_an_offer_that_counts_against_a_guarantee_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The judge cannot know what the framework that holds the offer may claim, so the scenario itself must tell."""
    an_offer_does_not_put_a_task_above_its_guarantee()
    monkeypatch.setattr(PreemptionSearch, "_offered", lambda *_: 0)

    with pytest.raises(AssertionError, match=r"1 == 0\n.*where 1 = running"):
        an_offer_does_not_put_a_task_above_its_guarantee()
