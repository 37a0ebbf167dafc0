"""What a service does when a volume is lost."""

import pytest

from mesos_actor import Resources, create_volume, reserve
from mesos_actor.protocol.messages.operations import ChangeResources
from tests.features.jobs.service.service_scene import VOLUME, Scene

pytestmark = pytest.mark.slow


def test_the_only_instance_starts_empty_only_when_its_owner_says_so() -> None:
    scene = Scene()
    scene.apply("db", volume=VOLUME)
    scene.lose_host_of("db")
    scene.restart_leader()
    scene.do("db", "retry")
    scene.do("db", "restart")
    scene.do("db", "scale", instances=0)
    scene.apply("db", volume=VOLUME, instances=1, env={"VERSION": "2"})
    assert scene.tasks("db") == []
    assert "db has lost its volume" in scene.problems()

    scene.do("db", "retry", empty=True)
    assert scene.tasks("db") == ["db.0.2"]
    assert scene.problems() == ""

    scene.lose_host_of("db")
    assert scene.tasks("db") == []


def test_the_instance_does_not_start_on_a_restore_that_may_be_half_done() -> None:
    scene = Scene()
    scene.apply("db", volume=VOLUME)
    scene.lose_host_of("db")

    agent_id = next(agent.agent_id for agent in scene.sim.agents if agent.up)
    reserved = reserve(Resources.of(disk=64), "shop")
    operations = (reserved, create_volume(reserved.result, "db.data.0", path="data"))
    scene.sim.clients.ask(lambda operation_id: ChangeResources(operation_id, agent_id, operations))
    scene.sim.run(30)
    assert scene.tasks("db") == []

    scene.do("db", "retry")
    assert scene.hosts("db") == {agent_id}


def test_an_instance_with_peers_waits_for_its_owner_too() -> None:
    scene = Scene()
    scene.apply("shards", volume=VOLUME, instances=2, cpus=5)
    scene.lose_host_of("shards")
    scene.restart_leader()
    scene.do("shards", "retry")
    assert scene.tasks("shards") == ["shards.1.1"]
    assert "shards has lost a volume. shards.data.0 was destroyed" in scene.problems()

    scene.do("shards", "retry", empty=True)
    assert scene.tasks("shards") == ["shards.0.2", "shards.1.1"]
    assert scene.problems() == ""


def test_no_empty_volume_can_be_accepted_in_advance() -> None:
    scene = Scene()
    scene.apply("db", volume=VOLUME)

    with pytest.raises(AssertionError, match="db has lost no volume"):
        scene.do("db", "retry", empty=True)
