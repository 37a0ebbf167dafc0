"""The Docker containerizer over a real engine, podman's service, which nothing else on this machine knows of.

`scripts/vm --timeout 1500 -- python -m pytest tests/cgroup/test_docker_engine.py`; skipped where there is no podman.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import pytest

from mesos_actor.isolation.docker.spec import CONTAINER_LABEL
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Node, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    ContainerUsage,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Volume
from mesos_actor.protocol.ports import TimerHandle
from mesos_actor.protocol.resources.bundle import Resources

pytestmark = [
    pytest.mark.cgroup,
    pytest.mark.whole_kernel,
    pytest.mark.skipif(not shutil.which("podman"), reason="needs podman and crun"),
]
IMAGE = "localhost/busybox:test"
PATIENCE_S = 240.0
PROGRAMS = ("sh", "sleep", "true", "echo", "cat", "dd", "tail", "kill", "ls", "id")
M = TypeVar("M", bound=Message)


class Engine:
    """podman's service on a file system in memory."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.url = f"unix://{place}/sock"
        self._programs = place / "bin"
        self._programs.mkdir()
        for name in ("podman", "crun", "conmon"):  # from memory: the host's files are far away
            shutil.copy(str(shutil.which(name)), self._programs / name)
        configuration = place / "containers.conf"
        configuration.write_text(
            f'[engine]\nevents_logger="file"\nconmon_path=["{self._programs}/conmon"]\nruntime="crun"\n'
            f'[engine.runtimes]\ncrun=["{self._programs}/crun"]\n[containers]\nlog_driver="k8s-file"\n'
        )
        self.env = {**os.environ, "CONTAINERS_CONF": str(configuration)}
        self._options = [
            str(self._programs / "podman"),
            f"--root={place}/root",
            f"--runroot={place}/runroot",
            "--cgroup-manager=cgroupfs",
        ]
        # Podman moves whatever is in its cgroup into a new one, so it gets one of its own.
        self._cgroup = Path("/sys/fs/cgroup/engine")
        self._cgroup.mkdir()
        self._import_image()
        self.service = subprocess.Popen(self.podman("system", "service", "-t", "0", self.url), env=self.env)
        end = time.monotonic() + PATIENCE_S
        while not (place / "sock").exists():
            assert time.monotonic() < end
            time.sleep(0.1)

    def _import_image(self) -> None:
        root = self.place / "image"
        (root / "bin").mkdir(parents=True)
        shutil.copy("/bin/busybox", root / "bin" / "busybox")
        for name in PROGRAMS:
            (root / "bin" / name).symlink_to("busybox")
        with tarfile.open(self.place / "image.tar", "w") as tar:
            tar.add(root, arcname=".")
        subprocess.run(self.podman("import", "-q", str(self.place / "image.tar"), IMAGE), env=self.env, check=True)

    def podman(self, *arguments: str) -> list[str]:
        enter = f'echo 0 >{self._cgroup}/cgroup.procs && exec "$@"'
        return ["/bin/sh", "-c", enter, "sh", *self._options, *arguments]

    def close(self) -> None:
        self.service.terminate()
        self.service.wait(PATIENCE_S)


