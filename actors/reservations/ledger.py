"""The master's view of one agent's reservations, volumes and operations."""

import msgspec

from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.operations import OperationStatus, TransferReport, VolumeMove
from mesos_actor.protocol.resources.bundle import Resource, Resources


class Pending(msgspec.Struct):
    """A reservation or volume operation that the agent has not confirmed. `asker` is the operator who waits for it, if
    any.
    """

    status: OperationStatus
    since_us: int
    asker: Address = Address("")


class Ledger:
    """The master's record of one agent's reservations and volumes. `total`, `moves` and `version` already include the
    `pending` operations. An agent without operations has no ledger.
    """

    __slots__ = (
        "count",
        "finished",
        "move_notes",
        "moves",
        "pending",
        "reset_at",
        "shared",
        "total",
        "transfers",
        "usable",
        "used_bytes",
        "version",
    )

    def __init__(self, total: Resources, version: str = "") -> None:
        self.set(total, version)
        #: version -> operation, oldest first
        self.pending: dict[str, Pending] = {}
        #: version -> operation, as in ResourceState
        self.finished: dict[str, OperationStatus] = {}
        #: The agent drops the launches before this task number that followed a lost operation.
        self.reset_at = 0
        #: the newest `ResourceState.count` that the agent has confirmed
        self.count = 0
        #: (role, id) of a volume -> its use, as in `Pong.volumes`
        self.used_bytes: dict[tuple[str, str], int] = {}
        #: the id of a move -> the agent's last report of it
        self.transfers: dict[str, TransferReport] = {}
        #: (role, id) of a volume -> why its last move has failed, or what that has left out
        self.move_notes: dict[tuple[str, str], str] = {}

    def set(self, total: Resources, version: str, moves: tuple[VolumeMove, ...] = ()) -> None:
        self.total = total
        self.version = version
        self.moves = moves
        #: `total` without the volumes that a move has locked
        self.usable = total
        for move in moves:
            if move.is_locked:
                self.usable = self.usable.without(self.volumes_of(move))
        self.shared = Resources(tuple(entry for entry in self.usable if entry.is_shared))

    def volumes_of(self, move: VolumeMove) -> Resources:
        return Resources(tuple(entry for entry in self.total.volumes() if move.includes(entry.role, entry.volume_id)))

    def move_of(self, volume: Resource) -> VolumeMove | None:
        return next((move for move in self.moves if move.includes(volume.role, volume.volume_id)), None)

    def statuses(self) -> tuple[OperationStatus, ...]:
        return (*self.finished.values(), *(operation.status for operation in self.pending.values()))


MAX_MOVES = 16
"""The most volume moves in which one agent takes part at a time."""
MAX_RECORDED_VOLUMES = 100
"""The most volumes that the registry lists for an unreachable agent. One with more counts as having any volume."""
MAX_OPERATOR_STATUSES = 100
"""The most operations of operators that an agent remembers, so that a retry is not applied twice. The oldest is
forgotten.
"""
MAX_STATUSES = 2_000
"""The most resource operations that an agent remembers in all. The oldest is forgotten, as if its framework had
acknowledged it.
"""


def remembered(statuses: list[OperationStatus]) -> list[OperationStatus]:
    """Those of the finished operations, oldest first, that master and agent keep."""
    surplus = {
        status.version for status in [status for status in statuses if not status.framework_id][:-MAX_OPERATOR_STATUSES]
    }
    return [status for status in statuses if status.operation_id and status.version not in surplus][-MAX_STATUSES:]
