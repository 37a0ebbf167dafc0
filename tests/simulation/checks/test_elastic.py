"""Elastic work yields for fair share and borrows guarantees, in a simulated cluster. With planted bugs."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor import Framework, Resources
from mesos_actor.actors.master_parts.scheduling.preemption.elastic_victims import ElasticPlanner, ElasticTasks
from mesos_actor.actors.master_parts.sharing.host_facts import MasterFacts
from mesos_actor.actors.master_parts.state import preferences
from mesos_actor.protocol.ids import Role
from mesos_actor.testing import InvariantViolation
from tests.actors.master_parts.scheduling.quotas import quota
from tests.features.jobs.job_cluster import instruct, submit
from tests.repetitions import seeds
from tests.simulation.checks.elastic_scene import GRACE_S, MIN_AGE_S, Scene, task
from tests.simulation.checks.sharing_scene import set_quotas
from tests.simulation.judge.scenes import promises_broken_in
from tests.simulation.lane_world import LaneWorld

SETTLED_S = MIN_AGE_S + GRACE_S + 3


@pytest.mark.parametrize("roles", [("a", "b"), ("a", "a"), ("a/x", "a")])
def test_a_newcomer_gets_half_after_the_minimum_age_and_the_grace(roles: tuple[str, str]) -> None:
    scene = Scene(3, 4)
    scene.job("ann", 20, role=roles[0], preemptible=True)
    scene.job("bob", 20, role=roles[1], preemptible=True)
    assert scene.running(MIN_AGE_S - 2) == {"ann": 7}
    assert scene.running(GRACE_S + 4) == {"ann": 4, "bob": 3}
    scene.sim.run(SETTLED_S)
    assert scene.launches == {"ann": 7, "bob": 3}


@pytest.mark.parametrize("earlier_calls", [0, 1])
def test_python_calls_get_capacity_whether_or_not_they_have_an_idle_worker(earlier_calls: int) -> None:
    world = LaneWorld(agents=2)
    world.submit(earlier_calls)
    world.sim.run(3)
    submit(world.sim, "batch", {"name": "ann", "task": [task("ann", instances=9)], "preemptible": True}, "ann")
    world.sim.run(3)

    world.submit(5)
    world.sim.run(40)
    assert len(world.errors) == earlier_calls
    world.finish(30)
    assert not world.lost()


@pytest.mark.slow
def test_python_calls_get_their_share_while_one_of_them_runs() -> None:
    world = LaneWorld(agents=4)
    world.submit(1, took_us=1_000_000_000)
    world.sim.run(3)
    submit(world.sim, "batch", {"name": "ann", "task": [task("ann", instances=9)], "preemptible": True}, "ann")
    world.sim.run(3)

    world.submit(2, took_us=1_000_000_000)
    world.sim.run(90)
    assert world.starts.total() == 2  # with a third call, the program would hold more than the batch


def scaled_over_all(scene: Scene, by: str = "ann") -> None:
    """Let a service grow until it holds every cpu."""
    submit(scene.sim, "service", task("web", ports=1, scale={"min": 1, "max": 9, "http": "/", "interval": 1}), by)
    scene.sim.run(3 * MIN_AGE_S)


@pytest.mark.slow
@pytest.mark.parametrize("by", ["ann", "bob"])
@pytest.mark.parametrize("is_preemptible", [False, True])
@pytest.mark.parametrize(
    ("keys", "count"), [({}, 1), ({"gpus": 1}, 1), ({"instances": 3, "gang": True}, 3), ({"cpus": 3}, 1)], ids=str
)
def test_no_job_waits_for_ever_beside_a_service_that_has_scaled_up(
    by: str, is_preemptible: bool, keys: dict[str, Any], count: int
) -> None:
    scene = Scene()
    scene.sim.add_agent("cpus:4;mem:4096;gpus:1;ports:[1000-1099]").gauge = 99
    scaled_over_all(scene)
    scene.job("train", by=by, preemptible=is_preemptible, **keys)

    assert scene.running(SETTLED_S)["train"] == count
    assert scene.running(3 * SETTLED_S)["train"] == scene.launches["train"] == count


def test_a_gang_above_its_share_gets_capacity_from_a_preemptible_batch_when_it_is_overdue() -> None:
    scene = Scene(4, overdue_after_ms=60_000)
    scene.job("ann", 20, preemptible=True)
    scene.job("bob", 4, gang=True)

    assert scene.running(50) == {"ann": 4}
    assert scene.running(10 + SETTLED_S) == {"bob": 4}


def test_nothing_else_is_killed_for_fairness() -> None:
    scene = Scene(6)
    scene.job("ann", 4)
    scene.job("spare", 2, by="ann", preemptible=True)
    scene.job("bob", 9)
    assert scene.running(SETTLED_S) == {"ann": 4, "bob": 2}


def test_no_task_is_preempted_for_its_own_user_or_a_larger_share() -> None:
    scene = Scene(4)
    scene.job("ann", 1, preemptible=True)
    scene.job("bob", 9)
    scene.job("more", by="ann")
    assert scene.running(SETTLED_S) == {"ann": 1, "bob": 3}


def test_an_unanswered_offer_does_not_count_towards_a_share() -> None:
    class Hoarder(Framework):
        roles = ("a",)

        def on_offers(self, offers: Any) -> None:
            pass

    scene = Scene(4)
    scene.job("ann", 2, role="a", preemptible=True)
    scene.job("bob", 3, role="b", constraints=["hostname==agent0"])
    scene.sim.add_agent("cpus:8;mem:4096")
    scene.sim.add_framework(Hoarder)
    assert scene.running(SETTLED_S) == {"ann": 2, "bob": 2}
    assert scene.launches.total() == 4


def test_weights_and_limits_count() -> None:
    scene = Scene(8)
    scene.sim.leader.scheduling.set_weight(Role("b"), 3_000)
    set_quotas(scene.sim, quota("b", "", "cpus:2"))
    scene.job("ann", 20, role="a", preemptible=True)
    scene.job("bob", 20, role="b")
    assert scene.running(SETTLED_S) == {"ann": 6, "bob": 2}
    set_quotas(scene.sim, quota("b", "", "cpus:8"))
    assert scene.running(SETTLED_S) == {"ann": 2, "bob": 6}
    assert scene.launches["ann"] == 8


def test_a_colleague_gets_half_of_the_teams_limit() -> None:
    scene = Scene(8)
    set_quotas(scene.sim, quota("a", "", "cpus:4"))
    scene.job("ann", 20, role="a", preemptible=True)
    scene.job("bob", 20, role="a")
    assert scene.running(SETTLED_S) == {"ann": 2, "bob": 2}


def test_the_largest_shares_are_preempted_first() -> None:
    scene = Scene(6, 6)
    scene.job("ann", 6, preemptible=True)
    scene.job("bob", 6, preemptible=True)
    scene.sim.run(MIN_AGE_S)
    scene.job("cid", 20)
    assert scene.running(SETTLED_S) == {"ann": 4, "bob": 4, "cid": 4}
    assert scene.launches.total() == 16


@pytest.mark.slow
@pytest.mark.parametrize("cpus", [1, 2])
def test_past_use_does_not_hand_the_capacity_back(cpus: int) -> None:
    scene = Scene(4, fair_share_half_life_ms=60_000)
    scene.job("bob", 4, run_s=100)
    scene.sim.run(101)
    scene.job("ann", 20, cpus=cpus, preemptible=True)
    scene.job("bob", 99, run_s=2)
    scene.sim.run(3 * SETTLED_S)
    assert scene.launches["ann"] == 4 // cpus
    assert scene.launches["bob"] > 24


def test_tasks_of_different_ages_do_not_wait_for_each_others_grace() -> None:
    scene = Scene(3, 3)
    scene.job("ann", 1, preemptible=True, kill_grace=20)
    scene.sim.run(MIN_AGE_S)
    scene.job("ann", 5, preemptible=True, kill_grace=20)
    scene.job("bob", 9)
    assert scene.running(MIN_AGE_S + 20 + 2) == {"ann": 3, "bob": 3}
    assert scene.launches["ann"] == 6


@pytest.mark.parametrize(("cpus", "wanted", "victims"), [(2, 2, 1), (2, 8, 2), (4, 4, 1), (4, 99, 2)])
def test_a_large_victim_frees_capacity_for_several_small_tasks(cpus: int, wanted: int, victims: int) -> None:
    scene = Scene(cpus, cpus, cpus, cpus)
    scene.job("ann", 4, preemptible=True, cpus=cpus)
    scene.sim.run(MIN_AGE_S)
    scene.job("bob", wanted)
    assert scene.running(GRACE_S + 5) == {"ann": 4 - victims, "bob": victims * cpus}
    assert scene.launches["ann"] == 4


def test_separate_jobs_share_one_grace_period() -> None:
    scene = Scene(8)
    scene.job("ann", 20, preemptible=True)
    for _ in range(3):
        scene.job("bob")
    assert scene.running(SETTLED_S - 1) == {"ann": 5, "bob": 3}
    assert scene.launches["ann"] == 8


@pytest.mark.parametrize(("ranks", "expected"), [(3, {"ann": 3, "bob": 3}), (4, {"ann": 6})])
def test_a_gang_gets_all_or_nothing(ranks: int, expected: dict[str, int]) -> None:
    scene = Scene(2, 2, 2)
    scene.job("ann", 20, preemptible=True)
    scene.job("bob", ranks, gang=True)
    assert scene.running(SETTLED_S) == expected
    assert scene.launches["ann"] == 6


@pytest.mark.slow
def test_a_new_leader_completes_a_preemption_without_further_victims() -> None:
    scene = Scene(3, 3, masters=3)
    scene.job("ann", 20, preemptible=True, kill_grace=15)
    scene.job("bob", 20)
    assert scene.running(MIN_AGE_S + 2) == {"ann": 3}
    scene.crash_leader()
    assert scene.running(20) == {"ann": 3, "bob": 3}
    assert scene.launches["ann"] == 6


def scaling(minimum: int) -> dict[str, Any]:
    return task("web", scale={"min": minimum, "max": 9, "shell": "count", "interval": 1})


@pytest.mark.slow
def test_a_service_yields_down_to_its_present_minimum_and_grows_again() -> None:
    scene = Scene(4, 4)
    service = submit(scene.sim, "service", scaling(6))
    assert scene.running(MIN_AGE_S) == {"web": 8}
    scene.job("bob", 4, run_s=25)
    assert scene.running(SETTLED_S) == {"web": 6, "bob": 2}
    instruct(scene.sim, service, "apply", spec=scaling(1))
    assert scene.running(SETTLED_S) == {"web": 4, "bob": 4}
    assert scene.running(25) == {"web": 8}
    assert scene.launches["web"] == 12


@pytest.mark.slow
@pytest.mark.parametrize(
    ("update", "update_age_s", "is_service"),
    [
        ({}, 0, True),
        ({}, 10, False),
        ({"healthy_after": "20s", "parallel": 2}, 10, True),
        ({"order": "stop-first"}, 4, False),
        ({"order": "stop-first", "healthy_after": "20s", "parallel": 2}, 0, True),
    ],
    ids=str,
)
def test_an_update_ends_although_a_newcomer_takes_half(
    update: dict[str, Any], update_age_s: int, is_service: bool
) -> None:
    """A replacement may take preemptible capacity, and fair share takes that capacity back. The two must not take
    turns."""
    scene = Scene(6)
    service = submit(scene.sim, "service", scaling(1))
    assert scene.running(MIN_AGE_S) == {"web": 6}
    instruct(scene.sim, service, "apply", spec={**scaling(1), "env": {"VERSION": "2"}, "update": update})
    scene.sim.run(update_age_s)

    if is_service:
        submit(scene.sim, "service", task("bob", scale={"max": 3, "shell": "count", "interval": 1}), "bob")
    else:
        scene.job("bob", 3)

    assert scene.running(120) == {"web": 3, "bob": 3}
    assert instruct(scene.sim, service)["update"]["done"]
    assert scene.launches.total() <= 3 * 6, "each cpu may change hands twice"


@pytest.mark.slow
@pytest.mark.parametrize("keys", [{}, {"scale_down": "highest"}], ids=str)
def test_a_preempted_replacement_costs_one_instance_beside_a_batch_that_keeps_its_capacity(
    keys: dict[str, Any],
) -> None:
    scene = Scene(6)
    service = submit(scene.sim, "service", {**scaling(1), **keys})
    scene.sim.run(MIN_AGE_S)
    update = {"healthy_after": "30s"}
    instruct(scene.sim, service, "apply", spec={**scaling(1), **keys, "env": {"VERSION": "2"}, "update": update})
    scene.sim.run(25)
    scene.job("bob", 6)

    fewest = min(scene.running(5)["web"] for _ in range(30))

    assert fewest >= 2, "half of the cluster is its share, and one of these three is being replaced"
    assert instruct(scene.sim, service)["update"]["done"]


@pytest.mark.slow
@pytest.mark.parametrize("is_rollback", [False, True])
@pytest.mark.parametrize(("cpus", "instances", "parallel"), [(6, 4, 1), (6, 4, 2), (6, 3, 1)])
def test_a_rollout_ends_although_the_service_has_no_instance_to_give_up(
    cpus: int, instances: int, parallel: int, is_rollback: bool
) -> None:
    """The service's share has no capacity for a replacement, and the other service would never end."""
    scene = Scene(cpus)
    spec = scaling(instances) | {"update": {"healthy_after": "20s", "parallel": parallel, "max_failures": 1}}
    spec["scale"]["max"] = instances
    service = submit(scene.sim, "service", spec)
    scene.sim.run(25)

    instruct(scene.sim, service, "apply", spec=spec | {"command": task("new")["command"]})
    if is_rollback:  # the first new instances become healthy, and the next one fails
        scene.sim.run(10)
        scene.broken.add("new")
        scene.sim.run(16)
    submit(scene.sim, "service", task("bob", scale={"max": 9, "shell": "count", "interval": 1}), "bob")

    assert scene.running(220) == {"web": instances, "bob": cpus - instances}
    update = instruct(scene.sim, service)["update"]
    assert update["done"]
    assert bool(update["failure"]) == is_rollback
    assert scene.launches["web"] + scene.launches["new"] <= 3 * instances, "a replacement is preempted at most once"