class Bench:
    """A DockerContainerizer with a pretended agent."""

    name = "containerizer"
    node = Node("")

    def __init__(self, work_dir: Path, engine: Engine) -> None:
        self.work_dir, self.engine = work_dir, engine
        self.rng = random.Random(0)
        self.loop = asyncio.new_event_loop()
        self.start()

    def start(self) -> None:
        from mesos_actor.isolation.docker.containerizer import DockerContainerizer

        self.messages: list[Message] = []
        self.logged: list[tuple[str, Any]] = []
        self.port = DockerContainerizer(
            self.work_dir, url=self.engine.url, volume_roots=(str(self.work_dir / "volumes"),), exit_repeat_us=10**10
        )
        self._do(lambda: self.port.start(self))

    def now_us(self) -> int:
        return time.time_ns() // 1_000

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self.messages.append(message)

    def call_later(self, delay_us: int, fn: Callable[[], None]) -> TimerHandle:
        return self.loop.call_later(delay_us / 1e6, fn)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.logged.append((event, fields))

    def _do(self, call: Callable[[], None]) -> None:
        async def calling() -> None:
            call()

        self.loop.run_until_complete(calling())

    def ask(self, *messages: Message) -> None:
        for message in messages:
            self._do(lambda message=message: self.port.on_message(Address("/agent"), "", Principal("local"), message))  # type: ignore[misc]

    def until(self, condition: Callable[[], Any], what: str) -> None:
        async def turning() -> None:
            end = time.monotonic() + PATIENCE_S
            while not condition():
                assert time.monotonic() < end, f"{what}: got {self.messages}, {self.logged}"
                await asyncio.sleep(0.05)

        self.loop.run_until_complete(turning())

    def expect(self, kind: type[M], container_id: str | None = None) -> M:
        def fitting() -> list[M]:
            return [
                message
                for message in self.messages
                if isinstance(message, kind) and container_id in (None, getattr(message, "container_id", None))
            ]

        self.until(fitting, f"{kind.__name__} of {container_id}")
        found = fitting()[0]
        self.messages.remove(found)
        return found

    def launch(self, name: str, script: str, resources: str = "", **spec: Any) -> None:
        command = Command(
            (script,), shell=True, container=ContainerSpec(IMAGE, "docker", **{"network": "none", **spec})
        )
        asked = Resources.parse(resources) if resources else Resources()
        self.ask(LaunchContainer(ContainerId(name), FrameworkId("f"), command, asked))

    def sandbox(self, name: str) -> Path:
        return self.work_dir / "sandboxes" / "f" / name

    def in_engine(self, name: str) -> bool:
        asked = self.engine.podman("ps", "-aq", "--filter", f"label={CONTAINER_LABEL}={name}")
        return bool(subprocess.run(asked, env=self.engine.env, capture_output=True, check=True).stdout.strip())

    def restart(self) -> None:
        self._do(self.port.close)
        self.start()

    def close(self) -> None:
        self.ask(RecoverContainers(()))
        self.expect(ContainersRecovered)
        self.until(lambda: not self.port._containers, "the removal of all")
        self._do(self.port.close)
        self.loop.close()


@pytest.fixture(scope="module")
def engine() -> Iterator[Engine]:
    if os.environ.get("MESOS_ACTOR_IN_VM") != "1":
        pytest.skip("runs in the machine of scripts/vm")
    place = Path("/run/engine")
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "engine", str(place)], check=True)
    found = Engine(place)
    yield found
    found.close()


@pytest.fixture
def bench(engine: Engine, tmp_path: Path) -> Iterator[Bench]:
    work_dir = tmp_path / "agent"
    (work_dir / "volumes" / "data").mkdir(parents=True)
    (work_dir / "volumes" / "data" / "file").write_text("of the host")
    found = Bench(work_dir, engine)
    yield found
    found.close()


