"""A stop-first update gets its images before it stops an instance."""

from typing import Any

import pytest

from mesos_actor.actors.master import Master
from mesos_actor.protocol.messages.containers import FindDigest, ImageLookedUp, PullImage
from mesos_actor.simulation.world.containers import FakeContainerizer
from tests.features.jobs.service.service_scene import VOLUME, Scene

pytestmark = pytest.mark.slow
OLD = {"volume": VOLUME, "container": {"image": "db:1"}}
NEW = OLD | {"container": {"image": "db:2"}}


class Registry:
    """Lets the hosts' pulls hang until `answer`."""

    def __init__(self) -> None:
        self.pulls: list[tuple[Any, FindDigest]] = []

    def receive(self, port: Any, request: FindDigest) -> None:
        if not request.is_repeat:
            self.pulls.append((port, request))

    def answer(self, scene: Scene, error: str = "") -> None:
        while self.pulls:
            port, pull = self.pulls.pop()
            port._ends.send(ImageLookedUp(pull.launch.container_id, error=error))
        scene.sim.run(10)


@pytest.fixture
def registry(monkeypatch: pytest.MonkeyPatch) -> Registry:
    registry = Registry()
    handlers: dict[Any, Any] = FakeContainerizer._HANDLERS
    monkeypatch.setitem(handlers, FindDigest, lambda *pull: registry.receive(*pull))
    return registry


def updating(old: dict[str, Any], new: dict[str, Any]) -> Scene:
    scene = Scene()
    scene.apply("db", **old)
    scene.apply("db", **new)
    return scene


@pytest.mark.parametrize("fault", ["none", "leader", "agents"])
def test_the_instance_runs_until_its_host_has_the_image(registry: Registry, fault: str) -> None:
    scene = updating(OLD, NEW)
    assert len(registry.pulls) == 1
    if fault == "leader":
        scene.restart_leader()
    for agent in scene.sim.agents if fault == "agents" else ():
        registry.pulls.clear()
        agent.crash()
        agent.start()
    scene.sim.run(100)
    assert scene.tasks("db") == ["db.0.1"]
    assert "is pulling db:2" in scene.show("db")["update"]["held_back"]

    registry.answer(scene)
    assert scene.tasks("db") == ["db.0.2"]


@pytest.mark.parametrize(
    "new",
    [
        NEW,
        OLD | {"container": {"image": "oci:/srv/db"}},
        OLD | {"sidecar": [{"name": "logs", "container": {"image": "logs:1"}}]},
        OLD | {"init": [{"name": "first", "image": "tool:1"}]},
    ],
)
def test_an_image_that_cannot_be_had_costs_nothing(registry: Registry, new: dict[str, Any]) -> None:
    scene = updating(OLD, new)
    for _ in range(3):
        registry.answer(scene, "answers 500")

    assert scene.tasks("db") == ["db.0.1"]
    assert "was rolled back" in scene.problems()
    assert "answers 500" in scene.problems()


def test_a_pull_that_hangs_ends_the_update_at_its_deadline(registry: Registry) -> None:
    scene = updating(OLD, NEW | {"update": {"start_within": "10s"}})

    assert scene.tasks("db") == ["db.0.1"]
    assert "is pulling db:2" in scene.show("db")["update"]["failure"]


def test_each_host_pulls_before_its_own_instance_stops(registry: Registry) -> None:
    keys = {"instances": 2, "constraints": ["hostname:UNIQUE"]}
    scene = updating(OLD | keys, NEW | keys)

    registry.answer(scene)
    assert scene.tasks("db") == ["db.0.2", "db.1.1"]
    registry.answer(scene)
    assert scene.tasks("db") == ["db.0.2", "db.1.2"]


def test_an_update_with_the_same_image_needs_no_registry(registry: Registry) -> None:
    assert updating(OLD, OLD | {"env": {"A": "1"}}).tasks("db") == ["db.0.2"]


def test_a_lost_request_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    receive = Master.on_message
    lost: list[PullImage] = []

    def receive_or_lose(master: Master, ctx: Any, sender: Any, message: Any) -> None:
        if isinstance(message, PullImage) and not lost:
            lost.append(message)
        else:
            receive(master, ctx, sender, message)

    monkeypatch.setattr(Master, "on_message", receive_or_lose)
    scene = updating(OLD, NEW)
    scene.sim.run(120)

    assert lost
    assert scene.tasks("db") == ["db.0.2"]
