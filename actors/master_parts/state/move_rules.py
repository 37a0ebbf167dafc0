"""The two-phase commit by which volumes move from one agent, the source, to another, the target.

    source      target
    sending     receiving    Both copies are locked. The target checks its space, the users stop, the files are copied.
    sending     received     The digests are equal, and the target has the files on its disk.
    sent        received     The commit. Until this write, the source may drop its record instead, and so cancel.
    sent        arrived      Tasks start on the target.
    -           arrived      The old copy is deleted.
    -           -

Each agent stores its phase in one write with its volumes. The leader stores nothing: it takes one agent a step further,
by what the other has confirmed. So a new leader continues where the last one has stopped.

If one agent is removed around the commit, nobody knows whether it has used its copy since. The other's complete copy is
then **held**, until its owner accepts that it may be out of date.
"""

import enum

from msgspec.structs import replace

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.protocol.messages.operations import MovePhase, VolumeMove


class Peer(enum.Enum):
    """The possible states of the other agent in a volume move, when that agent's phase is not available."""

    AWAY = enum.auto()
    LOST = enum.auto()
    """It was removed from the cluster, or it has neither a record of the move nor the volumes."""
    KEEPS_VOLUMES = enum.auto()
    """It has the volumes, and no record of the move."""


class MoveEnd(enum.Enum):
    """The ways in which an agent ends its part in a volume move: it keeps its copy or deletes it."""

    KEEP = enum.auto()
    DELETE = enum.auto()


_STEPS: dict[tuple[MovePhase, MovePhase | Peer], MovePhase | MoveEnd] = {
    ("sending", "received"): "sent",
    ("received", "sent"): "arrived",
    ("sent", "arrived"): MoveEnd.DELETE,
    ("arrived", Peer.LOST): MoveEnd.KEEP,
    # The source has cancelled, or one side has never begun, or is gone.
    ("sending", Peer.LOST): MoveEnd.KEEP,
    ("sending", Peer.KEEPS_VOLUMES): MoveEnd.KEEP,
    ("receiving", Peer.LOST): MoveEnd.DELETE,
    ("receiving", Peer.KEEPS_VOLUMES): MoveEnd.DELETE,
    ("received", Peer.KEEPS_VOLUMES): MoveEnd.DELETE,
    # A volume of that name was made anew on the source.
    ("arrived", Peer.KEEPS_VOLUMES): MoveEnd.KEEP,
}


def next_step(phase: MovePhase, peer: MovePhase | Peer) -> MovePhase | MoveEnd | None:
    """Return what an agent does next, given what both have on their disks; None if that alone decides nothing."""
    return _STEPS.get((phase, peer))


def is_held(phase: MovePhase, peer: MovePhase | Peer) -> bool:
    """Whether an agent's copy is complete, and only its owner can say whether it is still good."""
    return (phase, peer) in (("received", Peer.LOST), ("sent", Peer.LOST), ("sent", Peer.KEEPS_VOLUMES))


def is_listed(phase: MovePhase, peer: MovePhase | Peer) -> bool:
    """Whether users see the volume on this agent. They always see one, or a service would make an empty one."""
    if phase == "sent":
        return peer != "arrived"
    return phase in ("sending", "arrived") or is_held(phase, peer)


def peer_of(cluster: ClusterState, move: VolumeMove) -> MovePhase | Peer:
    """Return the state of the move's other agent, including the writes that it has not confirmed yet."""
    if cluster.is_gone(move.peer) or cluster.any_agent(move.peer) is None:
        return Peer.LOST
    agent = cluster.agents.get(move.peer)
    if agent is None or not (agent.registered and agent.connected):
        return Peer.AWAY

    for other in agent.moves:
        if replace(other, phase=move.phase) == move:
            return other.phase
    return Peer.KEEPS_VOLUMES if agent.ledger and agent.ledger.volumes_of(move) else Peer.LOST