@pytest.mark.slow
def test_a_preempted_replacement_does_not_wait_for_the_metric() -> None:
    scene = Scene(6)
    service = submit(scene.sim, "service", scaling(1))
    scene.sim.run(MIN_AGE_S)
    update = {"healthy_after": "30s"}
    instruct(scene.sim, service, "apply", spec={**scaling(1), "env": {"VERSION": "2"}, "update": update})
    scene.sim.run(25)
    scene.sim.agents[0].gauge = None
    scene.job("bob", 6, preemptible=True)

    assert scene.running(150)["web"] >= 2
    assert instruct(scene.sim, service)["update"]["done"]


@pytest.mark.slow
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_rollback_ends_although_spare_instances_have_filled_its_capacity(order: str) -> None:
    scene = Scene(6, masters=3)
    spec = scaling(1) | {"update": {"healthy_after": "20s", "max_failures": 1, "order": order}}
    service = submit(scene.sim, "service", spec)
    scene.sim.run(25)
    instruct(scene.sim, service, "apply", spec=spec | {"command": task("new")["command"]})
    scene.sim.run(25)

    # The rollback backs off, while a new leader lets the service grow again.
    scene.broken = {"new", "web"}
    scene.sim.run(40)
    scene.broken = set()
    scene.crash_leader()

    assert scene.running(150) == {"web": 6}
    update = instruct(scene.sim, service)["update"]
    assert update["failure"]
    assert update["done"]


