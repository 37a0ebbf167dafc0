"""A client for the registry's replicas: reads their status, transfers leadership, adds and removes masters, and exports
the registry. All but the status requires the cluster's key.
"""

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable

import msgspec

from mesos_actor.protocol.errors import InvalidInput, MesosActorError, Unavailable
from mesos_actor.protocol.ids import Address, Node, OperationId, address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.raft import (
    CHANGING,
    MAX_BACKUP_BYTES,
    UNCHANGED,
    WAITING,
    ChangeMasters,
    DescribeMember,
    MemberDescription,
    ReadRegistry,
    RegistryPiece,
    TransferLeadership,
)
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.runtime.client import ASK_AGAIN_S, Client, new_id, slow_leader_text
from mesos_actor.runtime.config_values import MAX_MASTERS, name_of

DESCRIBE_S = 2.0
"""How long a replica has to report its status before it is shown as silent."""
LOOK_AGAIN_S = 0.05
"""The pause before the masters are asked again."""
MAX_RESTARTS = 10
"""How often a read restarts because the replica no longer has the state being read."""


class MasterStatus(msgspec.Struct, frozen=True):
    """The status of one master, or the reason why it is unknown."""

    name: str
    """`host:port`; the master's own name if it answered."""
    description: MemberDescription | None
    problem: str = ""
    """`no answer`, or the text of its refusal."""
    has_refused: bool = False
    is_absent: bool = False
    """Whether nothing takes connections there."""


class RegistryText(msgspec.Struct, frozen=True):
    """A serialized copy of the whole registry, as read from one master."""

    data: bytes
    """The registry's text, in the format of raft/backup.py."""
    source: str
    """The master it came from."""
    leader: str
    """The leader according to `source`; empty if unknown."""
    silent_ms: int
    """How long ago `source` had heard from the leader; -1: never."""


def _registry(name: str) -> Address:
    return address(Node(f"tcp://{name}"), "registry")


# -- status ---------------------------------------------------------------------------------------------------------


async def describe(client: Client) -> list[MasterStatus]:
    """The status of the client's masters and of all masters they know. Raises Unavailable if none answers,
    MesosActorError if all answers are refusals."""
    found: dict[str, MasterStatus] = {}
    asked: set[str] = set()
    names = [name_of(master) for master in client.masters]
    while names and len(asked) < MAX_MASTERS:
        asked.update(names)
        for name, standing in zip(names, await asyncio.gather(*(_describe(client, n) for n in names)), strict=True):
            found.setdefault(standing.name, standing)
            if standing.name != name:
                asked.add(standing.name)
        known = [standing.description for standing in found.values() if standing.description is not None]
        names = sorted({name for master in known for name in _named_by(master)} - asked)
    answered = [standing for standing in found.values() if standing.description is not None]
    if not answered:
        refusals = [standing.problem for standing in found.values() if standing.has_refused]
        if refusals:
            raise MesosActorError(f"the masters refuse to report their state: {refusals[0]}")
        raise Unavailable(f"no master answered within {_patience_s(client):g} s at {', '.join(found)}; {client.hint()}")
    leader = leader_of(answered)
    removed = leader.removed if leader is not None else ()
    shown = (
        standing for standing in found.values() if standing.description is not None or standing.name not in removed
    )
    return sorted(shown, key=lambda standing: standing.name)


def _patience_s(client: Client) -> float:
    return min(DESCRIBE_S, client.timeout_s)


def _named_by(member: MemberDescription) -> Iterable[str]:
    return filter(
        None, (name_of(member.leader), *member.missing, *member.joining, *(peer.name for peer in member.peers))
    )


async def _describe(client: Client, name: str) -> MasterStatus:
    message = DescribeMember(new_id())
    answer = await client.ask(_registry(name), message, message.operation_id, _patience_s(client))
    if isinstance(answer, MemberDescription):
        return MasterStatus(answer.name, answer)
    if answer is None:
        return MasterStatus(name, None, "no answer", is_absent=client.was_absent(_registry(name)))
    return MasterStatus(name, None, _words(answer), has_refused=True)


def _words(answer: Message) -> str:
    """The reason for a refusal, as text."""
    if isinstance(answer, Refused | OperationResult):
        return answer.text or answer.reason
    return f"it answered with {type(answer).__name__}"


def leader_of(standings: Iterable[MasterStatus]) -> MemberDescription | None:
    """The leader with the newest term. A deposed leader may still report itself as leader of an older term."""
    leaders = (
        standing.description
        for standing in standings
        if standing.description and standing.description.state == "leader"
    )
    return max(leaders, key=lambda leader: leader.origin.term, default=None)


def silent_leader_text(standings: Collection[MasterStatus]) -> str:
    """Explain why no leader has answered, if a master follows one that may be slow; otherwise empty."""
    silent = {other.name for other in standings if not (other.description or other.has_refused or other.is_absent)}
    for standing in standings:
        member = standing.description
        if member and member.state == "follower" and name_of(member.leader) in silent:
            return slow_leader_text(name_of(member.leader))
    return ""


# -- leadership transfer --------------------------------------------------------------------------------------------


