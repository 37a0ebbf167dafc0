"""Pinning images, from the client through a simulated leader to its agents' containerizers."""

import asyncio
from typing import Any

import pytest

from mesos_actor.actors.master_parts.image_lookups import MAX_ASKED
from mesos_actor.features.job_client.shell.admitting import image_pins
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.agents import LookUpImage
from mesos_actor.protocol.messages.clients import ResolveImage
from mesos_actor.protocol.messages.containers import FindDigest, ImageLookedUp
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import ContainerSpec
from mesos_actor.simulation.world.containers import FakeContainerizer
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask

OLD = "sha256:" + "a" * 64
NEW = "sha256:" + "b" * 64
DENIED = "404"
WEB = {"name": "web", "role": "ads", "container": {"image": "app:1"}}


class Bench:
    """The connection and the registry. Each agent that is asked takes one of `digests`; None: silence."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.digests: list[str | None] = []
        handlers: dict[Any, Any] = FakeContainerizer._HANDLERS
        monkeypatch.setitem(handlers, FindDigest, self.answer)
        monkeypatch.setattr(image_pins, "POLL_S", 0)
        self.sim = cluster(3, agent={"image_types": ("linux",)})
        self.sim.run(3)

    def answer(self, port: Any, message: FindDigest) -> None:
        digest = self.digests.pop(0)
        if digest is not None:
            port._ends.send(ImageLookedUp(message.launch.container_id, digest, "no route", digest == DENIED))

    def ask(self, question: Any) -> Any:
        return asyncio.run(question(self))

    async def request(self, request: ResolveImage) -> OperationResult:
        answer = ask(self.sim, request)
        self.sim.run(3)
        if not (isinstance(answer, OperationResult) and answer.ok):
            raise InvalidInput(answer.text)
        return answer

    def pin(self: Any, data: dict[str, Any], current: object = None) -> Any:
        return image_pins.ImagePins(self, data["role"], lambda: current).pin(data, service_spec(data))


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Bench:
    return Bench(monkeypatch)


def test_each_tag_of_a_group_is_looked_up_once_by_a_host_that_can(bench: Bench) -> None:
    containers = [{"image": "app:1"}, {"image": "app:1", "pull": "never"}, {"image": "oci:/app"}, {"image": f"a@{NEW}"}]
    sidecars = [{"name": f"s{number}", "container": container} for number, container in enumerate(containers)]
    bench.digests = [None, "", OLD, NEW]

    pinned = service_spec(bench.pin(WEB | {"sidecar": sidecars, "init": [{"name": "first", "image": "tool"}]}))

    images = [shape.to_command().image for shape in (pinned, *pinned.members())]
    assert images == [f"app:1@{OLD}", f"tool@{NEW}", f"app:1@{OLD}", "app:1", "oci:/app", f"a@{NEW}"]


def test_lookups_wait_for_a_busy_host_and_their_time_does_not_run_meanwhile(bench: Bench) -> None:
    requests = [
        ResolveImage(OperationId(str(number)), Role("ads"), ContainerSpec(f"app:{number}"))
        for number in range(MAX_ASKED + 1)
    ]
    bench.digests = [*[None] * MAX_ASKED, NEW]
    for request in requests:
        ask(bench.sim, request)
    bench.sim.run(1)
    assert bench.digests == [NEW]

    bench.sim.run(10)  # the other clients have gone
    ask(bench.sim, requests[-1])
    bench.sim.run(1)
    answer: Any = ask(bench.sim, requests[-1])
    assert answer.data.decode() == NEW


def test_a_tag_is_refused_if_the_registry_denies_it_and_no_host_finds_it(bench: Bench) -> None:
    bench.digests = [DENIED, OLD, DENIED, "", None]
    assert bench.pin(WEB)["container"] == {"image": f"app:1@{OLD}"}

    with pytest.raises(InvalidInput, match="the registry denies app:1"):
        bench.pin(WEB)


def test_a_moved_tag_is_told_and_an_outage_changes_nothing(bench: Bench, caplog: pytest.LogCaptureFixture) -> None:
    bench.digests = [OLD, "", "", "", NEW]
    first = bench.pin(WEB)

    assert bench.pin(WEB, first) == first
    assert "stays at sha256:aaaa" in caplog.text
    assert bench.pin(WEB, first)["container"] == {"image": f"app:1@{NEW}"}
    assert "has moved" in caplog.text


@pytest.mark.parametrize("change", [{"role": "other"}, {"constraints": ["rack==none"]}])
def test_no_host_is_asked_where_the_task_could_not_run(
    bench: Bench, change: dict[str, Any], caplog: pytest.LogCaptureFixture
) -> None:
    table = (AccessRule("ann", roles=(Role("ads"),)),)
    bench.sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, table, enforced=True))
    bench.sim.run(1)
    bench.digests = [OLD]

    assert bench.pin(WEB | change) == WEB | change
    assert "may differ between hosts" in caplog.text
    assert bench.pin(WEB) != WEB


@pytest.mark.parametrize("kind", [ResolveImage, LookUpImage])
def test_a_tag_is_pinned_although_a_message_is_lost(bench: Bench, monkeypatch: pytest.MonkeyPatch, kind: type) -> None:
    lost: list[object] = []

    def lose_first(actor_type: Any) -> None:
        receive = actor_type.on_message

        def receive_or_lose(actor: object, ctx: object, sender: object, message: object) -> None:
            if isinstance(message, kind) and not lost:
                lost.append(message)
            else:
                receive(actor, ctx, sender, message)

        monkeypatch.setattr(actor_type, "on_message", receive_or_lose)

    lose_first(type(bench.sim.masters[0].actor))
    lose_first(type(bench.sim.agents[0].actor))
    bench.digests = [OLD]

    assert bench.pin(WEB)["container"] == {"image": f"app:1@{OLD}"}
    assert lost


@pytest.mark.parametrize(("path", "is_named"), [("/var/lib/database", True), ("/var/lib/db", False), ("/var", False)])
def test_a_path_of_data_without_a_volume_is_named(
    bench: Any, monkeypatch: pytest.MonkeyPatch, path: str, is_named: bool
) -> None:
    def answer(port: Any, message: FindDigest) -> None:
        port._ends.send(ImageLookedUp(message.launch.container_id, OLD, data_paths=("/var/lib/db",)))

    handlers: dict[Any, Any] = FakeContainerizer._HANDLERS
    monkeypatch.setitem(handlers, FindDigest, answer)
    data = WEB | {"volume": {"name": "data", "size": "10MiB", "path": path}}
    pins = image_pins.ImagePins(bench, "ads")

    assert pins.pin(data, service_spec(data))["container"] == {"image": f"app:1@{OLD}"}
    assert pins.find_missing_volumes(service_spec(data)) == (("/var/lib/db",) if is_named else ())
