"""A job whose tasks a real launcher runs in reused containers, however slow the host is."""

import contextlib
import os
import shutil
import signal
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement import isolator
from mesos_actor.isolation.images.unpack import unpack_here
from mesos_actor.isolation.launcher import client
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.pipeline.fetch import Sources
from mesos_actor.isolation.pipeline.isolator import BaseIsolator
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.isolation.privacy import plan
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerStarted,
    LaunchContainer,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.own_python import Invocation
from tests.isolation.benches import wait_for_end
from tests.isolation.container_ids import own_id
from tests.isolation.images.image_files import archive, link, member, write_layout
from tests.isolation.privacy.privacy_bench import Bench

BUSYBOX = Path("/usr/bin/busybox")
_WITH_SLOW_CLOCK = """
import signal, time
from mesos_actor.isolation.reuse import cache
cache.SHORT_S = cache.MAX_AGE_S = 10_000
cache.PRICE = {price}
real, skipped = time.monotonic, []
time.monotonic = lambda: real() + sum(skipped)
signal.signal(signal.SIGUSR1, lambda *_: skipped.append(cache.SHORT_S))
main()"""


def control_launcher(monkeypatch: pytest.MonkeyPatch, price: int) -> None:
    """Every task is short until `Job.let_time_pass`, and a container is made after `price` of them."""
    original = client._command

    def command(directory: Path, idle_s: float) -> Invocation:
        argv, env = original(directory, idle_s)
        return Invocation([word.replace("; main()", _WITH_SLOW_CLOCK.format(price=price)) for word in argv], env)

    monkeypatch.setattr(client, "_command", command)
    monkeypatch.setattr(isolator, "unpack_in_helper", unpack_here)
    monkeypatch.setattr(plan, "_program", lambda: ())
    monkeypatch.setattr("mesos_actor.isolation.privacy.secret_files.hiding_error", lambda _: "")


class Job(Bench):
    """Launches tasks of one kind."""

    settings = ContainerSettings()
    isolators: tuple[BaseIsolator, ...] = ()
    resources = Resources.of(cpus=1, mem=64)
    framework = "f"
    has_cgroups = True

    def containerizer(self, path: Path, sources: Sources) -> ProcessContainerizer:
        isolators = (*self.isolators, isolator.RootIsolator(path, [str(path.parent)], has_cgroups=self.has_cgroups))
        return ProcessContainerizer(
            path, launcher_idle_s=5, isolators=isolators, sources=sources, settings=self.settings
        )

    def become(self, kind: str) -> None:
        """`kind` is `operator`, `client` or `team`, which `-image` or `-confined` may follow."""
        self.who, _, self.place = kind.partition("-")
        container = ContainerSpec() if self.place else None
        if self.place == "image":
            folder = self.work_dir.parent / kind
            program = member("bin/busybox", BUSYBOX.read_bytes(), mode=0o755)
            users = member("etc/passwd", b"app:x:472:472::/:/bin/sh\n")
            write_layout(folder, [archive(program, users, link("bin/sh", "bin/busybox", hard=True))], packed=False)
            container = ContainerSpec(f"oci:{folder}")

        self.command = Command((), user="" if self.who == "client" else "nobody", container=container)
        self.rights: dict[str, Any] = {
            "private": self.who != "operator",
            "prefers_private": self.who == "client",
            "team_name": "lab" if self.who == "team" else "",
        }

    def next_launch(self, *argv: str, **changes: Any) -> LaunchContainer:
        self.serial += 1
        name = own_id(f"task{self.serial}")
        self.last = LaunchContainer(
            name,
            FrameworkId(self.framework),
            replace(self.command, argv=argv, **changes),
            self.resources,
            secrets=(SecretValue("db", f"secret of {name}".encode()),),
            **self.rights,
        )
        return self.last

    def begin(self, script: str, **changes: Any) -> ContainerId:
        self.send(self.next_launch("sh", "-c", script, **changes))
        return self.last.container_id

    def sandbox(self, container_id: str) -> Path:
        return self.work_dir / "sandboxes" / self.framework / container_id

    def run(self, script: str, **changes: Any) -> str:
        name = self.begin(script, **changes)
        assert self.expect(ContainerExited, name).exit_status == 0, (self.sandbox(name) / "stderr").read_text()
        return (self.sandbox(name) / "stdout").read_text().replace(name, "NAME").strip()

    def parent(self, **changes: Any) -> int:
        """Run a task, and return its parent or, with a pid namespace, its waiter."""
        parent = int(self.run("echo $PPID", **changes))
        return self.expect(ContainerStarted, self.last.container_id).pid if self.place else parent

    def warm_up(self) -> int:
        """Return the runner, or its waiter, that takes the next task."""
        parent = self.parent()
        assert parent in tree.children_of(self.launcher_pid()), (self.work_dir / "launcher/launcher.log").read_text()
        return parent

    def stop_idle_runner(self) -> None:
        """A runner tells its keeper of an exit last. If it were stopped sooner, the next task would get no streams."""
        runner = self.warm_up()
        mounts = Path(f"/proc/{runner}/mountinfo")
        self.until(lambda: f"/{self.last.container_id} " not in mounts.read_text(), "the keeper has unmounted")
        os.kill(runner, signal.SIGSTOP)

    def begin_waiting(self, script: str = "echo ready", **changes: Any) -> tuple[ContainerId, int]:
        """Start a task that exits with 7 at SIGTERM, and return it with its pid."""
        name = self.begin(f"trap 'echo bye; exit 7' TERM; {script}; while :; do sleep 0.01; done", **changes)
        self.wait_for_file(self.sandbox(name) / "stdout", "ready")
        return name, self.expect(ContainerStarted, name).pid

    def let_time_pass(self) -> None:
        """Running tasks become long, and idle containers end."""
        os.kill(self.launcher_pid(), signal.SIGUSR1)

    def end(self) -> None:
        launcher = self.launcher_pid()
        self.do(self.port.close)
        self.loop.close()
        tree.kill_descendants(launcher)
        with contextlib.suppress(ProcessLookupError):
            os.kill(launcher, signal.SIGKILL)
        wait_for_end(launcher)
        shutil.rmtree((self.work_dir / "secrets").resolve())