@pytest.mark.slow
def test_a_rollback_that_has_failed_for_a_while_preempts_again_after_a_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.features.jobs.service.state.PAUSE_US", 120_000_000)
    scene = Scene(4)
    spec = task("web", instances=3, update={"healthy_after": "20s", "max_failures": 1})
    service = submit(scene.sim, "service", spec)
    scene.job("bob", 9, preemptible=True)
    scene.sim.run(25)
    instruct(scene.sim, service, "apply", spec=spec | {"command": task("new")["command"]})
    scene.sim.run(10)
    scene.broken = {"new", "web"}
    scene.sim.run(40)
    scene.broken = set()

    launches = scene.launches.copy()
    scene.sim.run(60)
    assert scene.launches == launches
    assert not instruct(scene.sim, service)["update"]["done"]

    assert scene.running(100) == {"web": 3, "bob": 1}
    assert instruct(scene.sim, service)["update"]["done"]


@pytest.mark.slow
@pytest.mark.parametrize("canaries", [1, 2, 3])
def test_a_service_that_fills_the_cluster_frees_capacity_for_all_its_canaries(canaries: int) -> None:
    scene = Scene(6)
    service = submit(scene.sim, "service", scaling(1))
    scene.sim.run(25)
    instruct(scene.sim, service, "apply", spec=scaling(1) | {"env": {"VERSION": "2"}, "update": {"canary": canaries}})
    scene.sim.run(40)

    assert instruct(scene.sim, service)["update"]["healthy_updated"] == canaries


