"""Resource operations on the agent: stores them, keeps the volumes' directories, and binds them into containers.

The record is written before a directory is created or deleted, and lists that work until the port confirms it. So
after any crash the work is repeated, and only a DESTROY ever deletes data.
Source: Mesos src/slave/slave.cpp `applyOperation`, `syncCheckpointedResources`.
"""

from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.workload import Executor, HostedFramework, TaskRun, Workload
from mesos_actor.actors.composition import Composition, timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.reservations.ledger import remembered
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, local
from mesos_actor.protocol.messages import checkpoints
from mesos_actor.protocol.messages.containers import KillContainer, LaunchContainer
from mesos_actor.protocol.messages.operations import (
    UNMEASURED,
    AcknowledgeOperation,
    ApplyOperations,
    BoundVolume,
    EndTransfer,
    OperationUpdate,
    PollTransfer,
    ResourcesRecord,
    ResourceState,
    RunTransfer,
    TendVolume,
    TransferReport,
    VolumeDirectory,
    VolumeTended,
)
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Task
from mesos_actor.protocol.resources.bundle import MIB, Resource, Resources
from mesos_actor.protocol.resources.operations import apply, as_declared, checkpointed
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.mounts import mounts_of

VOLUMES = local("volumes")
"""The address of the port that manages volumes' directories."""
TRANSFERS = local("transfers")
"""The address of the port that copies volumes between hosts."""
REST_TIMER = "volume-rest:"
"""Timer prefix, followed by the volume's name."""
REST_FACTOR = 3
"""The pause after a volume's scan, as a multiple of the scan's duration. So short tasks cannot keep the agent
scanning.
"""
RESOURCES_KEY = "resources"
"""The key of the agent's record that holds its reservations and volumes."""
RETRY_US = 10 * SECOND_US
"""Interval at which a directory that could not be created or deleted is tried again."""
OUTDATED = "The agent's reservations or volumes are not those of the offer"
type Key = tuple[str, str]
"""The role and id of a volume."""


# Enforces the sizes of persistent volumes on an agent with cgroups. (Mesos: the isolator disk/du)
#
# A volume is measured at intervals while it has a writer, after each writer, and when the agent starts. An **overfull**
# volume loses its writers and gets no new ones, except a **cleaner**: a command whose rlimit `fsize` is 0. That rlimit
# does not stop every allocation, so cleaners are refused too once the volume has grown under one. Nothing is deleted.


class Gauge(msgspec.Struct, eq=False):
    """The measured disk use of one volume on an agent."""

    directory: VolumeDirectory
    size_bytes: int = 0
    used_bytes: int = 0
    #: Why `used_bytes` is only a lower bound, if that counts as overfull.
    incomplete: str = ""
    #: It may have been written to since the last scan began.
    is_stale: bool = False
    #: When the pending scan was requested.
    asked_us: int | None = None
    is_resting: bool = False
    #: The use when the first cleaner started; None if none has since the volume was last within its size.
    ceiling_bytes: int | None = None

    @property
    def is_overfull(self) -> bool:
        return self.used_bytes > self.size_bytes or bool(self.incomplete)

    @property
    def admits_cleaner(self) -> bool:
        return self.ceiling_bytes is None or (self.used_bytes <= self.ceiling_bytes and not self.incomplete)


