"""Services that scale by themselves, and the retirement of a chosen instance."""

import json
import random
from typing import Any

import pytest

from mesos_actor.features.jobs.service.autoscaler import Autoscaler
from mesos_actor.protocol.environment import LAUNCH
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, instruct, outcome, rows, submit
from tests.protocol.access_rules import rule
from tests.repetitions import thorough
from tests.simulation.cluster.drain_scene import drain, fail_over, load

HOST = "cpus:4;mem:4096;ports:[31000-31099]"
IDLE = {"command": ["sleep", "99999"], "cpus": 0.5}
COMMAND = {"command": ["count"]}


def web(**scale: Any) -> dict[str, Any]:
    return {"name": "web", **IDLE, "ports": 1, "scale": {"max": 5, "down_after": "30s", **scale}}


def tasks_after(sim: SimCluster, number: float | None, for_s: float) -> int:
    for agent in sim.agents:
        agent.gauge = number
    sim.run(for_s)
    return sum(load(sim))


def scale_of(sim: SimCluster) -> Any:
    return next(row["scale"] for row in rows(sim, "frameworks") if row["name"] == "web")


def refusal(sim: SimCluster, job: FrameworkId, **request: Any) -> str:
    return ask(sim, Instruct(OperationId(f"refused-{sim.now_s}"), job, json.dumps(request).encode())).text


def rise_and_fall() -> None:
    sim = cluster(2, resources=HOST)
    submit(sim, "batch", {"name": "driver", "task": [{"name": "main", **IDLE, "ports": ["rpc", "ui"]}]})
    submit(sim, "service", web(min=0, job="driver", http="/", port="ui", per_copy=10))
    assert tasks_after(sim, 0, 10) == 1
    assert tasks_after(sim, 21, 7) == 1 + 3
    assert tasks_after(sim, 900, 7) == 1 + 5

    tasks_after(sim, 0, 0)
    fail_over(sim)
    assert tasks_after(sim, 0, 15) == 1 + 5
    shown = scale_of(sim)
    assert shown["value"] == 0
    assert shown["decision"]["before"] == 3
    assert shown["decision"]["value"] == 900
    assert tasks_after(sim, 0, 30) == 1


def test_instances_follow_another_job_up_at_once_and_down_to_zero_after_the_delay_and_a_failover() -> None:
    rise_and_fall()


@pytest.mark.slow
def test_the_invariant_finds_a_service_that_forgets_its_window(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Autoscaler, "_most_needed", lambda *_: 0)
    with pytest.raises(InvariantViolation, match="before its down_after"):
        rise_and_fall()


@pytest.mark.slow
def test_missing_answers_stop_no_instance_and_are_a_problem() -> None:
    sim = cluster(2, resources=HOST)
    submit(sim, "service", web(http="/", combine="max"))
    assert tasks_after(sim, 3, 15) == tasks_after(sim, None, 50) == 3
    (problem,) = rows(sim, "problems")
    assert problem["kind"] == "service-not-scaling" and "timed out" in problem["text"]

    for number, instances in ((0, 3), (4, 4), (0, 4)):
        sim.agents[0].gauge = number
        sim.run(45)
        assert sum(load(sim)) == instances

    assert tasks_after(sim, 0, 20) == 4 and not rows(sim, "problems")
    assert tasks_after(sim, 0, 25) == 1


@pytest.mark.parametrize(("source", "total"), [({"cpu": 0.5}, 5), ({"http": "/"}, 10), (COMMAND, 2)])
def test_the_numbers_of_instances_add_up_unless_a_command_gives_them(source: dict[str, Any], total: int) -> None:
    sim = cluster(2, resources=HOST)
    submit(sim, "service", web(**source))
    assert tasks_after(sim, 2, 40) == min(total, 5)
    assert scale_of(sim)["value"] == pytest.approx(total, abs=0.01)


@pytest.mark.parametrize(
    ("owner", "source", "error"),
    [
        ("bob", {"http": "/"}, "nor the team has a job"),
        ("bob", {"http": "/", "job": "0"}, "nor the team has a job"),
        ("bob", COMMAND | {"job": "0"}, "nor the team has a job"),
        ("ann", {"http": "/", "port": 22}, "has no port '22'"),
    ],
)
def test_only_own_jobs_and_ports_are_asked(owner: str, source: dict[str, Any], error: str) -> None:
    sim = cluster(1, resources=HOST)
    submit(sim, "service", {"name": "queue", **IDLE, "ports": 1}, owner)
    submit(sim, "service", web(min=0, **{"job": "queue", **source}))
    assert tasks_after(sim, 3, 12) == 1 and error in scale_of(sim)["error"]


@pytest.mark.parametrize(("role", "instances"), [("lab/a", 0), ("lab/b", 3), ("lab/c", 0)])
def test_a_colleagues_job_is_found_by_name_only_in_the_services_role(role: str, instances: int) -> None:
    sim = cluster(1, resources=HOST)
    team = rule("@lab", members="ann bob", roles="lab", users=":agent")
    data_of(ask(sim, ChangeAccess(OperationId("team"), (team,)), "cluster"))
    submit(sim, "service", {"name": "queue", **IDLE, "ports": 1, "role": role}, "bob")
    submit(sim, "service", web(min=0, job="queue", http="/") | {"role": "lab/b"}, "ann")

    assert tasks_after(sim, 3, 12) == 1 + instances