@pytest.mark.slow
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("is_rollback", [False, True])
def test_an_update_gives_up_no_instance_of_min_instances(order: str, is_rollback: bool) -> None:
    scene = Scene(6)
    spec = scaling(1) | {"min_instances": 4, "update": {"healthy_after": "20s", "order": order}}
    service = submit(scene.sim, "service", spec)
    scene.sim.run(25)
    instruct(scene.sim, service, "apply", spec=spec | {"command": task("new")["command"]})
    scene.sim.run(20)
    scene.job("bob", 6, preemptible=True)
    if is_rollback:
        scene.broken.add("new")

    assert min(scene.running(2)["web"] for _ in range(120)) == 4
    update = instruct(scene.sim, service)["update"]
    assert update["done"]
    assert bool(update["failure"]) == is_rollback


@pytest.mark.slow
def test_a_service_yields_beside_a_planned_start() -> None:
    scene = Scene(9)
    scene.job("first", by="cid", cpus=3, run_s=30, time_limit=31)
    submit(scene.sim, "service", task("web", scale={"max": 5, "shell": "count", "interval": 1}))
    scene.sim.run(MIN_AGE_S)
    scene.job("wide", by="cid", cpus=4)
    scene.job("later", by="cid")
    scene.job("bob", 2)
    assert scene.running(SETTLED_S) == {"first": 1, "later": 1, "web": 2, "bob": 2}
    assert scene.running(15) == {"wide": 1, "later": 1, "web": 2, "bob": 2}