class VolumeSizes:
    """The agent's part that measures its volumes, and decides who may write to them. `tell` sends `report` to the
    leader.
    """

    def __init__(self, settings: AgentSettings, workload: Workload, tell: Callable[[Context], None]) -> None:
        self._is_enforced = settings.isolation != "process"
        self._interval_us = settings.disk_watch_interval_ms * 1_000
        self._workload = workload
        self._tell = tell
        self._gauges: dict[str, Gauge] = {}

    def follow(self, ctx: Context, volumes: dict[VolumeDirectory, Resource], *, is_restart: bool = False) -> None:
        """Adopt the agent's current volumes, after their directories were requested."""
        if not self._is_enforced:
            return
        before, self._gauges = self._gauges, {}
        for directory, volume in volumes.items():
            name = _name(directory.role, directory.volume_id)
            known = before.get(name)
            gauge = self._gauges[name] = known if known and known.directory == directory else Gauge(directory)
            if (size_bytes := Resources((volume,)).disk_bytes()) != gauge.size_bytes:
                gauge.size_bytes = size_bytes
                gauge.ceiling_bytes = gauge.ceiling_bytes if gauge.is_overfull else None
                ctx.send(VOLUMES, TendVolume("limit", directory, size_bytes))
            if is_restart:
                self._measure(ctx, gauge)
        if self._gauges and not before:
            ctx.set_timer("measure-volumes", self._interval_us)

    def report(self) -> tuple[tuple[str, str, int], ...]:
        """Return the volumes' sizes for the leader, as `Pong.volumes`."""
        return tuple(
            (gauge.directory.role, gauge.directory.volume_id, used)
            for gauge in self._gauges.values()
            if (used := UNMEASURED if gauge.is_stale or gauge.asked_us is not None else gauge.used_bytes)
        )

    # -- measuring

    @timer("measure-volumes")
    def on_interval(self, ctx: Context, _rest: str) -> None:
        written = {gauge for _, _, gauge in self._writers()}
        for gauge in self._gauges.values():
            if gauge.asked_us is not None:
                ctx.send(VOLUMES, TendVolume("measure", gauge.directory))  # the port ignores it while it scans
            elif gauge in written or gauge.is_stale or gauge.is_overfull:  # an operator may have deleted files
                self._measure(ctx, gauge)
        if self._gauges:
            ctx.set_timer("measure-volumes", self._interval_us)

    def on_ended(self, ctx: Context, container_id: ContainerId) -> None:
        """Measure the volumes that a container could write to. The leader learns that before it learns of the end."""
        entry = self._workload.containers.get(container_id)
        written = [gauge for _, gauge in self._written_by(_owner(entry))] if entry is not None else []
        for gauge in written:
            self._measure(ctx, gauge)
        if written:
            self._tell(ctx)

    def _measure(self, ctx: Context, gauge: Gauge) -> None:
        gauge.is_stale = gauge.is_resting or gauge.asked_us is not None
        if not gauge.is_stale:
            gauge.asked_us = ctx.now_us
            ctx.send(VOLUMES, TendVolume("measure", gauge.directory))

    @timer(REST_TIMER)
    def on_rested(self, ctx: Context, name: str) -> None:
        if (gauge := self._gauges.get(name)) is not None:
            gauge.is_resting = False
            if gauge.is_stale:
                self._measure(ctx, gauge)

    def on_measured(self, ctx: Context, answer: VolumeTended) -> None:
        """Record a scan's result, and kill the containers that may no longer write."""
        directory = answer.request.directory
        name = _name(directory.role, directory.volume_id)
        gauge = self._gauges.get(name)
        if gauge is None or gauge.directory != directory or gauge.asked_us is None:
            return
        ctx.set_timer(REST_TIMER + name, REST_FACTOR * max(0, ctx.now_us - gauge.asked_us))
        gauge.asked_us = None
        gauge.is_resting = True
        if answer.error:
            ctx.warn("volume_not_measured", volume=name, text=answer.error)
        else:
            gauge.used_bytes = answer.used_bytes
            gauge.incomplete = answer.incomplete if self._workload.access.enforced else ""
        if not gauge.is_overfull:
            gauge.ceiling_bytes = None
        writers = list(self._writers())
        for container_id, command, written in writers:
            if text := _problem(written, command):
                ctx.send(CONTAINERIZER, KillContainer(container_id, 0, "disk", text))
        if all(written is not gauge for _, _, written in writers):
            self._tell(ctx)

    # -- writers

    def admit(self, owner: Task | ExecutorInfo) -> str | None:
        """Why a container may not write to its volumes. If it may, it counts as started."""
        written = list(self._written_by(owner))
        for command, gauge in written:
            if text := _problem(gauge, command):
                return text
        for _, gauge in written:
            if gauge.is_overfull and gauge.ceiling_bytes is None:
                gauge.ceiling_bytes = gauge.used_bytes
        return None

    def _writers(self) -> Iterator[tuple[ContainerId, Command, Gauge]]:
        for container_id, entry in self._workload.containers.items():
            for command, gauge in self._written_by(_owner(entry)):
                yield container_id, command, gauge

    def _written_by(self, owner: Task | ExecutorInfo) -> Iterator[tuple[Command, Gauge]]:
        if owner.command is not None:
            for mount in mounts_of(owner.command, owner.resources):
                if not mount.read_only and (gauge := self._gauges.get(_name(mount.role, mount.volume_id))):
                    yield owner.command, gauge


def _name(role: str, volume_id: str) -> str:
    return f"{role}/{volume_id}"  # an id has no slash


def _owner(entry: TaskRun | Executor) -> Task | ExecutorInfo:
    return entry.info if isinstance(entry, Executor) else entry.task


def _problem(gauge: Gauge, command: Command) -> str:
    """Why `command` may not write to the volume; empty if it may."""
    if not gauge.is_overfull:
        return ""
    if gauge.admits_cleaner and any(rlimit.kind == "fsize" and rlimit.hard == 0 for rlimit in command.rlimits):
        return ""
    text = f"holds {-(-gauge.used_bytes // MIB)} MiB, and its size is {gauge.size_bytes // MIB} MiB"
    if gauge.incomplete:
        text = f"cannot be measured, because {gauge.incomplete}"
    fix = "destroy the volume" if gauge.incomplete else "grow or destroy the volume"
    cleaner = ", or delete files in a task with the rlimit fsize=0" if gauge.admits_cleaner else ""
    return f"Volume '{gauge.directory.volume_id}' {text}; {fix}{cleaner}"


