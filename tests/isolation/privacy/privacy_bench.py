"""Real containers with private views of the host."""

from pathlib import Path

from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.host_paths.rights import Hidden
from mesos_actor.isolation.pipeline.fetch import Sources
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.isolation.privacy.secret_files import PrivacyCleanup
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    LaunchContainer,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Uri
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import RealBench


class Bench(RealBench):
    """An agent's containerizer, with a key directory beside its work directory."""

    inner: ProcessContainerizer

    def __init__(self, top: Path) -> None:
        self.keys, self.serial = top / "config" / "keys", 0
        self.keys.mkdir(parents=True)
        (self.keys / "key").write_text("the key")
        (top / "work").mkdir()
        sources = Sources(hidden=(Hidden.of(self.keys), Hidden.of(top / "work")))

        def make(path: Path) -> PrivacyCleanup:
            self.inner = self.containerizer(path, sources)
            return PrivacyCleanup(self.inner, path)

        super().__init__(top / "work", make)

    def containerizer(self, path: Path, sources: Sources) -> ProcessContainerizer:
        return ProcessContainerizer(
            path, launcher_idle_s=5, isolators=[RootIsolator(path, hidden=sources.hidden)], sources=sources
        )

    def launcher_pid(self) -> int:
        self.until(lambda: bool(self.inner.launcher_pid), "a launcher")
        return self.inner.launcher_pid

    def launch(self, script: str, container: ContainerSpec | None = None, user: str = "", *uris: Uri) -> ContainerId:
        self.serial += 1
        name, secrets = ContainerId(f"c{self.serial}"), (SecretValue("db", b"swordfish\n"),)
        command = Command((script,), shell=True, user=user, container=container, uris=uris)
        self.send(LaunchContainer(name, FrameworkId("f"), command, Resources(), private=True, secrets=secrets))
        return name

    def output(self, name: ContainerId) -> str:
        self.expect(ContainerExited, name)
        return (self.work_dir / "sandboxes" / "f" / name / "stdout").read_text()
