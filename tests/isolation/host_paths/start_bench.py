"""A real containerizer whose starts may be slow."""

import pwd
import threading
from pathlib import Path

from mesos_actor.isolation.confinement import isolator
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    KillContainer,
    LaunchContainer,
    ReportSlowStarts,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Volume
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import RealBench
from tests.isolation.images.image_files import archive, link, member, write_layout

BUSYBOX = Path("/usr/bin/busybox")
NOBODY = pwd.getpwnam("nobody")


class Host(RealBench):
    """An agent's containerizer with the mount point `nfs`, and a name service that the test controls."""

    def __init__(self, top: Path) -> None:
        self.top = top
        self.nfs = top / "nfs"
        self.nfs.mkdir()
        self.serial = 0
        self.home = NOBODY.pw_dir
        self.name_service_answers = threading.Event()
        self.name_service_answers.set()
        self.image = self.write_image(top / "image")
        super().__init__(top / "work", self._containerizer)

    def _containerizer(self, path: Path) -> ProcessContainerizer:
        return ProcessContainerizer(path, launcher_idle_s=5, isolators=[isolator.RootIsolator(path, [str(self.top)])])

    @staticmethod
    def write_image(path: Path) -> str:
        busybox = member("bin/busybox", BUSYBOX.read_bytes(), mode=0o755)
        write_layout(path, [archive(busybox, link("bin/sh", "bin/busybox", hard=True))], packed=False)
        return f"oci:{path}"

    def launch(self, command: Command, job: str = "f") -> ContainerId:
        """A command with a user is a team's."""
        self.serial += 1
        name = ContainerId(f"c{self.serial}")
        self.send(LaunchContainer(name, FrameworkId(job), command, Resources.of(mem=200), private=bool(command.user)))
        return name

    def output(self, name: ContainerId, stream: str = "stdout") -> str:
        assert self.expect(ContainerExited, name).exit_status == 0, (self.sandbox_of(name) / "stderr").read_text()
        return (self.sandbox_of(name) / stream).read_text().strip()

    def sandbox_of(self, name: ContainerId) -> Path:
        return self.work_dir / "sandboxes" / "f" / name

    def causes(self) -> dict[ContainerId, str]:
        """The last report to the agent."""
        reports = [message for message in self.inbox.messages if isinstance(message, ReportSlowStarts)]
        return {slow.container_id: slow.text for slow in reports[-1].containers} if reports else {}

    def await_cause(self, name: ContainerId, text: str) -> None:
        self.until(lambda: text in self.causes().get(name, ""), lambda: f"{text}; got {self.inbox.messages}")

    def cancel(self, *names: ContainerId) -> None:
        self.send(*(KillContainer(name, 3_600_000) for name in names))
        for name in names:
            assert self.expect(ContainerExited, name).killed

    def in_image(self, script: str, *volumes: Volume, cwd: str = "") -> Command:
        container = ContainerSpec(self.image, volumes=volumes)
        return Command((script,), shell=True, user="nobody", container=container, cwd=cwd)