def test_a_planned_start_keeps_its_capacity() -> None:
    scene = Scene(5)
    scene.job("first", 1, cpus=2, run_s=20, time_limit=21)
    scene.job("ann", 2, run_s=20, time_limit=21, preemptible=True)
    scene.job("wide", cpus=5)
    scene.job("bob", 9)
    assert scene.running(22) == {"wide": 1}


# -- guarantees


def lent() -> Scene:
    scene = Scene(4, 4)
    set_quotas(scene.sim, quota("g", "cpus:4;mem:512"))
    scene.job("ann", 20, role="a", preemptible=True)
    assert scene.running(1) == {"ann": 8}
    return scene


def test_an_idle_guarantee_is_lent_and_returns_at_any_age() -> None:
    scene = lent()
    scene.job("gil", 4, role="g")
    assert scene.running(GRACE_S + 0.5) == {"ann": 4, "gil": 4}


@pytest.mark.slow
def test_lending_costs_a_third_team_nothing() -> None:
    scene = lent()
    scene.job("bob", 20, role="b")
    assert scene.running(SETTLED_S) == {"ann": 4, "bob": 4}
    scene.job("gil", 4, role="g")
    assert scene.running(SETTLED_S) == {"bob": 4, "gil": 4}
    assert scene.launches.total() == 16


