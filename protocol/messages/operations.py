"""Messages about resource operations: reservations and persistent volumes. (Mesos: operation feedback)"""

from typing import Literal

from ..ids import AgentId, FrameworkId, OperationId, Principal, Term
from ..resources.bundle import Resources
from ..resources.operations import Kind, ResourceOperation
from .base import Message, Record, Value
from .bounds import Few, Id, Many, Text


class OperationStatus(Value, frozen=True):
    """The state of a framework's operation, or of all operations of one ChangeResources. (Mesos: OperationStatus)"""

    operation_id: Id[OperationId]
    state: Id[str]
    """`PENDING`, `FINISHED` (the agent has it on disk), `ERROR` (invalid), `DROPPED` (it never reached the agent), or,
    if the outcome is not known: `UNREACHABLE`, `GONE_BY_OPERATOR`, `RECOVERING`, `UNKNOWN`."""
    text: Text = ""
    agent_id: Id[AgentId] = AgentId("")
    framework_id: Id[FrameworkId] = FrameworkId("")
    """Empty: an operator's."""
    principal: Id[Principal] = Principal("")
    kind: Kind | None = None
    version: Id[str] = ""
    """The random name of the agent's resources after the operation. An update that has it must be acknowledged."""


class ResourceState(Value, frozen=True):
    """An agent's resources after its operations."""

    total: Resources
    version: Id[str] = ""
    """That of its last operation; empty before the first."""
    finished: Many[OperationStatus] = ()
    """The operations that their frameworks have not acknowledged, and the latest of operators."""
    count: int = 0
    """The number of versions so far. A delayed registration has a lower one than the master has seen."""


class ChangeResources(Message, frozen=True):
    """Operator: apply these operations to unused resources of one agent, all or none. Offers in the way are rescinded.
    Answer: OperationResult once the agent has them on disk; its reason is `conflict` if the resources are not free."""

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]
    operations: Few[ResourceOperation]


class ApplyOperations(Message, frozen=True):
    """Master to agent: checkpoint these operations. An agent whose resources are not at `base_version` has missed an
    earlier message, and registers again instead. Answer: OperationUpdate."""

    term: Term
    base_version: Id[str]
    status: OperationStatus
    operations: Few[ResourceOperation]
    attempt: int = 0
    """That of the agent's registration. The master has dropped an operation that is older than the latest one."""


class OperationUpdate(Message, frozen=True):
    """The state of an operation; from agent to master, and from master to framework."""

    status: OperationStatus


class AcknowledgeOperation(Message, frozen=True):
    """The framework has seen the outcome of an operation. Also travels from master to agent."""

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    version: Id[str]


class ReconcileOperations(Message, frozen=True):
    """Requests the state of operations, given as (operation, agent or empty); an empty list: all that are known."""

    framework_id: Id[FrameworkId]
    operations: Few[tuple[Id[OperationId], Id[AgentId]]] = ()


# -- on the agent ---------------------------------------------------------------------------------------------------


class VolumeDirectory(Value, frozen=True):
    """The directory of a volume. Its name is never used twice, so deleting it cannot affect a later volume."""

    role: str
    volume_id: str
    version: str
    """That of the operation that created it."""
    root: str = ""
    """As in Details."""


class BoundVolume(Value, frozen=True):
    """A persistent volume as one container sees it."""

    directory: VolumeDirectory
    path: str
    read_only: bool = False
    shared: bool = False
    borrowed: bool = False
    """As in VolumeMount. Its owner and permissions must stay as they are."""


UNMEASURED = -1
"""In place of a volume's use: it may have changed since it was measured."""
BEING_MEASURED = "is being measured after its last task"
"""Part of the error for shrinking such a volume."""
TOO_FULL = "delete files, or leave it that large"
"""Part of the error for shrinking a volume below its data."""


class TendVolume(Message, frozen=True):
    """To the port `volumes`: create, delete, measure or limit a directory. May be repeated. Answer: VolumeTended."""

    action: Literal["create", "delete", "measure", "limit"]
    directory: VolumeDirectory
    size_bytes: int = 0
    """For `limit`, which has an effect only on a disk with project quotas."""


class VolumeTended(Message, frozen=True):
    """The port has carried out `request`, durably, unless there is an `error`."""

    request: TendVolume
    error: str = ""
    used_bytes: int = 0
    incomplete: str = ""
    """Why `used_bytes` is only a lower bound; empty if it is exact."""


class ResourcesRecord(Record, frozen=True):
    """An agent's key `resources`: all that operations have made. One record, so that a crash keeps all or nothing."""

    checkpointed: Resources = Resources()
    """Dynamic reservations and volumes."""
    version: str = ""
    finished: tuple[OperationStatus, ...] = ()
    directories: tuple[VolumeDirectory, ...] = ()
    """One for each volume."""
    to_create: tuple[VolumeDirectory, ...] = ()
    to_delete: tuple[VolumeDirectory, ...] = ()
    count: int = 0
    """As in ResourceState."""