def test_a_command_without_instances_runs_in_a_task_that_is_no_endpoint_and_leaves_a_drained_host() -> None:
    sim = cluster(2, resources=HOST)
    job = submit(sim, "service", web(min=0, **COMMAND))
    assert tasks_after(sim, 0, 10) == 1
    assert [row["kind"] for row in rows(sim, "endpoints", service="web")] == ["service"]

    home = load(sim).index(1)
    drain(sim, home)
    assert tasks_after(sim, 2, 20) == 1 + 2 and not load(sim)[home]

    instruct(sim, job, "apply", spec=web(min=3, **COMMAND))
    assert tasks_after(sim, 2, 10) == 3
    assert "scales by itself" in refusal(sim, job, do="scale", instances=4)
    assert "at its scale.min" in refusal(sim, job, do="retire", copy="web.0")


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, *thorough(range(2, 12))])
def test_scaling_goes_on_among_updates_and_faults_and_no_launch_number_repeats(seed: int) -> None:
    sim = cluster(3, resources=HOST, seed=seed)
    rng = random.Random(seed)
    launches: list[Any] = []
    sim.world.listen(LaunchContainer, lambda _host, launch: launches.append(launch))
    spec = web(min=seed % 2, **COMMAND)
    job = submit(sim, "service", spec)
    for step in range(8):
        tasks_after(sim, rng.choice([None, 0, 2, 9]), rng.choice([1, 7, 40]))
        match rng.randrange(4):
            case 0:
                fail_over(sim)
            case 1:
                agent = rng.choice(sim.agents)
                agent.crash(machine=True)
                agent.start()
            case _:
                instruct(sim, job, "apply", spec=spec | {"env": {"STEP": str(step)}})

    tasks_after(sim, 3, 90)
    shown = instruct(sim, job)
    assert shown["ready"] == 3 and shown["update"]["done"] and not shown["update"]["failure"]
    by_container = {launch.container_id: int(launch.command.env[LAUNCH]) for launch in launches}
    numbers = list(filter(None, by_container.values()))
    assert len(numbers) == len(set(numbers)) >= 3

    instruct(sim, job, "remove")
    assert outcome(sim, job) == "removed" and tasks_after(sim, 3, 10) == 0


def test_a_retired_instance_stays_away_and_disturbs_no_other() -> None:
    sim = cluster(2, resources=HOST)
    job = submit(sim, "service", {"name": "web", **IDLE, "instances": 4})
    sim.run(10)
    instruct(sim, job, "retire", copy="web.1")
    instruct(sim, job, "retire", copy="web.0.1")
    fail_over(sim)
    assert [instance["task_id"] for instance in instruct(sim, job)["copies"]] == ["web.2.1", "web.3.1"]
    assert sum(load(sim)) == 2 and "has no instance" in refusal(sim, job, do="retire", copy="web.1")

    instruct(sim, job, "apply", spec={"name": "web", **IDLE, "scale_down": "highest"})
    assert "only web.3" in refusal(sim, job, do="retire", copy="web.2")


@pytest.mark.slow
@pytest.mark.parametrize("order", ["start-first", *thorough(["stop-first"])])
def test_an_update_succeeds_although_the_service_has_scaled_beyond_the_cluster(order: str) -> None:
    sim = cluster(1, resources=HOST)
    spec = web(max=20, **COMMAND) | {"update": {"start_within": "30s", "order": order}}
    job = submit(sim, "service", spec)
    assert tasks_after(sim, 20, 60) == 8
    assert [problem["severity"] for problem in rows(sim, "problems")] == ["warning"]

    instruct(sim, job, "apply", spec=spec | {"env": {"NEW": "1"}})
    assert tasks_after(sim, 20, 150) == 8
    shown = instruct(sim, job)
    assert [instance["version"] for instance in shown["copies"] if instance["task_id"]] == [1] * 8
    assert shown["update"]["done"] and not shown["update"]["failure"]


@pytest.mark.parametrize(
    ("keys", "left"),
    [({}, 0), ({"update": {"order": "stop-first"}}, 0), ({"min_instances": 3}, 1), (web(min=3, **COMMAND), 1)],
)
def test_only_its_minimum_lets_a_service_that_fills_the_cluster_delay_a_drain(keys: dict[str, Any], left: int) -> None:
    sim = cluster(2, resources=HOST)
    submit(sim, "service", web(**COMMAND) | keys | {"cpus": 2})
    assert tasks_after(sim, 5, 20) == 4

    drain(sim, deadline_ms=10_000)
    assert tasks_after(sim, 5, 9) == 4
    sim.run(15)
    assert load(sim) == [left, 2]


@pytest.mark.slow
@pytest.mark.parametrize("loads", [(0, 5, 10), (10, 0, 5), (5, 10, 0), (2, 9, 7)])
@pytest.mark.parametrize("placement", ["spread", "pack"])
def test_scaling_down_stops_the_least_loaded_instance(loads: tuple[int, ...], placement: str) -> None:
    sim = cluster(3, resources=HOST)
    submit(sim, "service", web(http="/", max=3, per_copy=10) | {"cpus": 3, "placement": placement})
    assert tasks_after(sim, 30, 20) == 3

    for agent, number in zip(sim.agents, loads, strict=True):
        agent.gauge = number
    sim.run(50)

    assert list(load(sim)) == [int(number != min(loads)) for number in loads]