def test_a_framework_without_declared_demand_gets_its_guarantee_back() -> None:
    class Undeclared(Framework):
        roles = ("g",)

        def on_offers(self, offers: Any) -> None:
            self.decline(offers)

    scene = lent()
    scene.sim.add_framework(Undeclared)
    assert scene.running(SETTLED_S) == {"ann": 4}
    assert scene.launches["ann"] == 8


def test_a_minimum_that_borrows_a_guarantee_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    def start_service() -> dict[str, int]:
        scene = Scene(4)
        set_quotas(scene.sim, quota("g", "cpus:3"))
        submit(scene.sim, "service", task("web", role="a", cpus=1, scale={"min": 2, "max": 4, "cpu": 0.5}))
        return scene.running(2)

    assert start_service() == {"web": 1}

    monkeypatch.setattr(MasterFacts, "minimum_held", lambda *_: Resources())
    with pytest.raises(InvariantViolation, match="quotas-hold"):
        start_service()


def test_nothing_within_a_guarantee_yields() -> None:
    scene = Scene(8)
    set_quotas(scene.sim, quota("a", "cpus:6;mem:512"))
    scene.job("ann", 20, role="a", preemptible=True)
    scene.job("bob", 20, role="b")
    assert scene.running(SETTLED_S) == {"ann": 6, "bob": 2}
    assert scene.launches["ann"] == 8


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 40))
def test_any_mix_of_endless_work_comes_to_rest(seed: int) -> None:
    rng = random.Random(seed)
    scene = Scene(*(rng.randint(3, 6) for _ in range(3)), fair_share_half_life_ms=30_000)
    if rng.random() < 0.5:
        set_quotas(scene.sim, quota("a", "cpus:3;mem:512"), quota("b", "", "cpus:6"))

    for number in range(5):
        is_gang = rng.random() < 0.2
        scene.job(
            f"job{number}",
            2 if is_gang else rng.randint(1, 12),
            by=rng.choice(("ann", "bob")),
            role=rng.choice(("a", "b", "b/x", "c")),
            cpus=rng.randint(1, 3),
            mem=rng.choice((32, 32, 1_500)),
            gang=is_gang,
            preemptible=rng.random() < 0.8,
        )
        scene.sim.run(rng.randrange(5))

    scene.sim.run(6 * SETTLED_S)
    launches = scene.launches.copy()
    scene.sim.run(4 * SETTLED_S)
    assert scene.launches == launches


@pytest.mark.parametrize(
    ("scenario", "owner", "name", "result"),
    [
        (test_nothing_else_is_killed_for_fairness, preferences, "min_tasks_of", 0),
        (test_nothing_else_is_killed_for_fairness, ElasticTasks, "has_min_age", True),
        (test_a_service_yields_down_to_its_present_minimum_and_grows_again, MasterFacts, "unyielding_tasks", ()),
        (test_no_task_is_preempted_for_its_own_user_or_a_larger_share, ElasticPlanner, "_is_richer", True),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, scenario: Callable[[], None], owner: object, name: str, result: object
) -> None:
    monkeypatch.setattr(owner, name, lambda *_: result)
    assert "kills-have-causes" in promises_broken_in(scenario, for_s=10)
