"""Jobs that own jobs, in a simulated cluster. With planted bugs."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.actors.master_parts.scheduling.offers import run
from mesos_actor.features.jobs.hosting.parents import Parents
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.testing import InvariantViolation
from tests.actors.master_parts.scheduling.quotas import quota
from tests.features.jobs.job_cluster import ask, outcome, rows, submission
from tests.repetitions import seeds
from tests.simulation.checks.elastic_scene import Scene, task
from tests.simulation.checks.sharing_scene import set_quotas


def driver(scene: Scene, workers: int = 2, by: str = "ann", **keys: Any) -> FrameworkId:
    service = task("workers", instances=workers, ports=1, shutdown_delay=0, update={"start_within": 4})
    return scene.job("driver", by=by, ports=1, service=[service], **keys)


def problems(scene: Scene, asker: str = "ann") -> list[str]:
    return [row["kind"] for row in rows(scene.sim, "problems", asker)]


@pytest.mark.slow
def test_drivers_take_turns_with_their_workers() -> None:
    scene = Scene(2, 2)
    jobs = [driver(scene, run_s=10) for _ in range(3)]
    assert scene.running(7) == {"driver": 1, "workers": 2}
    assert problems(scene) == []
    assert [outcome(scene.sim, job) for job in jobs] == ["finished"] * 3
    assert scene.launches == {"driver": 3, "workers": 6}
    assert scene.running(1) == {}


def test_status_names_the_workers_of_a_driver_that_would_fit_alone() -> None:
    scene = Scene(2)
    driver(scene)
    assert scene.running(70) == {}
    (problem,) = rows(scene.sim, "problems")
    assert "the minimum of its services: workers" in problem["text"]


def test_a_driver_gets_a_planned_start_among_short_tasks() -> None:
    scene = Scene(2, 2)
    scene.job("bob", 99, run_s=4)
    driver(scene)
    scene.sim.until(lambda: "driver" in scene.launches, 15)
    assert scene.running(0.3)["workers"] == 2


def test_elastic_workers_yield_to_another_driver_and_its_minimum() -> None:
    scene = Scene(3, 3)
    scene.job("bob", service=[task("grown", scale={"max": 9, "shell": "count", "interval": 1})])
    assert scene.running(4) == {"bob": 1, "grown": 5}
    driver(scene)
    assert scene.running(10) == {"bob": 1, "grown": 2, "driver": 1, "workers": 2}


@pytest.mark.parametrize("keys", [{"run_s": 3}, {"run_s": 3, "status": 1}, {"time_limit": 3}])
def test_workers_end_with_their_driver(keys: dict[str, Any]) -> None:
    scene = Scene(3)
    outcome(scene.sim, driver(scene, **keys))
    scene.sim.run(1)
    assert scene.launches["workers"] == 2
    assert not scene.sim.leader.cluster.frameworks


def test_a_new_leader_cancels_the_descendants_of_a_cancelled_job() -> None:
    scene = Scene(4, masters=3)
    top = scene.job("ann")
    driver(scene, parent=top)
    assert scene.running(1) == {"ann": 1, "driver": 1, "workers": 2}
    ask(scene.sim, Teardown(top, OperationId("cancel")))
    scene.crash_leader()
    assert scene.running(15) == {}
    assert "has ended" in ask(scene.sim, submission(scene.sim, "service", task("late", parent=top))).text


def test_a_retry_has_new_workers() -> None:
    scene = Scene(8)
    outcome(scene.sim, driver(scene, run_s=3, status=1, retries=1))
    assert scene.launches == {"driver": 2, "workers": 4}


@pytest.mark.slow
def test_a_failover_keeps_the_running_workers_and_the_waiting_driver() -> None:
    scene = Scene(2, 2, masters=3)
    driver(scene, run_s=15)
    second = driver(scene, run_s=2)
    scene.sim.run(4)
    scene.crash_leader()
    assert outcome(scene.sim, second) == "finished"
    assert scene.launches == {"driver": 2, "workers": 4}


def cut_off_driver(scene: Scene, for_s: float) -> None:
    job = driver(scene)
    assert scene.running(5) == {"driver": 1, "workers": 2}
    (entry,) = scene.sim.leader.cluster.frameworks[job].tasks.values()
    (agent,) = (agent for agent in scene.sim.agents if agent.agent_id == entry.agent_id)
    scene.sim.faults.isolate(agent, at_s=scene.sim.now_s, for_s=for_s)


@pytest.mark.slow
@pytest.mark.parametrize("has_failover", [False, True])
def test_workers_outlast_an_outage_of_their_drivers_host(has_failover: bool) -> None:
    scene = Scene(1, 1, 1, masters=3)
    cut_off_driver(scene, for_s=120)
    scene.sim.run(50)
    if has_failover:
        scene.crash_leader()

    assert scene.running(120) == {"driver": 1, "workers": 2}
    assert scene.launches == {"driver": 1, "workers": 2}


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "within_s"), [(6, 45), (4, 345)])
def test_a_lost_driver_starts_again_in_free_capacity_or_later_in_that_of_its_workers(hosts: int, within_s: int) -> None:
    scene = Scene(*[1] * hosts)
    cut_off_driver(scene, for_s=1_000)

    assert scene.running(within_s) == {"driver": 1, "workers": 2}
    assert scene.launches == {"driver": 2, "workers": 4}


@pytest.mark.parametrize("seed", seeds(0, 20))
def test_all_ends_well_whenever_a_leader_or_a_host_is_lost(seed: int) -> None:
    rng = random.Random(seed)
    scene = Scene(2, 2, 2, masters=3)
    jobs = [driver(scene, rng.randrange(4), rng.choice(("ann", "bob")), run_s=4) for _ in range(3)]
    scene.sim.run(rng.random() * 4)
    rng.choice(scene.sim.agents).host.crash()
    scene.sim.run(rng.choice((0.1, 30)))
    scene.crash_leader()
    scene.sim.run(10)
    scene.sim.calm()
    assert [outcome(scene.sim, job) for job in jobs] == ["finished"] * 3
    assert scene.running(2) == {}


@pytest.mark.parametrize(("cpus", "limit", "is_stuck"), [(2, 9, True), (4, 2, True), (3, 9, False)])
def test_status_names_drivers_that_hold_each_others_capacity(cpus: int, limit: int, is_stuck: bool) -> None:
    scene = Scene(cpus)
    set_quotas(scene.sim, quota("a", "", f"cpus:{limit}"))
    drivers = [scene.job("ann", role="a") for _ in range(2)]
    scene.job("bob")
    for job in drivers:
        scene.job("step", by="ann", role="a", parent=job)
    scene.sim.run(21)
    assert ("drivers-deadlocked" in problems(scene)) == is_stuck


@pytest.mark.parametrize(
    ("instances", "keys", "text"),
    [(2, {}, "has one driver"), (1, {"role": "b"}, r"service\[0\].role"), (1, {"cpu": 1}, r"service\[0\].cpu: unk")],
)
def test_invalid_workers_are_refused(instances: int, keys: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        Scene().job("ann", instances, service=[task("workers", **keys)])


@pytest.mark.parametrize(
    ("scenario", "owner", "name", "bug"),
    [
        (test_a_retry_has_new_workers, run, "divide", lambda _state, client, part: [(client, part)]),
        (test_a_retry_has_new_workers, Parents, "_kill_tasks", lambda *_: None),
        (test_drivers_take_turns_with_their_workers, Parents, "_cancel", lambda *_: None),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, scenario: Callable[[], None], owner: object, name: str, bug: object
) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match="workers-follow-their-driver"):
        scenario()
