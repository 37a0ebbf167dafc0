"""What users are told when the cluster has stopped an instance."""

from typing import Any

import pytest

from tests.features.jobs.job_cluster import rows
from tests.features.jobs.service.service_scene import VOLUME, Scene
from tests.simulation.cluster.drain_scene import drain

pytestmark = pytest.mark.slow
STUBBORN = ["sim-task", "9999", "0", "ignores-term"]


@pytest.mark.parametrize("keys", [{"volume": VOLUME}, {"min_instances": 2}, {"update": {"order": "stop-first"}}])
def test_a_drain_is_critical_only_once_another_instance_is_lost(keys: dict[str, Any]) -> None:
    scene = Scene()
    scene.apply("db", instances=3, constraints=["hostname:UNIQUE"], **keys)

    def severities() -> set[str]:
        return {row["severity"] for row in rows(scene.sim, "problems") if row["kind"].startswith("service-")}

    drain(scene.sim)
    for _ in range(30):
        scene.sim.run(1)
        assert "critical" not in severities()
    scene.restart_leader()
    assert len(scene.tasks("db")) == 2
    assert severities() == {"warning"}

    scene.sim.agents[1].crash(machine=True)
    scene.sim.run(120)
    assert "critical" in severities()


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_instance_that_outlasts_its_grace_is_named_until_instances_stop_in_time(order: str) -> None:
    scene = Scene()
    scene.apply("db", command=STUBBORN, kill_grace="2s", update={"order": order})
    scene.apply("db", kill_grace="2s", update={"order": order})
    scene.restart_leader()
    (row,) = rows(scene.sim, "frameworks")
    assert row["slow_stop"].startswith("db.0.1 was killed")
    assert "raise kill_grace" in row["slow_stop"]

    scene.do("db", "restart")
    assert "slow_stop" not in rows(scene.sim, "frameworks")[0]