async def transfer(client: Client, to: str = "") -> str:
    """Transfer leadership to `to` (`host:port`; empty: the most up-to-date master) and return the new leader's name.
    Raises InvalidInput with the leader's reason, Unavailable if no leader is known before or afterwards."""
    deadline = time.monotonic() + client.timeout_s
    standings = await describe(client)
    before = leader_of(standings)
    if before is None:
        no_leader = "no master leads now, so that there is nothing to transfer; see: mesos-actor masters"
        raise Unavailable(silent_leader_text(standings) or no_leader)
    message = TransferLeadership(new_id(), to)
    answer = await client.ask(_registry(before.name), message, message.operation_id, client.timeout_s)
    if answer is None:
        raise Unavailable(f"{before.name} did not say within {client.timeout_s:g} s; see: mesos-actor masters")
    if not isinstance(answer, OperationResult) or not answer.ok:
        error = Unavailable if isinstance(answer, OperationResult) and answer.reason == "unavailable" else InvalidInput
        raise error(f"{before.name}: {_words(answer)}")
    while True:
        after = leader_of(await describe(client))
        if after is not None and after.origin.term > before.origin.term:
            return after.name
        if time.monotonic() >= deadline:
            raise Unavailable(f"{before.name} no longer leads, and nobody else yet; see: mesos-actor masters")
        await asyncio.sleep(LOOK_AGAIN_S)


# -- adding and removing masters ------------------------------------------------------------------------------------


async def change_masters(client: Client, name: str, adds: bool, show: Callable[[str], None]) -> None:
    """Add or remove the master at `name` (`host:port`), and return once that is committed. `show` gets each step.
    Raises InvalidInput with the leader's reason, Unavailable if one step lasts longer than the client's timeout."""

    async def ask(master: Address, wait_s: float) -> Message | None:
        message = ChangeMasters(new_id(), name, adds)
        return await client.ask(_registry(name_of(master)), message, message.operation_id, wait_s)

    step = ""
    deadline = math.inf
    has_begun = False
    while time.monotonic() < deadline:
        _, answer = await client.first_answer(ask)
        if answer is None:
            raise Unavailable(f"no leading master answered within {client.timeout_s:g} s; {client.hint()}")
        if not isinstance(answer, OperationResult) or answer.reason not in (WAITING, CHANGING):
            if has_begun and isinstance(answer, OperationResult) and answer.reason == UNCHANGED:
                return
            raise InvalidInput(_words(answer))
        has_begun = has_begun or answer.reason == CHANGING
        if answer.text != step:
            step = answer.text
            deadline = time.monotonic() + client.timeout_s
            show(step)
        await asyncio.sleep(LOOK_AGAIN_S)
    raise Unavailable(
        f"still {step} after {client.timeout_s:g} s; see mesos-actor status, and repeat with a longer --timeout"
    )


# -- export ---------------------------------------------------------------------------------------------------------


async def read_registry(client: Client, stale: bool = False) -> RegistryText:
    """Read the current registry from the leader or, with `stale`, the applied state of any replica. Raises Unavailable
    after the client's timeout, MesosActorError if the pieces are inconsistent."""
    for _ in range(MAX_RESTARTS):
        source, first = await _first_piece(client, stale)
        data = await _all_pieces(client, source, first)
        if data is not None:
            return RegistryText(data, source, name_of(first.leader), first.silent_ms)
    raise Unavailable(f"the registry changes faster than it can be read; it was begun {MAX_RESTARTS} times")


async def _first_piece(client: Client, stale: bool) -> tuple[str, RegistryPiece]:
    ids = defaultdict[Address, OperationId](new_id)  # a retry must not begin a large export again

    async def ask(master: Address, wait_s: float) -> Message | None:
        message = ReadRegistry(ids[master], stale)
        return await client.ask(_registry(name_of(master)), message, message.operation_id, wait_s)

    master, answer = await client.first_answer(ask)
    if isinstance(answer, RegistryPiece):
        return name_of(master), answer
    if answer is not None:
        raise InvalidInput(f"{name_of(master)}: {_words(answer)}")
    given = ", ".join(map(name_of, client.masters))
    kind = "master" if stale else "leading master"
    advice = "" if stale else " (with --stale, any master that runs may answer)"
    raise Unavailable(f"no {kind} answered within {client.timeout_s:g} s at {given}; {client.hint()}{advice}")


async def _all_pieces(client: Client, source: str, first: RegistryPiece) -> bytes | None:
    """Fetch the pieces after `first` and return the whole text; None if the replica no longer has that state."""
    if first.total_bytes > MAX_BACKUP_BYTES:
        raise MesosActorError(f"{source} has {first.total_bytes} bytes, more than {MAX_BACKUP_BYTES}")
    data = bytearray()
    piece = first
    while True:
        fits = piece.index == first.index and piece.total_bytes == first.total_bytes
        if not fits or piece.offset_bytes != len(data) or len(data) + len(piece.data) > first.total_bytes:
            raise MesosActorError(f"{source} answered with pieces that do not fit together; try again")
        data += piece.data
        if len(data) == first.total_bytes:
            return bytes(data)
        if not piece.data:
            raise MesosActorError(f"{source} stopped after {len(data)} of {first.total_bytes} bytes; try again")
        answer = await _piece(client, source, first.index, len(data))
        if isinstance(answer, Refused) and answer.reason == "gone":
            return None
        if not isinstance(answer, RegistryPiece):
            raise InvalidInput(f"{source}: {_words(answer)}")
        piece = answer


async def _piece(client: Client, source: str, index: int, offset_bytes: int) -> Message:
    """Request one piece, retrying until the client's timeout."""
    deadline = time.monotonic() + client.timeout_s
    while (left_s := deadline - time.monotonic()) > 0:
        message = ReadRegistry(new_id(), index=index, offset_bytes=offset_bytes)
        answer = await client.ask(_registry(source), message, message.operation_id, min(ASK_AGAIN_S, left_s))
        if answer is not None:
            return answer
    raise Unavailable(f"{source} did not go on within {client.timeout_s:g} s; try again, or another master")
