"""Finds the hosts of the persistent volumes that a batch mounts. Pure.

The batch launches nothing until it knows them. They are then persisted, and become constraints of its groups. It keeps
asking, follows a volume that moves, and fails once a volume has gone: a backup that waited for ever would make its cron
job skip all later runs.
"""

import json
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.clients import QueryResult

HOMES = "volume-homes"
"""The record key of `VolumeHomes`."""
QUERY = "volume:"
"""The prefix of the id of a volume query, followed by the volume's number in the batch."""
POLL_S = 5.0
"""The interval at which a batch asks the leader where its mounted volumes are."""


class VolumeHomes(msgspec.Struct, frozen=True):
    """The persisted record of the volumes that a batch mounts: their role, and the agent of each."""

    role: str
    agents: dict[str, str]


def read_homes(kept: Mapping[str, bytes]) -> VolumeHomes | None:
    return msgspec.json.decode(kept[HOMES], type=VolumeHomes) if HOMES in kept else None


def find_home(result: QueryResult, role: str, volume_id: str, known_home: str) -> str:
    """Return the volume's agent; empty if the answer leaves that open. Raises InvalidInput if it cannot be mounted."""
    rows = [json.loads(row) for row in result.rows]
    agents = [str(row["agent_id"]) for row in rows if row.get("volume_id") == volume_id]
    silent = [row["agent_id"] for row in rows if row["agent_id"] and "volume_id" not in row]
    for row in rows:
        if row.get("volume_id") == volume_id and "moved_from" in row and known_home in ("", row["moved_from"]):
            return str(row["agent_id"])
    if known_home:
        if result.next or known_home in (*agents, *silent):
            return known_home
        if not agents:
            raise InvalidInput(f"the volume {volume_id} was destroyed, or its host is gone")

    if len(agents) > 1:
        raise InvalidInput(f"the volume {volume_id} exists on several hosts; destroy the copies that are not needed")
    if agents:
        return agents[0]
    if result.next or silent:
        return ""
    raise InvalidInput(
        f"the role {role!r} has no volume {volume_id}; give the job the role that `mesos-actor volume list` shows"
    )


def place_at_homes(spec: BatchSpec, homes: VolumeHomes) -> BatchSpec:
    """Return the spec with each group bound to the agent of its volumes. Raises InvalidInput."""
    groups = []
    for group in spec.task:
        constraints = _home_constraints(group, homes)
        if len(constraints) > 1:
            raise InvalidInput(f"the volumes of {group.name} are on different hosts; give each host a [[task]]")
        groups.append(replace(group, constraints=tuple(dict.fromkeys((*group.constraints, *constraints)))))
    return replace(spec, role=homes.role, task=tuple(groups))


def release_from_homes(spec: BatchSpec, homes: VolumeHomes) -> BatchSpec:
    """Undo `place_at_homes`."""
    groups = []
    for group in spec.task:
        bound = _home_constraints(group, homes)
        groups.append(replace(group, constraints=tuple(text for text in group.constraints if text not in bound)))
    return replace(spec, task=tuple(groups))


def _home_constraints(group: TaskSpec, homes: VolumeHomes) -> set[str]:
    return {f"agent=={homes.agents[mount.volume_id]}" for mount in group.volume_mounts(homes.role)}
