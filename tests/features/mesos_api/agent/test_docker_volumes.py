"""Named Docker volumes: only for the principals to which an agent grants them."""

from typing import Any

import pytest

from mesos_actor.actors.agent_parts import tasks
from mesos_actor.features.mesos_api.conversion.translation import task_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.world.world import InvariantViolation
from tests.features.mesos_api.agent.http_scene import Owner


def error_of(principal: str = "airflow", kind: str = "DOCKER", on_executor: bool = False, **named: Any) -> str:
    source = {"type": "DOCKER_VOLUME", "docker_volume": {"name": "dags", "driver": "local"} | named}
    container = {"type": kind, "docker": {"image": "i"}, "volumes": [{"container_path": "/d", "source": source}]}
    work: dict[str, Any] = {"command": {"value": "sleep 99"}, "container": container}
    if on_executor:
        work = {"executor": work | {"executor_id": {"value": "e"}}}
    resources = [{"name": name, "type": "SCALAR", "scalar": {"value": 1}} for name in ("cpus", "mem")]
    sim = cluster(1, agent={"docker_volumes": ("airflow=dags", "bob=logs")})
    task = task_of({"name": "t", "task_id": {"value": "t"}, "resources": resources} | work)
    owner = sim.spawn(Owner([task]), principal=principal)
    sim.run(5)
    return "" if sim.agents[0].running() else owner.statuses[-1].message


@pytest.mark.parametrize("on_executor", [False, True])
def test_a_volume_needs_a_grant_for_the_principal(on_executor: bool) -> None:
    assert error_of(on_executor=on_executor) == ""
    assert "--docker-volumes bob=dags" in error_of("bob", on_executor=on_executor)


def test_a_volume_cannot_name_a_host_path() -> None:
    assert "is no name of a Docker volume" in error_of(name="/etc")
    assert "needs 'type' 'docker'" in error_of(kind="MESOS")
    with pytest.raises(InvalidInput, match="driver_options"):
        error_of(driver_options={"parameter": [{"key": "size", "value": "1"}]})


def test_planted_bug_grants_are_not_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "volume_refusal", lambda *_: None)

    with pytest.raises(InvariantViolation, match="volumes-are-granted"):
        error_of("bob")
