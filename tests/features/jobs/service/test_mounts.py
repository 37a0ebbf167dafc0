"""Services that mount the volumes of others."""

from typing import Any

import pytest

from mesos_actor.actors.agent_parts.configuration import Configuration
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.operations import MoveVolume
from mesos_actor.testing import InvariantViolation
from tests.features.jobs.job_cluster import instruct, rows, submit
from tests.features.jobs.service.service_scene import VOLUME, Scene

pytestmark = pytest.mark.slow
MOUNTS = ["db.data.0:shared"]


@pytest.mark.parametrize("own", [{}, {"volume": VOLUME}])
def test_the_instances_wait_for_the_volume_and_run_on_its_host(own: dict[str, Any]) -> None:
    scene = Scene()
    scene.apply("worker", mounts=MOUNTS, instances=3, **own)
    assert "has no volume db.data.0" in scene.problems()

    scene.apply("db", volume=VOLUME)
    assert len(scene.tasks("worker")) == 3
    assert scene.hosts("worker") == scene.hosts("db")

    scene.restart_leader()
    scene.do("db", "restart")
    scene.do("worker", "restart")
    assert scene.tasks("db") + scene.tasks("worker") == ["db.0.2", "worker.0.2", "worker.1.2", "worker.2.2"]
    assert scene.problems() == ""


def test_the_instances_move_with_the_volume() -> None:
    scene = Scene()
    scene.apply("db", volume=VOLUME)
    scene.apply("worker", mounts=MOUNTS)
    agents = [agent.agent_id for agent in scene.sim.agents]
    target, _, source = sorted(agents, key=scene.hosts("db").__contains__)

    scene.sim.clients.ask(lambda operation_id: MoveVolume(operation_id, "shop", "db.data.0", source, target))
    scene.sim.run(60)
    assert scene.tasks("db") + scene.tasks("worker") == ["db.0.2", "worker.0.2"]
    assert scene.hosts("db") == scene.hosts("worker") == {target}


def test_the_instances_follow_a_volume_that_is_made_anew() -> None:
    scene = Scene()
    scene.apply("db", volume=VOLUME)
    scene.apply("worker", mounts=MOUNTS)
    scene.lose_host_of("db")
    assert "worker waits for a volume" in scene.problems()

    scene.do("db", "retry", empty=True)
    assert scene.tasks("worker") == ["worker.0.2"]
    assert scene.hosts("worker") == scene.hosts("db")


@pytest.mark.parametrize(("mount", "cause"), [("typo:x", "has no volume typo"), (MOUNTS[0], "is not on the host")])
def test_an_update_to_a_mount_that_it_cannot_have_stops_nothing(mount: str, cause: str) -> None:
    scene = Scene()
    keys = {"volume": VOLUME, "constraints": ["hostname==agent1"], "update": {"start_within": "10s"}}
    scene.apply("db", volume=VOLUME, constraints=["hostname==agent0"])
    scene.apply("wiki", **keys)
    scene.apply("wiki", mounts=[mount], **keys)

    assert scene.tasks("wiki") == ["wiki.0.1"]
    assert cause in scene.show("wiki")["update"]["failure"]


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"every_host": True}, "cannot follow the hosts"),
        ({"name": "db", "volume": VOLUME}, "own volume"),
        ({"volume": VOLUME | {"name": "shared"}}, "no path may be that of another"),
    ],
)
def test_mounts_that_could_never_work_are_refused(keys: dict[str, Any], error: str) -> None:
    with pytest.raises(InvalidInput, match=error):
        service_spec({"name": "worker", "command": ["true"], "mounts": MOUNTS, **keys})


@pytest.mark.parametrize("stop", [{"verb": "scale", "instances": 0}, {"verb": "remove"}])
def test_a_job_gets_a_volume_only_when_its_stopping_instance_has_ended(stop: dict[str, Any]) -> None:
    scene = Scene()
    scene.apply("db", volume=VOLUME, shutdown_delay="15s")
    arguments = dict(stop)
    instruct(scene.sim, scene.jobs["db"], arguments.pop("verb"), **arguments)
    task = {"name": "copy", "command": ["sleep", "99"], "mounts": MOUNTS}
    submit(scene.sim, "batch", {"name": "restore", "role": "shop", "task": [task]})

    def states() -> list[str]:
        return [row["state"] for row in rows(scene.sim, "tasks")]

    scene.sim.run(10)
    assert states() == ["KILLING", "STAGING"]
    scene.sim.run(10)
    assert [state for state in states() if state != "KILLED"] == ["RUNNING"]


def restore_while_the_database_stops() -> None:
    scene = Scene()
    scene.apply(
        "db", volume=VOLUME, command=["sim-task", "9999", "0", "ignores-term"], kill_grace="20s", shutdown_delay="0s"
    )
    instruct(scene.sim, scene.jobs["db"], "scale", instances=0)
    scene.sim.run(5)
    task = {"name": "copy", "command": ["sleep", "99"], "mounts": MOUNTS}
    submit(scene.sim, "batch", {"name": "restore", "role": "shop", "task": [task]})
    scene.sim.run(30)


def test_a_planted_start_beside_a_stopping_writer_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    restore_while_the_database_stops()

    monkeypatch.setattr(Configuration, "_has_stopping_writer", lambda *_: False)
    with pytest.raises(InvariantViolation, match="is still closing"):
        restore_while_the_database_stops()
