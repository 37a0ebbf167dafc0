"""The queries `resources` (every entry of every agent's total) and `volumes`."""

from collections.abc import Iterator, Mapping
from functools import partial

from mesos_actor.actors.master_parts.inspection.former_volumes import former_volumes
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, amounts
from mesos_actor.actors.master_parts.state.entries import AgentEntry, users_of
from mesos_actor.actors.master_parts.state.move_rules import Peer, is_held, is_listed, peer_of
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.operations import TransferReport, VolumeMove
from mesos_actor.protocol.messages.registry import AgentRecord
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.details import NO_DETAILS
from mesos_actor.protocol.resources.entry import json_of
lazy from mesos_actor.protocol.rows import JsonObject

MAX_USERS = 100
"""The most tasks that the row of a shared volume names."""
type Position = tuple[int, int]
"""A query's cursor: the number of an agent, and the index of an entry in its total."""


def position(after: str) -> Position:
    """Parse a cursor. Raises ValueError."""
    agent, _, index = (after or "-1:0").partition(":")
    return int(agent), int(index)


def _agents(view: View, match: Mapping[str, str], after: Position) -> list[tuple[int, AgentEntry | AgentRecord]]:
    everyone: list[AgentEntry | AgentRecord] = [*view.cluster.agents.values(), *view.cluster.inactive_agents.values()]
    chosen = [
        (id_number(agent.agent_id), agent) for agent in everyone if match.get("agent_id") in (None, agent.agent_id)
    ]
    return sorted((pair for pair in chosen if pair[0] >= after[0]), key=lambda pair: pair[0])


def resources(view: View, match: Mapping[str, str], after: Position) -> Iterator[Candidate]:
    """Yield a row for each entry in the resources of the registered agents."""
    for number, agent in _agents(view, match, after):
        if isinstance(agent, AgentEntry) and agent.registered:
            free = agent.total.without(view.cluster.in_use(agent))
            for index, entry in enumerate(agent.total):
                if (number, index) > after and (entry.role != "*" or match.get("reserved") != "true"):
                    yield f"{number}:{index}", partial(_row, agent, entry, free), 1


def volumes(view: View, match: Mapping[str, str], after: Position) -> Iterator[Candidate]:
    """Yield a row for each volume. Those of an unreachable agent have that `state`, and no `resource`. An agent whose
    volumes are not known gets one row without a `volume_id`, and with the `state` `recovering` or `unreachable`; it has
    the fields of `match` so that it passes the filter.

    `prefix` matches the start of an id. With it, the first row has the `state` `visible`. The access filter removes
    that row together with the role's volumes, so the asker can tell hidden volumes from absent ones. Its key `former`
    names those that a service has left in a role which the asker may no longer use.

    A volume that is being moved is listed on its old host until the new one has taken over, and has the key `move`.
    From then on, until the old copy is deleted, it also has `moved_from`."""
    role = match.get("role")
    prefix = match.get("prefix", "")

    def is_wanted(of_role: str, volume_id: str) -> bool:
        return bool(volume_id) and volume_id.startswith(prefix) and role in (None, of_role)

    if prefix and after < (-1, 1):
        first: JsonObject = {**match, "agent_id": "", "state": "visible"}
        if role and (former := former_volumes(view, role, prefix)):
            first["former"] = former[:MAX_FEW]
        yield "-1:1", first.copy, 1
    for number, agent in _agents(view, match, after):
        if isinstance(agent, AgentEntry) and agent.registered:
            for index, entry in enumerate(agent.total if agent.ledger else ()):
                if is_wanted(entry.role, entry.volume_id) and (number, index) > after:
                    move = agent.ledger.move_of(entry) if agent.ledger else None
                    if move is None or is_listed(move.phase, peer_of(view.cluster, move)):
                        yield f"{number}:{index}", partial(_volume_row, view, agent, entry, prefix), 1
            continue
        row = {**match, "agent_id": agent.agent_id, "hostname": agent.info.hostname, "state": "unreachable"}
        if isinstance(agent, AgentEntry):
            rows = [row | {"state": "recovering"}]
        elif agent.state == "gone":
            rows = []
        elif agent.volumes is None:
            rows = [row]
        else:
            # Any other field of `match`, such as the asker's `framework_id`, could pass the access filter.
            row = {key: row[key] for key in ("agent_id", "hostname", "state", "prefix") if key in row}
            rows = [row | {"role": volume[0], "volume_id": volume[1]} for volume in agent.volumes if is_wanted(*volume)]
        yield from ((f"{number}:{index}", row.copy, 1) for index, row in enumerate(rows) if (number, index) > after)


def _row(agent: AgentEntry, entry: Resource, free: Resources) -> JsonObject:
    details = entry.details or NO_DETAILS
    alone = Resources((entry,))
    last = details.reservations[-1] if details.reservations else None
    unused = alone.without(alone.without(free))
    return {
        "agent_id": agent.agent_id,
        "hostname": agent.info.hostname,
        "role": entry.role,
        "name": entry.name,
        "amount": next(iter(amounts(alone).values())),
        "free": next(iter(amounts(unused).values()), 0),
        "reserved": entry.role != "*",
        "reservation": _reservation_kind(entry),
        "principal": last.principal if last else "",
        "labels": dict(last.labels) if last else {},
        "disk": details.root,
        "volume_id": entry.volume_id,
        "resource": json_of(entry, "new"),
        "unused": [json_of(entry, "new") for entry in unused],
    }


def _volume_row(view: View, agent: AgentEntry, entry: Resource, prefix: str) -> JsonObject:
    row = _row(agent, entry, Resources())
    del row["free"], row["unused"], row["reserved"], row["name"]
    users = [{"framework_id": framework_id, "task_id": name} for framework_id, name in users_of(agent, entry)]
    state = "in-use" if users else "unused"
    if not agent.connected:
        state = "disconnected"
    row |= {"state": state, "shared": entry.is_shared, "used_by": users[:MAX_USERS]}
    if prefix:
        row["prefix"] = prefix

    assert agent.ledger is not None
    move = agent.ledger.move_of(entry)
    if move is not None:
        row |= _move_fields(view, move, agent.ledger.transfers.get(move.move_id, TransferReport(move.move_id)))
    note = agent.ledger.move_notes.get((entry.role, entry.volume_id))
    if note:
        row["move_note"] = note
    return row


def _move_fields(view: View, move: VolumeMove, report: TransferReport) -> JsonObject:
    peer = peer_of(view.cluster, move)
    fields: JsonObject = {
        "move": {
            "target": move.target,
            "volume_ids": list(move.volume_ids),
            "phase": move.phase,
            "is_peer_away": peer is Peer.AWAY,
            "is_peer_unreachable": peer is Peer.AWAY and move.peer in view.cluster.inactive_agents,
            "total_bytes": report.total_bytes,
            "copied_bytes": report.copied_bytes,
        }
    }
    if move.is_locked:
        fields["state"] = "held" if is_held(move.phase, peer) else "moving"
    else:
        fields["moved_from"] = move.source
    return fields


def _reservation_kind(entry: Resource) -> str:
    if entry.details is not None and entry.details.reservations:
        return "dynamic"
    return "" if entry.role == "*" else "static"