def test_container_exit_statuses_are_reported(bench: Bench) -> None:
    """Several at once: each costs seconds in an emulated machine."""
    volume = Volume(str(bench.work_dir / "volumes" / "data"), "/data", True)
    bench.launch(
        "fine",
        "echo hello; echo oops >&2; cat /data/file; echo x >/data/no || echo y >$MESOS_SANDBOX/made; exit 3",
        volumes=(volume,),
    )
    limits = "cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/cpu.weight"
    bench.launch("hog", f"{limits}; exec tail /dev/zero", "mem:32;cpus:0.5")
    bench.launch("deaf", "trap '' TERM; echo ready; while :; do sleep 1; done")
    bench.launch("hears", "trap 'exit 0' TERM; echo ready; while :; do sleep 1; done", read_only_root=True)
    bench.ask(
        LaunchContainer(
            ContainerId("wrong"),
            FrameworkId("f"),
            Command(("/no-such-program",), container=ContainerSpec(IMAGE, network="none")),
            Resources(),
        ),
        LaunchContainer(
            ContainerId("absent"),
            FrameworkId("f"),
            Command(("x",), container=ContainerSpec("localhost/none", pull="never")),
            Resources(),
        ),
    )

    assert bench.expect(ContainerFailed, "absent").reason == "fetch"
    wrong = bench.expect(ContainerFailed, "wrong")
    assert (wrong.reason, "no-such-program" in wrong.text) == ("spawn", True)
    assert bench.expect(ContainerExited, "fine") == ContainerExited(ContainerId("fine"), exit_status=3)
    assert (bench.sandbox("fine") / "stdout").read_text() == "hello\nof the host"
    assert (bench.sandbox("fine") / "stderr").read_text().startswith("oops\n")
    assert (bench.sandbox("fine") / "made").read_text() == "y\n"
    hog = bench.expect(ContainerExited, "hog")
    assert (hog.signal, hog.killed) == (9, False), hog
    most, weight = (bench.sandbox("hog") / "stdout").read_text().split()
    assert (most, 1 <= int(weight) < 100) == (str(32 << 20), True)
    for name in ("deaf", "hears"):
        bench.until(lambda name=name: "ready" in (bench.sandbox(name) / "stdout").read_text(), name)  # type: ignore[misc]
        assert bench.expect(ContainerStarted, name).pid > 0
    bench.ask(MeasureContainers((ContainerId("deaf"),)))
    assert bench.expect(ContainerUsage).usages[0].processes >= 1
    bench.ask(KillContainer(ContainerId("deaf"), 1_000), KillContainer(ContainerId("hears"), 3_600_000))
    assert bench.expect(ContainerExited, "hears").exit_status == 0
    deaf = bench.expect(ContainerExited, "deaf")
    assert (deaf.signal, deaf.killed) == (9, True)


def test_restarted_agent_finds_its_containers_and_removes_the_others(bench: Bench) -> None:
    for name in ("kept", "orphan"):
        bench.launch(name, "trap 'exit 5' TERM; echo one; while [ ! -e $MESOS_SANDBOX/go ]; do sleep 1; done; echo two")
    for name in ("kept", "orphan"):
        bench.until(lambda name=name: (bench.sandbox(name) / "stdout").exists(), "output")  # type: ignore[misc]
        bench.until(lambda name=name: "one" in (bench.sandbox(name) / "stdout").read_text(), "output")  # type: ignore[misc]
    pid = bench.expect(ContainerStarted, "kept").pid

    bench.restart()
    bench.ask(RecoverContainers((ContainerId("kept"), ContainerId("never"))))

    (recovered,) = bench.expect(ContainersRecovered).containers
    assert (recovered.container_id, recovered.running, recovered.pid) == ("kept", True, pid)
    bench.until(lambda: not bench.port.is_live(ContainerId("orphan")), "the orphan's removal")
    (bench.sandbox("kept") / "go").touch()
    assert bench.expect(ContainerExited, "kept") == ContainerExited(ContainerId("kept"), exit_status=0)
    assert (bench.sandbox("kept") / "stdout").read_text() == "one\ntwo\n"
    bench.ask(ForgetContainer(ContainerId("kept")))
    bench.until(lambda: not bench.in_engine("kept"), "its removal from the engine")
    bench.restart()
    bench.ask(RecoverContainers((ContainerId("kept"),)))
    assert bench.expect(ContainersRecovered).containers == ()


@pytest.mark.xfail(strict=True, reason="podman 4.3 does not say that memory ran out; see docs/reference/parity.md")
def test_out_of_memory_is_reported(bench: Bench) -> None:
    bench.launch("hog", "exec tail /dev/zero", "mem:32;cpus:0.5")

    hog = bench.expect(ContainerExited, "hog")

    assert (hog.signal, hog.text[:13]) == (9, "out of memory")
