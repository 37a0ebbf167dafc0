"""Holds a launch until the folders that other tasks have handed on to it are on this host.

The agent reports the parts that it lacks, and the leader has them copied here to stay. So a host gets each part once,
however many of its tasks read it. Each task then gets a directory of hard links, which is scratch under the id of its
container, and is deleted after the task's end.
"""

from collections import defaultdict
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts.agent_resources import VOLUMES
from mesos_actor.actors.agent_parts.part_store import PartStore
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.protocol.ids import ContainerId, TaskId, local
from mesos_actor.protocol.messages.checkpoints import (
    AwaitedParts,
    AwaitedStep,
    DirectoriesMerged,
    LinkFolders,
    PartName,
    Writer,
    directory_of,
    may_receive,
    name_of,
)
from mesos_actor.protocol.messages.containers import ContainerFailed, FetchState, LaunchContainer, SlowContainer
from mesos_actor.protocol.messages.operations import BoundVolume, VolumeDirectory
from mesos_actor.protocol.messages.values.commands import HANDED

LINKS = "links"
"""The version name of a task's directory of links."""


class _Waiting(msgspec.Struct):
    """A launch that waits for its folders."""

    run: TaskRun
    launch: LaunchContainer
    heir: Writer
    since_us: int
    missing: dict[str, PartName]
    """By their paths, like `found`."""
    found: dict[str, VolumeDirectory] = {}
    text: str = ""


class HandedFolders:
    """The launches on one agent that wait for handed-on folders. `proceed` gets each when it has them."""

    def __init__(
        self, store: PartStore, workload: Workload, proceed: Callable[[Context, TaskRun, LaunchContainer], None]
    ) -> None:
        self._store = store
        self._workload = workload
        self._proceed = proceed
        self.waiting: dict[ContainerId, _Waiting] = {}
        #: The containers whose links the port is making.
        self._linking: set[str] = set()

    def hold(self, ctx: Context, run: TaskRun, launch: LaunchContainer) -> None:
        principal = self._workload.frameworks[run.framework_id].info.principal
        heir = Writer(run.framework_id, TaskId(""), principal, launch.command.user)
        missing = {folder.path: name_of(run.role, folder) for folder in launch.command.handed or ()}
        self.waiting[run.container_id] = _Waiting(run, launch, heir, ctx.now_us, missing)

    def forget(self, container_id: ContainerId) -> None:
        self.waiting.pop(container_id, None)

    def keys(self) -> set[str]:
        """The keys of the parts that launches count on."""
        return {directory.volume_id for waiting in self.waiting.values() for directory in waiting.found.values()}

    def is_in_use(self, key: str) -> bool:
        """Whether this is the key of a directory of links that must stay."""
        run = self._workload.containers.get(ContainerId(key))
        return key in self._linking or (isinstance(run, TaskRun) and not run.stream.terminal)

    def advance(self, ctx: Context) -> None:
        """Note the parts that have arrived, and have the links made for each launch that lacks none."""
        for container_id, waiting in self.waiting.items():
            for path, name in list(waiting.missing.items()):
                parts = self._store.record_of(name.key).parts
                part = next((part for part in parts if may_receive(waiting.heir, name, part)), None)
                if part is not None:
                    waiting.found[path] = directory_of(part.key, part.version)
                    del waiting.missing[path]

            if not (waiting.missing or container_id in self._linking):
                self._linking.add(container_id)
                self._store.add_scratch(ctx, container_id, LINKS)
                ctx.send(VOLUMES, LinkFolders(directory_of(container_id, LINKS), waiting.found))

    def on_linked(self, ctx: Context, message: DirectoriesMerged) -> None:
        container_id = ContainerId(message.target.volume_id)
        self._linking.discard(container_id)
        if container_id not in self.waiting:
            return
        if message.error:
            self._fail(ctx, container_id, f"its folder `{HANDED}` could not be made: {message.error}")
            return

        waiting = self.waiting.pop(container_id)
        volume = BoundVolume(message.target, HANDED, read_only=True)
        self._proceed(ctx, waiting.run, replace(waiting.launch, volumes=(*waiting.launch.volumes, volume)))

    def take_step(self, ctx: Context, step: AwaitedStep) -> None:
        keys = set(step.keys)
        for container_id, waiting in list(self.waiting.items()):
            if waiting.heir == step.heir and any(name.key in keys for name in waiting.missing.values()):
                waiting.text = step.text
                if step.error:
                    self._fail(ctx, container_id, step.error, is_final=step.is_final)

    def _fail(self, ctx: Context, container_id: ContainerId, error: str, *, is_final: bool = False) -> None:
        del self.waiting[container_id]
        reason = "sandbox" if is_final else "checkpoint"
        ctx.send(local(ctx.name), ContainerFailed(container_id, reason, f"The task did not start: {error}"))

    def awaited(self) -> tuple[AwaitedParts, ...]:
        """Return `CheckpointReport.awaited`."""
        names: dict[Writer, dict[PartName, None]] = defaultdict(dict)
        for waiting in self.waiting.values():
            if waiting.missing:
                names[waiting.heir] |= dict.fromkeys(waiting.missing.values())
        return tuple(AwaitedParts(heir, tuple(parts)) for heir, parts in names.items())

    def slow_starts(self) -> tuple[SlowContainer, ...]:
        return tuple(
            SlowContainer(container_id, waiting.text, waiting.since_us, FetchState.ADVANCING)
            for container_id, waiting in self.waiting.items()
            if waiting.text
        )
