"""Launches of a real containerizer that wait for a registry or a web server."""

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.host_paths import slow_starts
from mesos_actor.isolation.pipeline import fetch_context, pulls
from mesos_actor.isolation.pipeline.pipeline import PREPARE_THREADS
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import ContainerFailed, FindDigest, ImageLookedUp, LaunchContainer
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Uri
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.host_paths.start_bench import BUSYBOX, Host
from tests.isolation.images.fake_registry import Registry
from tests.isolation.images.image_files import archive, blobs_of, link, member, sha

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0 or not BUSYBOX.exists(), reason="needs root and busybox"),
]
SWEEP = PREPARE_THREADS + 1


class BusyRegistry(Registry):
    """Answers the requests for the layer of `:large` with `status`, unless that is 0. `:small` always works."""

    def __init__(self) -> None:
        super().__init__()
        base = archive(
            member("bin/busybox", BUSYBOX.read_bytes(), mode=0o755), link("bin/sh", "bin/busybox", hard=True)
        )
        large = archive(member("model", b"weights"))
        for tag, layers in (("small", [base]), ("large", [base, large])):
            self.tags[tag], blobs = blobs_of(layers, packed=False)
            self.blobs |= blobs

        self.digests = {"small": sha(base), "large": sha(large)}
        self.status = 503
        self.fault = lambda handler, path: bool(sha(large) in path and self.status and not handler.tell(self.status))

    def command(self, tag: str, kind: str = "image") -> Command:
        if kind == "download":
            uri = Uri(f"http://{self.host}/v2/team/app/blobs/{self.digests[tag]}")
            return Command(("echo ran",), shell=True, uris=(uri,))
        return Command(("echo ran",), shell=True, container=ContainerSpec(f"{self.host}/team/app:{tag}"))

    def count(self, ending: str) -> int:
        return sum(path.endswith(ending) for path, _ in self.requests)


@pytest.fixture
def registry(monkeypatch: pytest.MonkeyPatch) -> Iterator[BusyRegistry]:
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(fetch_context, "MAX_PAUSE_S", 0.5)
    monkeypatch.setattr(pulls, "LINGER_US", 0)
    with closing(BusyRegistry()) as serving:
        yield serving


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    monkeypatch.setattr(slow_starts, "SLOW_S", 0.1)
    monkeypatch.setattr(slow_starts, "INTERVAL_S", 0.1)
    with closing(Host(tmp_path)) as running:
        yield running


def is_pulling() -> bool:
    return any(thread.name.startswith("layer") for thread in threading.enumerate())


@pytest.mark.parametrize("kind", ["image", "download"])
def test_an_outage_is_shown_holds_up_nobody_else_and_fails_no_task(
    host: Host, registry: BusyRegistry, kind: str
) -> None:
    sweep = [host.launch(registry.command("large", kind)) for _ in range(SWEEP)]
    for name in sweep:
        host.await_cause(name, " 503")
    assert host.output(host.launch(registry.command("small", kind))) == "ran"

    host.cancel(sweep.pop(0))
    registry.status = 0
    assert {host.output(name) for name in sweep} == {"ran"}
    assert registry.count(registry.digests["small"]) == 1


def test_a_silent_server_is_shown_to_all_its_jobs_and_holds_up_no_other_download(
    host: Host, registry: BusyRegistry
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        command = Command(("true",), uris=(Uri(f"http://127.0.0.1:{silent.getsockname()[1]}/data"),))
        waiting = [host.launch(command, job=f"job{number}") for number in range(2 * SWEEP)]
        for name in waiting:
            host.await_cause(name, "downloading")

        assert host.output(host.launch(registry.command("small", "download"))) == "ran"
        host.cancel(*waiting)


def test_all_waiters_get_the_failure_of_their_one_pull(host: Host, registry: BusyRegistry) -> None:
    sweep = [host.launch(registry.command("large")) for _ in range(SWEEP)]
    for name in sweep:
        host.await_cause(name, "answers 503")

    registry.status = 404
    assert all("answers 404" in host.expect(ContainerFailed, name).text for name in sweep)
    assert registry.count("manifests/large") == 1


def test_a_pull_ends_after_its_last_waiter(host: Host, registry: BusyRegistry) -> None:
    name = host.launch(registry.command("large"))
    host.await_cause(name, "answers 503")
    assert is_pulling()

    host.cancel(name)
    host.until(lambda: not is_pulling(), lambda: "the end of the pull")


@pytest.mark.parametrize("sent", [b"", b"HTTP/1.0 200 OK\r\nContent-Length: 9\r\n\r\nhalf"], ids=["head", "body"])
def test_a_cancelled_pull_does_not_wait_for_a_silent_registry(
    host: Host, registry: BusyRegistry, sent: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fall_silent(handler: Any, path: str) -> bool:
        if registry.digests["large"] not in path:
            return False
        handler.wfile.write(sent)
        return True

    monkeypatch.setattr("urllib3.Timeout.read_timeout", 600)  # only the cancel can end the wait in time
    registry.fault = fall_silent
    name = host.launch(registry.command("large"))
    host.until(lambda: registry.count(registry.digests["large"]) > 0, lambda: "the request for the layer")

    host.cancel(name)
    host.until(lambda: not is_pulling(), lambda: "the end of the pull")


def test_a_pull_ends_when_the_leader_no_longer_asks(
    host: Host, registry: BusyRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pulls, "REQUEST_TIMEOUT_US", 100_000)
    launch = LaunchContainer(ContainerId("lookup"), FrameworkId(""), registry.command("large"), Resources())
    host.send(FindDigest(launch, pulls=True))

    answer = ImageLookedUp("lookup", error="the pull was cancelled")
    host.until(lambda: answer in host.inbox.messages and not is_pulling(), lambda: "the end of the pull")
