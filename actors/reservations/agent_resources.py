"""Resource operations on the agent: checkpoints them, keeps the volumes' directories, and binds them into containers.

The checkpoint is written before a directory is created or deleted, and lists that work until the port confirms it. So
after any crash the work is repeated, and only a DESTROY ever deletes data.
Source: Mesos src/slave/slave.cpp `applyOperation`, `syncCheckpointedResources`.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from ...protocol.errors import InvalidInput
from ...protocol.ids import Address
from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.operations import (
    AcknowledgeOperation,
    ApplyOperations,
    BoundVolume,
    OperationUpdate,
    ResourcesRecord,
    ResourceState,
    TendVolume,
    VolumeDirectory,
    VolumeTended,
)
from ...protocol.messages.values import Task
from ...protocol.resources.bundle import Resource
from ...protocol.resources.operations import apply, as_declared, checkpointed
from ...protocol.senders import Sender
from ...protocol.validation.mounts import mounts_of
from ..actor import SECOND_US, Context, handles
from ..agent_parts.registration import Registration
from ..agent_parts.workload import Executor, HostedFramework, Workload
from ..composition import timer
from ..conditions import Conditions
from ..settings import AgentSettings
from .ledger import remembered
from .volume_sizes import VOLUMES, VolumeSizes

RESOURCES_KEY = "resources"
RETRY_US = 10 * SECOND_US
"""Interval at which a directory that could not be created or deleted is tried again."""
OUTDATED = "The agent's reservations or volumes are not those of the offer"

Key = tuple[str, str]
"""The role and id of a volume."""


class AgentResources:
    """The agent's `total`: its declared resources after all operations."""

    def __init__(
        self,
        settings: AgentSettings,
        registration: Registration,
        workload: Workload,
        conditions: Conditions,
        sizes: VolumeSizes,
    ) -> None:
        self.sizes = sizes
        self._settings = settings
        self._registration = registration
        self._workload = workload
        self._conditions = conditions
        self.record = ResourcesRecord()
        self.total = settings.resources
        self.volumes: dict[Key, Resource] = {}

    def load(self, ctx: Context, record: object) -> None:
        """Continue from the checkpoint, if `record` is one."""
        if isinstance(record, ResourcesRecord):
            self._adopt(ctx, record)
            self.tend(ctx)
            self.sizes.follow(ctx, self._by_directory(), is_restart=True)

    def _by_directory(self) -> dict[VolumeDirectory, Resource]:
        return {one: self.volumes[one.role, one.volume_id] for one in self.record.directories}

    def state(self) -> ResourceState | None:
        """What the agent reports when it registers; None before its first operation."""
        record = self.record
        return ResourceState(self.total, record.version, record.finished, record.count) if record.version else None

    def _adopt(self, ctx: Context, record: ResourcesRecord) -> None:
        """Compute the total. An agent that was restarted with too few resources keeps all its volumes, and launches
        nothing until that is corrected."""
        declared, needed = self._settings.resources, as_declared(record.checkpointed)
        self.record = record
        self.total = declared.without(needed) + record.checkpointed
        self.volumes = {(entry.role, entry.volume_id): entry for entry in record.checkpointed.volumes()}
        if declared.contains(needed):
            self._conditions.clear(ctx, "reservations")
        else:
            text = f"reservations and volumes need {needed.without(declared).brief()} more than --resources declares"
            self._conditions.report(ctx, "reservations", f"{text}; declare them again", blocks_launches=True)

    def _keep(self, ctx: Context, record: ResourcesRecord) -> None:
        self.record = record
        ctx.persist(RESOURCES_KEY, record)

    # -- operations

    @handles(ApplyOperations, sender=Sender.LEADER)
    def on_apply(self, ctx: Context, sender: Address, message: ApplyOperations) -> None:
        if not self._registration.connected or message.status.version == self.record.version:
            return  # the state that we have reported must stay true; the master drops what it lacks
        try:
            record = self._applied(message)
        except InvalidInput as error:
            ctx.warn("operation_not_applied", text=str(error))
            self._registration.seek(ctx, at_once=True)
            return
        ctx.persist(RESOURCES_KEY, record)
        self._adopt(ctx, record)
        self.tend(ctx)
        self.sizes.follow(ctx, self._by_directory())
        ctx.send(sender, OperationUpdate(replace(message.status, state="FINISHED")))

    def _applied(self, message: ApplyOperations) -> ResourcesRecord:
        """The checkpoint after the operations. Raises InvalidInput if the master's view differs from ours."""
        record, total, version = self.record, self.total, message.status.version
        if message.attempt != self._registration.attempt:
            raise InvalidInput("it was sent before the latest registration")
        if message.base_version != record.version:
            raise InvalidInput(f"the master expects version {message.base_version!r}, not {record.version!r}")
        directories = {(one.role, one.volume_id): one for one in record.directories}
        created, deleted = list(record.to_create), list(record.to_delete)
        for number, operation in enumerate(message.operations):
            if problem := operation.error():
                raise InvalidInput(problem)
            total = apply(operation, total)
            for entry in operation.resources:
                key, root = (entry.role, entry.volume_id), entry.details.root if entry.details else ""
                if operation.kind == "CREATE":
                    directories[key] = VolumeDirectory(*key, f"{version}{number:x}", root)
                    created.append(directories[key])
                elif operation.kind == "DESTROY":
                    deleted.append(directories.pop(key))
        finished = tuple(remembered([*record.finished, replace(message.status, state="FINISHED")]))
        to_create = tuple(one for one in created if one not in deleted)
        return ResourcesRecord(
            checkpointed(total), version, finished, (*directories.values(),), to_create, (*deleted,), record.count + 1
        )

    @handles(AcknowledgeOperation, sender=Sender.LEADER)
    def on_acknowledge(self, ctx: Context, _sender: Address, message: AcknowledgeOperation) -> None:
        rest = tuple(one for one in self.record.finished if one.version != message.version)
        if len(rest) < len(self.record.finished):
            self._keep(ctx, replace(self.record, finished=rest))

    # -- directories

    @timer("tend-volumes")
    def tend(self, ctx: Context, _rest: str = "") -> None:
        """Ask the port for all work that it has not confirmed."""
        for directory in self.record.to_create:
            ctx.send(VOLUMES, TendVolume("create", directory))
        for directory in self.record.to_delete:
            ctx.send(VOLUMES, TendVolume("delete", directory))
        if self.record.to_create or self.record.to_delete:
            ctx.set_timer("tend-volumes", RETRY_US)

    @handles(VolumeTended, sender=Sender.PORT)
    def on_tended(self, ctx: Context, _sender: Address, message: VolumeTended) -> None:
        action, directory, record = message.request.action, message.request.directory, self.record
        if action == "measure":
            self.sizes.on_measured(ctx, message)
        elif action == "limit":
            if message.error:
                ctx.warn("volume_not_limited", volume=directory.volume_id, text=message.error)
        elif message.error:
            self._conditions.report(ctx, "volumes", f"cannot {action} '{directory.volume_id}': {message.error}")
        elif directory in (waiting := getattr(record, f"to_{action}")):
            self._keep(ctx, replace(record, **{f"to_{action}": tuple(one for one in waiting if one != directory)}))
            if not (self.record.to_create or self.record.to_delete):
                self._conditions.clear(ctx, "volumes")

    # -- containers

    def _uses(self) -> Iterator[Key]:
        """The volumes of all containers."""
        for entry in self._workload.containers.values():
            owner = entry.info if isinstance(entry, Executor) else entry.task
            for mount in mounts_of(owner.command, owner.resources) if owner.command is not None else ():
                yield mount.role, mount.volume_id

    def refusal(self, task: Task, version: str, framework: HostedFramework) -> str | None:
        """Why a task that was launched on `version` of the resources cannot start now. The master offers a volume again
        while a removed framework's task is still being killed."""
        if version != self.record.version:
            return OUTDATED
        if task.executor_id in framework.executors:
            return None
        owner = task if task.executor is None else task.executor
        for mount in mounts_of(owner.command, owner.resources) if owner.command is not None else ():
            key = (mount.role, mount.volume_id)
            if key not in self.volumes:
                return OUTDATED
            if not self.volumes[key].is_shared and key in self._uses():
                return f"Volume '{mount.volume_id}' is still in use by a task that is being killed"
        return self.sizes.admit(owner)

    def bind(self, launch: LaunchContainer) -> LaunchContainer:
        """Add the directories of the launch's volumes. Their sizes do not count for its sandbox."""
        directories = {(one.role, one.volume_id): one for one in self.record.directories}
        volumes = []
        for mount in mounts_of(launch.command, launch.resources):
            key = (mount.role, mount.volume_id)
            volumes.append(BoundVolume(directories[key], mount.path, mount.read_only, self.volumes[key].is_shared))
        return replace(launch, volumes=tuple(volumes), resources=launch.resources - launch.resources.volumes())
