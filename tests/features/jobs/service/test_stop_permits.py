"""No voluntary stop takes a store below its minimum, or stops a member that could not come back."""

from collections.abc import Callable
from itertools import permutations
from typing import Any

import pytest

from mesos_actor.actors.master import Master
from mesos_actor.protocol.messages.scheduler import RequestStops
from tests.features.jobs.job_cluster import instruct, rows, submit
from tests.features.jobs.service.store_scene import StoreScene

pytestmark = pytest.mark.slow

STOPS: dict[str, Callable[[StoreScene, int], object]] = {
    "restart": lambda scene, _index: instruct(scene.sim, scene.jobs["db"], "restart"),
    "drain": lambda scene, index: scene.drain(index, for_s=100),
    "move": lambda scene, index: scene.move(index),
}


@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("silent_s", [1.5, 60])
def test_a_stop_waits_while_a_host_is_silent_says_why_and_can_be_forced(stop: str, silent_s: float) -> None:
    scene = StoreScene()
    scene.sim.faults.isolate(scene.host_of(2).name, at_s=scene.sim.now_s)
    scene.sim.run(silent_s)

    answer = STOPS[stop](scene, 0)
    scene.sim.run(50)

    assert scene.stopped() == []
    if stop == "move":
        notes = [row.get("move_note", "") for row in rows(scene.sim, "volumes")]
        assert "min_instances = 1" in f"{answer} {notes}"
    else:
        assert "min_instances = 1" in scene.problems()

    scene.change(min_instances=1)
    if stop == "move" and answer:
        scene.move(0)
    scene.sim.run(10)
    assert scene.stopped()[:1] == ["db.0.1"]


@pytest.mark.parametrize(("first", "second"), [*permutations(STOPS, 2), ("drain", "drain")])
def test_stops_that_are_requested_at_once_take_turns(first: str, second: str) -> None:
    scene = StoreScene()

    STOPS[first](scene, 1)
    STOPS[second](scene, 2)
    scene.sim.run(200)

    members = [process for process in scene.sim.ledger() if process.task_id.startswith("db")]
    stops_s = [process.signalled_s for process in members if process.task_id in scene.stopped()]
    assert min(sum(member.works_at(time_s) for member in members) for time_s in stops_s) == 2
    assert len(scene.tasks("db")) == 3


def test_members_that_await_an_election_are_not_stopped_as_being_down_anyway() -> None:
    scene = StoreScene()
    for agent in scene.sim.agents:
        agent.probes = lambda _request: False
    scene.sim.run(10)

    assert "min_instances" in scene.move(0)
    scene.do("db", "restart")
    scene.restart_leader()
    assert scene.stopped() == []

    scene.sim.run(60)
    assert len(scene.stopped()) == 3, "a store that stays down can still be restarted"


@pytest.mark.parametrize(
    ("change", "obstacle"),
    [
        ({"mem": 1_024}, "a further mem"),
        ({"ports": {"client": 110}}, "port 110"),
        ({"volume": {"name": "data", "size": 512}}, "a further disk"),
    ],
)
def test_a_member_runs_on_until_its_host_has_capacity_for_the_new_version(
    change: dict[str, Any], obstacle: str
) -> None:
    scene = StoreScene()
    scene.apply("web", instances=4, mem=1_500, disk=800, ports={"http": 110})

    scene.change(**change)
    assert scene.stopped() == []
    assert obstacle in scene.problems()

    scene.do("web", "remove")
    scene.sim.run(20)
    assert scene.tasks("db") == ["db.0.2", "db.1.2", "db.2.2"]


def test_a_member_is_not_stopped_on_a_host_that_would_not_take_it_again() -> None:
    scene = StoreScene()

    scene.change(constraints=["hostname:UNIQUE", f"hostname!={scene.host_of(0).name}"])
    assert "could not start again on its volume's host" in scene.problems()

    scene.drain(0, evicts=False)
    scene.change(env={"V": "2"})
    assert "takes no tasks" in scene.problems()
    assert scene.stopped() == []


def test_the_queue_does_not_get_the_added_capacity_while_a_member_stops() -> None:
    scene = StoreScene(shutdown_delay="10s")
    tasks = {"name": "t", "command": ["sim-task", "40", "0", "varies"], "instances": 500, "mem": 32}
    submit(scene.sim, "batch", {"name": "sweep", "task": [tasks]})
    scene.sim.run(5)

    scene.change(cpus=3)
    scene.sim.run(250)

    runs = {process.task_id: process for process in scene.sim.ledger()}
    assert all(runs[f"db.{index}.2"].start_s < runs[f"db.{index}.1"].end_s + 2 for index in range(3))


@pytest.mark.parametrize("change", [{"mem": 4_000}, {"env": {"V": "2"}, "update": {"healthy_after": "40s"}}])
def test_an_election_lets_neither_an_update_nor_its_rollback_stop_a_member(change: dict[str, Any]) -> None:
    scene = StoreScene()
    scene.change(**change)
    before = scene.stopped()

    scene.host_of(0).probes = lambda _request: False
    scene.sim.run(8)
    scene.host_of(2).crash(machine=True)
    scene.sim.run(2)
    scene.do("db", "rollback")

    assert scene.stopped() == before


def test_a_restart_for_a_new_address_outlasts_its_deadline() -> None:
    scene = StoreScene(env={"SEED": "{{ service.2.db.address }}"}, update={"start_within": "30s"})
    scene.drain(0, for_s=100, evicts=False)

    scene.move(2)
    scene.sim.run(200)

    assert scene.tasks("db") == ["db.0.2", "db.1.2", "db.2.2"]
    assert scene.problems() == ""


def test_a_lost_request_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    receive = Master.on_message
    lost: list[RequestStops] = []

    def receive_or_lose(master: Master, ctx: Any, sender: Any, message: Any) -> None:
        if isinstance(message, RequestStops) and not lost:
            lost.append(message)
        else:
            receive(master, ctx, sender, message)

    monkeypatch.setattr(Master, "on_message", receive_or_lose)
    scene = StoreScene()
    scene.do("db", "restart")
    scene.sim.run(20)

    assert lost
    assert scene.tasks("db") == ["db.0.2", "db.1.2", "db.2.2"]


@pytest.mark.parametrize("mistake", [{"readiness_check": {"http": "/quorum/9"}}, {"command": ["false"]}])
def test_without_rollback_the_old_version_never_gets_migrated_data(mistake: dict[str, Any]) -> None:
    scene = StoreScene(update={"start_within": "60s", "auto_rollback": False})

    scene.change(**mistake)
    scene.sim.run(150)

    assert scene.show("db")["update"]["stopped"]
    assert sorted(instance["version"] for instance in scene.show("db")["copies"]) == [0, 0, 1]

    scene.change(env={"MENDED": "yes"}, update={})  # the host may be withheld for a minute, so more time is needed
    scene.sim.run(200)

    assert [instance["version"] for instance in scene.show("db")["copies"]] == [2, 2, 2]
    assert scene.problems() == ""
