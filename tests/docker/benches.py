"""Both containerizers, with an image from the registry."""

from pathlib import Path
from typing import Any

from msgspec.structs import replace

from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.docker.containerizer import DockerContainerizer
from mesos_actor.isolation.docker.relay import RELAYS_DIRECTORY
from mesos_actor.isolation.images.registry import RegistryOptions
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerStarted,
    ForgetContainer,
    LaunchContainer,
    RecoverContainers,
    RecoveredContainer,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from mesos_actor.protocol.ports import Port
from tests.docker.daemons import IMAGE, REGISTRY
from tests.isolation.benches import RealBench, launch
from tests.isolation.container_ids import own_id

SPEC = ContainerSpec(IMAGE, "docker", init=True)
TASK = own_id("task")


def gate(name: str) -> str:
    """A line of shell that ends when the sandbox has this file."""
    return f"until [ -e $MESOS_SANDBOX/{name} ]; do sleep 0.05; done"


def launch_in_image(container_id: str, command: Command, **fields: Any) -> LaunchContainer:
    return launch(container_id, replace(command, container=command.container or SPEC), **fields)


class ImageBench(RealBench):
    """The built-in containers. Tasks may mount what is below `work_dir`'s parent."""

    helper_processes = 2
    """The init, and the process that waits for the init."""
    commands = RealBench.commands | {
        "no such program": Command(("no-such-program",), container=replace(SPEC, init=None))
    }

    def __init__(self, work_dir: Path) -> None:
        super().__init__(work_dir, self.make_port)

    def make_port(self, work_dir: Path) -> Port:
        registries = RegistryOptions((REGISTRY,))
        roots = RootIsolator(work_dir, (str(work_dir.parent),), has_cgroups=False, registries=registries)
        return ProcessContainerizer(work_dir, isolators=(roots,), launcher_idle_s=5, exit_repeat_us=200_000)

    def begin(self, script: str, container_id: ContainerId = TASK) -> int:
        """Start a script, wait until it has printed `ready`, and return its pid."""
        self.send(launch_in_image(container_id, Command((script,), shell=True)))
        pid = self.expect(ContainerStarted, container_id).pid
        self.wait_for_file(self.sandbox(container_id) / "stdout", "ready")
        return pid

    def open_gate(self, name: str) -> None:
        (self.sandbox(TASK) / name).touch()

    def output(self, stream: str = "stdout") -> bytes:
        return (self.sandbox(TASK) / stream).read_bytes()

    def recover(self, container_id: ContainerId = TASK) -> RecoveredContainer:
        """Start the dropped agent again."""
        self.start()
        self.send(RecoverContainers((container_id,)))
        (recovered,) = self.expect(ContainersRecovered).containers
        return recovered

    def recover_exit(self) -> RecoveredContainer | ContainerExited:
        """Start the dropped agent again, and wait for the task's end."""
        recovered = self.recover()
        return self.expect(ContainerExited, TASK) if recovered.running else recovered


class EngineBench(ImageBench):
    """Docker Engine."""

    helper_processes = 1
    forgotten: tuple[str, ...] = ()

    def make_port(self, work_dir: Path) -> Port:
        return DockerContainerizer(work_dir, volume_roots=(str(work_dir.parent),), exit_repeat_us=200_000, pause_s=0.2)

    def send(self, *messages: Message) -> None:
        self.forgotten += tuple(message.container_id for message in messages if isinstance(message, ForgetContainer))
        super().send(*messages)

    def _await_removal(self, pattern: str) -> None:
        self.until(lambda: not any((self.work_dir / RELAYS_DIRECTORY).glob(pattern)), "the removal from the engine")

    def drop_agent(self) -> None:
        for container_id in self.forgotten:  # closing would cancel their removal
            self._await_removal(f"*{container_id}*")
        self.do(self.port.close)

    def close(self) -> None:
        self.send(RecoverContainers(()))
        self._await_removal("*")
        self.do(self.port.close)
        self.loop.close()