class AgentResources:
    """The agent's part that applies reservations and volume operations. `total` is its declared resources after all
    operations.
    """

    def __init__(
        self,
        settings: AgentSettings,
        registration: Registration,
        workload: Workload,
        conditions: Conditions,
        sizes: VolumeSizes,
        composition: Composition,
    ) -> None:
        self._composition = composition
        self.sizes = sizes
        self._registration = registration
        self._workload = workload
        self._conditions = conditions
        self.record = ResourcesRecord()
        self.declared = settings.resources
        """The resources of the settings, without the GPUs that have gone."""
        self.total = settings.resources
        self.volumes: dict[Key, Resource] = {}
        #: The moves from before this start. Their keys and their progress are lost.
        self._interrupted: set[str] = set()

    def declare(self, ctx: Context, declared: Resources) -> None:
        """Change the declared resources. The leader learns of them when the agent registers."""
        self.declared = declared
        self._adopt(ctx, self.record)

    def load(self, ctx: Context, record: object) -> None:
        """Restore the resources from a recovered record, if `record` is the one that holds them."""
        if isinstance(record, ResourcesRecord):
            self._interrupted = {move.move_id for move in record.moves}
            self._adopt(ctx, record)
            self.tend(ctx)
            self.sizes.follow(ctx, self._by_directory(), is_restart=True)

    def _by_directory(self) -> dict[VolumeDirectory, Resource]:
        return {directory: self.volumes[directory.role, directory.volume_id] for directory in self.record.directories}

    def state(self) -> ResourceState | None:
        """What the agent reports when it registers; None before its first operation."""
        record = self.record
        if not record.version:
            return None
        return ResourceState(self.total, record.version, record.finished, record.count, record.moves)

    def _adopt(self, ctx: Context, record: ResourcesRecord) -> None:
        """Compute the total. An agent that was restarted with too few resources keeps all its volumes, and launches
        nothing until that is corrected."""
        declared = self.declared
        needed = as_declared(record.checkpointed)
        self.record = record
        self.total = declared.without(needed) + record.checkpointed
        self.volumes = {(entry.role, entry.volume_id): entry for entry in record.checkpointed.volumes()}
        if declared.contains(needed):
            self._conditions.clear(ctx, "reservations")
        else:
            text = f"reservations and volumes need {needed.without(declared).brief()} more than the agent has now"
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
            self._registration.find_leader(ctx, at_once=True)
            return
        for move in self.record.moves:
            if move.is_copying and move not in record.moves:
                ctx.send(TRANSFERS, EndTransfer(move.move_id))
        ctx.persist(RESOURCES_KEY, record)
        self._adopt(ctx, record)
        self.tend(ctx)
        self.sizes.follow(ctx, self._by_directory())
        ctx.send(sender, OperationUpdate(replace(message.status, state="FINISHED")))

    def _applied(self, message: ApplyOperations) -> ResourcesRecord:
        """The record after the operations. Raises InvalidInput if the master's view differs from ours."""
        record = self.record
        total = self.total
        version = message.status.version
        if message.attempt != self._registration.attempt:
            raise InvalidInput("the operation was sent before the latest registration")
        if message.base_version != record.version:
            raise InvalidInput(f"the master expects version {message.base_version!r}, not {record.version!r}")
        directories = {(directory.role, directory.volume_id): directory for directory in record.directories}
        created = list(record.to_create)
        deleted = list(record.to_delete)
        for number, operation in enumerate(message.operations):
            if problem := operation.error():
                raise InvalidInput(problem)
            total = apply(operation, total)
            for entry in operation.resources:
                key = (entry.role, entry.volume_id)
                root = entry.details.root if entry.details else ""
                if operation.kind == "CREATE":
                    directories[key] = VolumeDirectory(*key, f"{version}{number:x}", root)
                    created.append(directories[key])
                elif operation.kind == "DESTROY":
                    deleted.append(directories.pop(key))
        finished = tuple(remembered([*record.finished, replace(message.status, state="FINISHED")]))
        to_create = tuple(volume for volume in created if volume not in deleted)
        return ResourcesRecord(
            checkpointed(total),
            version,
            finished,
            (*directories.values(),),
            to_create,
            (*deleted,),
            record.count + 1,
            message.moves,
        )

    @handles(AcknowledgeOperation, sender=Sender.LEADER)
    def on_acknowledge(self, ctx: Context, _sender: Address, message: AcknowledgeOperation) -> None:
        rest = tuple(status for status in self.record.finished if status.version != message.version)
        if len(rest) < len(self.record.finished):
            self._keep(ctx, replace(self.record, finished=rest))

    # -- directories

    @timer("tend-volumes")
    def tend(self, ctx: Context, _rest: str = "") -> None:
        """Ask the volumes' port for all work that it has not confirmed."""
        for directory in self.record.to_create:
            ctx.send(VOLUMES, TendVolume("create", directory))
        for directory in self.record.to_delete:
            ctx.send(VOLUMES, TendVolume("delete", directory))
        if self.record.to_create or self.record.to_delete:
            ctx.set_timer("tend-volumes", RETRY_US)

    @handles(VolumeTended, sender=Sender.PORT)
    def on_tended(self, ctx: Context, _sender: Address, message: VolumeTended) -> None:
        action = message.request.action
        directory = message.request.directory
        record = self.record
        if directory.role == checkpoints.ROLE:
            self._composition.emit("checkpoint_tended", ctx, message)
        elif action == "measure":
            self.sizes.on_measured(ctx, message)
        elif action == "limit":
            if message.error:
                ctx.warn("volume_not_limited", volume=directory.volume_id, text=message.error)
        elif message.error:
            self._conditions.report(ctx, "volumes", f"cannot {action} '{directory.volume_id}': {message.error}")
        elif directory in (waiting := getattr(record, f"to_{action}")):
            self._keep(
                ctx, replace(record, **{f"to_{action}": tuple(request for request in waiting if request != directory)})
            )
            if not (self.record.to_create or self.record.to_delete):
                self._conditions.clear(ctx, "volumes")

    # -- moves

    @handles(PollTransfer, sender=Sender.LEADER)
    def on_poll_transfer(self, ctx: Context, sender: Address, message: PollTransfer) -> None:
        move = next((move for move in self.record.moves if move.move_id == message.peer.move_id), None)
        if move is None or not move.is_copying:
            return
        if move.move_id in self._interrupted:
            ctx.send(sender, TransferReport(move.move_id, error="its agent was restarted"))
            return

        moving = (
            directory for directory in self.record.directories if move.includes(directory.role, directory.volume_id)
        )
        directories = tuple(sorted(moving, key=lambda directory: directory.volume_id))
        is_unused = not any(move.includes(*key) for key in self._uses(with_borrowers=True))
        users = self._workload.access.users_in_role(move.role)
        ctx.send(TRANSFERS, RunTransfer(move, directories, message.peer, is_unused, users))

    @handles(TransferReport, sender=Sender.PORT)
    def on_transfer_report(self, ctx: Context, _sender: Address, message: TransferReport) -> None:
        if all(move.move_id != message.move_id for move in self.record.moves):
            self._composition.emit("transfer_reported", ctx, message)
        elif self._registration.connected:
            ctx.send(self._registration.master, message)

    # -- containers

    def _uses(self, *, with_borrowers: bool = False) -> Iterator[Key]:
        """The volumes that containers hold."""
        for entry in self._workload.containers.values():
            owner = entry.info if isinstance(entry, Executor) else entry.task
            for mount in mounts_of(owner.command, owner.resources) if owner.command is not None else ():
                if with_borrowers or not mount.borrowed:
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
            if any(move.is_locked and move.includes(*key) for move in self.record.moves):
                return f"Volume '{mount.volume_id}' is being moved"
            if not (mount.borrowed or self.volumes[key].is_shared) and key in self._uses():
                return f"Volume '{mount.volume_id}' is still in use by a task that is being killed"
        return self.sizes.admit(owner)

    def writable_volumes(self, command: Command, resources: Resources) -> tuple[VolumeDirectory, ...]:
        """Return the directories of the volumes to which a container may write."""
        if not self.volumes:
            return ()
        keys = {(mount.role, mount.volume_id) for mount in mounts_of(command, resources) if not mount.read_only}
        return tuple(
            directory for directory in self.record.directories if (directory.role, directory.volume_id) in keys
        )

    def bind(self, launch: LaunchContainer) -> LaunchContainer:
        """Add the directories of the launch's volumes. Their sizes do not count for its sandbox."""
        directories = {(directory.role, directory.volume_id): directory for directory in self.record.directories}
        volumes = []
        for mount in mounts_of(launch.command, launch.resources):
            key = (mount.role, mount.volume_id)
            is_shared = self.volumes[key].is_shared
            volumes.append(BoundVolume(directories[key], mount.path, mount.read_only, is_shared, mount.borrowed))
        return replace(launch, volumes=tuple(volumes), resources=launch.resources - launch.resources.volumes())
