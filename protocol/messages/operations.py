"""Messages about resource operations: reservations and persistent volumes. (Mesos: operation feedback)"""

from typing import Annotated, Literal

import msgspec

from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, Principal, Term
from mesos_actor.protocol.messages.base import Message, Record, Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Text
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import Kind, ResourceOperation


class OperationStatus(Value, frozen=True):
    """The state of a framework's operation, or of all operations of one ChangeResources. (Mesos: OperationStatus)"""

    operation_id: Id[OperationId]
    state: Id[str]
    """`PENDING`, `FINISHED` (the agent has it on disk), `ERROR` (invalid), `DROPPED` (it never reached the agent), or,
    if the outcome is not known: `UNREACHABLE`, `GONE_BY_OPERATOR`, `RECOVERING`, `UNKNOWN`."""
    text: Text = ""
    agent_id: Id[AgentId] = AgentId("")
    framework_id: Id[FrameworkId] = FrameworkId("")
    """The framework that has requested the operation; empty for an operator's."""
    principal: Id[Principal] = Principal("")
    kind: Kind | None = None
    version: Id[str] = ""
    """The random name of the agent's resources after the operation. An update that has it must be acknowledged."""
    cause: Id[str] = ""
    """Why the operation was invalid, for programs, as in `OperationResult`."""


MovePhase = Literal["sending", "sent", "receiving", "received", "arrived"]
ByteCount = Annotated[int, msgspec.Meta(ge=0)]


class MovedCapacity(Value, frozen=True):
    """The capacity that is kept for a service on the host to which a volume of its tasks is moving."""

    framework_id: Id[FrameworkId]
    resources: Resources
    """The scalars and fixed ports of those tasks, without roles."""


class VolumeMove(Value, frozen=True):
    """One agent's record of a move of volumes. actors/master_parts/state/move_rules.py has the rules."""

    move_id: Id[str]
    role: Id[str]
    volume_ids: Few[Id[str]]
    source: Id[AgentId]
    target: Id[AgentId]
    phase: MovePhase
    rooms: Few[MovedCapacity] = ()

    @property
    def is_source(self) -> bool:
        """Whether this is the source's record."""
        return self.phase in ("sending", "sent")

    @property
    def peer(self) -> AgentId:
        """The other agent."""
        return self.target if self.is_source else self.source

    @property
    def is_locked(self) -> bool:
        """Whether no task may start on this agent's copy."""
        return self.phase != "arrived"

    @property
    def is_copying(self) -> bool:
        """Whether this agent still needs its link to the other."""
        return self.phase in ("sending", "receiving")

    def includes(self, role: str, volume_id: str) -> bool:
        """Whether this volume is among those that move."""
        return role == self.role and volume_id in self.volume_ids


class ResourceState(Value, frozen=True):
    """An agent's resources after its reservations and volume operations."""

    total: Resources
    version: Id[str] = ""
    """The version of the agent's last operation; empty before the first."""
    finished: Many[OperationStatus] = ()
    """The operations that their frameworks have not acknowledged, and the latest of operators."""
    count: int = 0
    """The number of versions so far. A delayed registration has a lower one than the master has seen."""
    moves: Few[VolumeMove] = ()


class ChangeResources(Message, frozen=True):
    """An operator's request to apply operations to unused resources of one agent, all or none. Offers in the way are
    rescinded. Answer: OperationResult once the agent has them on disk; its reason is `conflict` if the resources are
    not free.
    """

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]
    operations: Few[ResourceOperation]


class ApplyOperations(Message, frozen=True):
    """The master's request to an agent to store operations on reservations and volumes. An agent whose resources are
    not at `base_version` has missed an earlier message, and registers again instead. Answer: OperationUpdate.
    """

    term: Term
    base_version: Id[str]
    status: OperationStatus
    operations: Few[ResourceOperation]
    attempt: int = 0
    """The `attempt` of the agent's registration. The master has dropped an operation that is older than the
    latest one.
    """
    moves: Few[VolumeMove] = ()
    """All of the agent's moves after the operations, of which there may be none."""


class MoveVolume(Message, frozen=True):
    """A request to move a volume, with those that belong to it, to another agent. If `target` is `source`, the volume
    stays, and a move that can still be undone is cancelled. Answer: OperationResult once the move has begun; the query
    `volumes` shows how it goes on.
    """

    operation_id: Id[OperationId]
    role: Id[str]
    volume_id: Id[str]
    source: Id[AgentId]
    target: Id[AgentId]
    needs: Resources = Resources()
    """The scalars and fixed ports in the definitions of the volume's services. A target without them is refused."""
    keeps_ports: bool = False
    """True: a target is refused too if the ports that were picked for the volume's instance are taken there."""


