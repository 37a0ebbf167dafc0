"""Updates of services that the cluster hosts, with real checks and sidecars, while leaders change."""

import os
import random
from typing import Any

import pytest

from mesos_actor.actors.master_parts.state.disruption_budget import DisruptionBudget
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, submit
from tests.simulation.cluster.drain_scene import drain, fewest, load, rows, serve, start

CHECK = {"tcp": True, "port": 80, "delay": 0, "interval": 1, "consecutive_failures": 1}


def web(sick: str = "", **more: Any) -> dict[str, Any]:
    """`sick`: the part, `main` or `side`, that fails its check from some seconds after its first probe."""
    check = {**CHECK, "consecutive_failures": 1_000}
    side = {"name": "side", "shell": "sleep 100000", "health_check": check, "env": {"SICK": str(sick == "side")}}
    main = {"name": "web", "shell": "sleep 100000", "instances": 5, "cpus": 0.1, "readiness_check": CHECK}
    return {**main, "sidecar": [side], "env": {"SICK": str(sick == "main")}, **more}


def hosted(first: dict[str, Any], seed: int = 0, well_s: float = 4) -> tuple[SimCluster, FrameworkId]:
    sim = cluster(agents=2, masters=3, seed=seed)
    began: dict[str, float] = {}

    def passes(request: Any) -> bool:
        age_s = sim.now_s - began.setdefault(request.launch.container_id, sim.now_s)
        return request.launch.command.env["SICK"] == "False" or age_s < well_s

    for agent in sim.agents:
        agent.probes = passes
    job = submit(sim, "service", first)
    sim.run(8)
    return sim, job


def change_leaders(sim: SimCluster, rng: random.Random) -> None:
    for _ in range(2):
        sim.run(rng.uniform(0, 5))
        sim.until(lambda: sim.leading_host() is not None)
        leader = sim.leading_host()
        assert leader is not None
        leader.crash()
        sim.run(rng.uniform(0, 3))
        leader.start()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("SIM_SEEDS", "1"))))
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("is_good", [True, False])
def test_an_update_ends_well_or_is_undone_although_leaders_change(is_good: bool, order: str, seed: int) -> None:
    update = {"order": order, "start_within": 60}
    sim, job = hosted(web(update=update), seed)

    instruct(sim, job, "apply", spec=web("" if is_good else "main", mem=65, update=update))
    change_leaders(sim, random.Random(seed))
    for _ in range(20):
        sim.run(5)
        if (told := instruct(sim, job)["update"])["done"] and told["healthy"] == 5:
            break

    shown = instruct(sim, job)
    assert shown["ready"] == 5
    assert [instance["version"] for instance in shown["copies"]] == [int(is_good)] * 5
    assert bool(shown["update"]["failure"]) != is_good
    sim.check()


@pytest.mark.slow
def test_a_sidecar_that_never_passes_its_check_fails_the_update() -> None:
    sim, job = hosted(web(), well_s=0)

    instruct(sim, job, "apply", spec=web("side", update={"start_within": 10}))
    sim.run(15)

    shown = instruct(sim, job)
    assert [instance["task_id"] for instance in shown["copies"]] == [f"web.{index}.1" for index in range(5)]
    assert "its sidecar side" in shown["update"]["failure"]
    assert [row["kind"] for row in rows(sim, "problems")] == ["service-rolled-back"]


def test_a_file_without_instances_keeps_the_number_and_a_plan_changes_nothing() -> None:
    sim, job = hosted(web())
    changed = {key: value for key, value in web(mem=65).items() if key != "instances"}
    instruct(sim, job, "scale", instances=2)

    plan = instruct(sim, job, "plan", spec=changed)
    assert [key for key, _, _ in plan["changes"]] == ["mem"]
    assert len(plan["replaces"]) == 2
    assert plan["stops"] == []
    assert len(instruct(sim, job, "history")["versions"]) == 1
    assert instruct(sim, job, "apply", spec=changed)["instances"] == 2
    assert instruct(sim, job, "apply", spec=web(mem=65))["instances"] == 5


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug", "update", "text"),
    [
        (ServiceState, "_is_suspect", lambda *_: False, {}, "although the updated"),
        (ServiceState, "ready", 99, {"order": "stop-first", "parallel": 3}, "the minimum is 4"),
    ],
)
def test_planted_bugs_are_found(
    monkeypatch: pytest.MonkeyPatch, owner: type, name: str, bug: Any, update: Any, text: str
) -> None:
    sim, job = hosted(web())
    monkeypatch.setattr(owner, name, bug)
    monkeypatch.setattr(DisruptionBudget, "allows", lambda *_: True)  # or the leader would make up for the bug

    with pytest.raises(InvariantViolation, match=f"^updates-make-nothing-worse: .*{text}"):
        instruct(sim, job, "apply", spec=web("main", update=update, min_instances=4))
        sim.run(20)


@pytest.mark.parametrize("fields", [{"update": {"order": "stop-first"}}, {"min_instances": 0}])
def test_an_instance_with_nowhere_to_go_runs_until_the_deadline(fields: Any) -> None:
    sim = start(1)
    service = serve(sim, 1, **fields)

    drain(sim, deadline_ms=40_000)

    assert fewest(sim, 35) == 1
    assert service.framework.show(0)["stranded"] == ["web.0.1"]
    assert fewest(sim, 15) == 0


def test_an_instance_that_stops_first_moves_as_soon_as_there_is_free_capacity() -> None:
    sim = start(1)
    serve(sim, 2, update={"order": "stop-first"})
    drain(sim, deadline_ms=600_000)
    assert fewest(sim, 10) == 2

    sim.add_agent()

    assert fewest(sim, 30) == 1
    assert load(sim) == [0, 2]