class TransferReport(Message, frozen=True):
    """A progress report of one side of a volume's move; from the port `transfers` to its agent, and on to the
    leader.
    """

    move_id: Id[str]
    key: Id[str] = ""
    """The public key that this side has made for the link."""
    endpoint: Text = ""
    """Where the source listens."""
    is_ready: bool = False
    """The target has reached the source, and has space. The source has no container that uses the volumes."""
    total_bytes: ByteCount = 0
    copied_bytes: ByteCount = 0
    digest: Id[str] = ""
    """Set at the end: the SHA-256 of what the source has read, or of what the target has on its disk."""
    note: Text = ""
    """What the target has left out."""
    error: Text = ""
    is_final: bool = False
    """Whether `error` is in the source's files, so that no other target would do."""


class PollTransfer(Message, frozen=True):
    """The leader's request to an agent to continue copying a volume, with the other side's last report. Answer:
    TransferReport.
    """

    term: Term
    peer: TransferReport


class OperationUpdate(Message, frozen=True):
    """A status update of a resource operation; from agent to master, and from master to framework."""

    status: OperationStatus


class AcknowledgeOperation(Message, frozen=True):
    """A framework's acknowledgement of a resource operation's outcome. Also travels from master to agent."""

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    version: Id[str]


class ReconcileOperations(Message, frozen=True):
    """A framework's query for the state of resource operations, given as (operation, agent or empty); an empty list:
    all that are known.
    """

    framework_id: Id[FrameworkId]
    operations: Few[tuple[Id[OperationId], Id[AgentId]]] = ()


# -- on the agent ---------------------------------------------------------------------------------------------------


class VolumeDirectory(Value, frozen=True):
    """The directory of a volume. Its name is never used twice, so deleting it cannot affect a later volume."""

    role: str
    volume_id: str
    version: str
    """The version of the operation that created the directory."""
    root: str = ""
    """The directory of an additional disk, as in Details. Empty: the disk of the work directory."""


class BoundVolume(Value, frozen=True):
    """A persistent volume as one container sees it."""

    directory: VolumeDirectory
    path: str
    read_only: bool = False
    shared: bool = False
    borrowed: bool = False
    """Whether the container only borrows the volume, as in VolumeMount. Its owner and permissions must stay as they
    are.
    """


UNMEASURED = -1
"""The placeholder for a volume's used bytes when they may have changed since they were measured."""


class TendVolume(Message, frozen=True):
    """A request to the port `volumes` to create, delete, measure or limit a volume's directory. May be repeated.
    Answer: VolumeTended.
    """

    action: Literal["create", "delete", "measure", "limit"]
    directory: VolumeDirectory
    size_bytes: int = 0
    """For `limit`, which has an effect only on a disk with project quotas."""


class VolumeTended(Message, frozen=True):
    """The reply that the port `volumes` has carried out `request` on a directory, durably, unless there is an
    `error`.
    """

    request: TendVolume
    error: str = ""
    used_bytes: int = 0
    incomplete: str = ""
    """Why `used_bytes` is only a lower bound; empty if it is exact."""


class RunTransfer(Message, frozen=True):
    """A request to the port `transfers` to begin or continue one side of a volume's move. Answer: TransferReport, at
    once.
    """

    move: VolumeMove
    directories: tuple[VolumeDirectory, ...]
    peer: TransferReport
    is_unused: bool
    """Whether no container has any of the directories."""
    users: tuple[str, ...] = ()
    """The Unix users as which the tasks of the volumes' team run."""


class EndTransfer(Message, frozen=True):
    """A request to the port `transfers` to stop and forget a volume's transfer, if it exists."""

    move_id: str


class ResourcesRecord(Record, frozen=True):
    """An agent's record of all its dynamic reservations and volumes, under the key `resources`. One record, so that a
    crash keeps all or nothing.
    """

    checkpointed: Resources = Resources()
    """Dynamic reservations and volumes."""
    version: str = ""
    finished: tuple[OperationStatus, ...] = ()
    directories: tuple[VolumeDirectory, ...] = ()
    """One for each volume."""
    to_create: tuple[VolumeDirectory, ...] = ()
    to_delete: tuple[VolumeDirectory, ...] = ()
    count: int = 0
    """The number of versions so far, as in ResourceState."""
    moves: tuple[VolumeMove, ...] = ()
