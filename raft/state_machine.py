"""The replicated state machine: applies log entries to the registry's state and returns their results.

`apply` is total and deterministic: replicas that apply the same entries have the same state and results. An invalid
command results in a refusal, never an exception. Only data from a newer release stops the replica, because guessing its
meaning would make replicas diverge.

A repeated proposal is applied once: its outcome is remembered by client and number for a bounded time (Raft paper,
section 8). A proposal whose term differs from its entry's came from a deposed leader and is refused.
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import Literal, NamedTuple

import msgspec

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import OperationId, Principal, Term
from mesos_actor.protocol.messages.registry import (
    AnyClusterRecord,
    AppendAudit,
    ChangeMembers,
    ClusterRecord,
    ClusterRecords,
    Command,
    FoundCluster,
    Propose,
    RaiseRelease,
    ReplaceMember,
    key_of,
    read_key,
)
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.raft.rules import registry_state as registry
from mesos_actor.raft.rules.registry_records import (
    MAX_AGENTS,
    MAX_FRAMEWORKS,
    Applied,
    NotApplied,
    RegistryState,
)

FORMAT_VERSION = 9
"""The format that every proposal and image names. A newer one stops the replica. A changed rule does not raise it, but
gets a new command, so that each command in a log keeps its effect.
"""
MAX_CLIENTS = 64
"""The most clients (terms of masters) whose outcomes are remembered; the one that proposed least recently is
forgotten.
"""
MAX_OUTCOMES = 1_024
"""The most outcomes that are remembered per client; a repeat of an older proposal is refused as `expired`."""
MAX_REQUESTS = 10_000
"""The most outcomes of requests that are remembered across leaders; the oldest is evicted. A duplicate is delayed by
seconds at most.
"""
MAX_DIGITS = 18
"""The most digits in a proposal's number; a longer number does not fit in a snapshot."""
PROPOSAL = b"\x00"
"""The first byte of an entry with a proposal. pysyncobj's no-op uses a different one."""


class Proposal(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The content of a Raft log entry: a command that a master has proposed to the registry. Repeats are detected only
    for an `operation_id` of the form `<client>-P<number>`.
    """

    operation_id: OperationId
    term: Term
    command: Command
    request_id: str = ""
    """The `request_id` of the message Propose."""
    version: int = 1
    """Set by `encode_proposal`."""
    principal: Principal = LOCAL
    """The `principal` of the message Propose."""
    audit: AppendAudit | None = None
    """The `audit` of the message Propose. It is applied first, whatever becomes of the command, and is not among the
    outcome's records.
    """


class CommandOutcome(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A proposal's outcome: the keys it changed and deleted, or why it was refused."""

    keys: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    reason: str = ""
    text: str = ""


class ProposerHistory(msgspec.Struct, frozen=True, array_like=True):
    """The remembered outcomes of one client's proposals, by number and oldest first, with which repeats are
    detected.
    """

    name: str
    outcomes: tuple[tuple[int, CommandOutcome], ...]


class Image(msgspec.Struct, frozen=True):
    """The whole state of the registry's state machine, in the form in which a snapshot stores it."""

    records: ClusterRecords
    clients: tuple[ProposerHistory, ...] = ()
    requests: tuple[tuple[str, CommandOutcome], ...] = ()
    """Outcomes by request id, oldest first."""
    size_bytes: int | None = None
    """RegistryState.size_bytes; None if the image was not made by a replica."""
    version: int = 1
    """Set by the replica that makes the image."""


class Result(msgspec.Struct, frozen=True, gc=False):
    """The result of applying a log entry, with which the entry's proposal is answered."""

    operation_id: OperationId
    outcome: Applied | NotApplied


_ENCODER = msgspec.msgpack.Encoder()
_PROPOSALS = msgspec.msgpack.Decoder(Proposal)
_IMAGES = msgspec.msgpack.Decoder(Image)
_VERSIONS = msgspec.msgpack.Decoder(msgspec.defstruct("Versioned", [("version", int, 1)]))


def proposal_of(message: Propose) -> Proposal:
    """The log entry for `message`."""
    return Proposal(
        message.operation_id,
        message.term,
        message.command,
        message.request_id,
        principal=message.principal,
        audit=message.audit,
    )


def encode_proposal(proposal: Proposal) -> bytes:
    """Encode a proposal as the data of a log entry."""
    return PROPOSAL + _ENCODER.encode(msgspec.structs.replace(proposal, version=FORMAT_VERSION))


def decode_proposal(data: bytes) -> Proposal | None:
    """The proposal of an entry; None for a new leader's no-op. Raises StorageError for what this release cannot
    read."""
    if data[:1] != PROPOSAL:
        return None
    try:
        proposal = _PROPOSALS.decode(memoryview(data)[1:])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageError(_newer(f"a command that this release cannot read ({error})")) from error
    if proposal.version > FORMAT_VERSION:
        raise StorageError(_newer(f"commands of version {proposal.version}, and this release knows {FORMAT_VERSION}"))
    if proposal.version < FORMAT_VERSION:
        raise StorageError(
            f"the registry holds commands of version {proposal.version}, which have not been migrated; stop this "
            "master, delete the file `release` in its work directory, and start it again"
        )
    if isinstance(proposal.command, FoundCluster | RaiseRelease):
        _check_release(proposal.command.release)
    return proposal


def _check_release(release: str) -> None:
    if releases.parse_release(release) > releases.THIS:
        raise StorageError(_newer(f"a cluster of mesos-actor {release}"))


def encode_image(image: Image) -> bytes:
    """Encode an image as the state of a snapshot."""
    return _ENCODER.encode(image)


class RegistryStateMachine:
    """The registry's state, plus the outcome history used to deduplicate proposals."""

    def __init__(self, max_agents: int = MAX_AGENTS, max_frameworks: int = MAX_FRAMEWORKS) -> None:
        self.max_agents = max_agents
        self.max_frameworks = max_frameworks
        self.state = RegistryState(max_agents, max_frameworks)
        #: client -> number -> outcome, each oldest first
        self._clients: OrderedDict[str, OrderedDict[int, CommandOutcome]] = OrderedDict()
        #: request id -> outcome, oldest first
        self._requests: OrderedDict[str, CommandOutcome] = OrderedDict()

    def apply(self, term: int, data: bytes) -> Result | None:
        """Apply an entry of `term`. Returns its proposal's result, or None for a no-op."""
        proposal = decode_proposal(data)
        return None if proposal is None else self.apply_proposal(term, proposal)

    def apply_proposal(self, term: int, proposal: Proposal) -> Result:
        """Apply the proposal of an entry of `term`, unless it is stale or repeated."""
        if proposal.term != term:
            text = f"Proposed in term {proposal.term}, but it came into the log in term {term}"
            return Result(proposal.operation_id, NotApplied("stale-term", text))
        client, number = _client_of(proposal.operation_id)
        known = self._clients.get(client)
        if known is not None and number in known:
            return Result(proposal.operation_id, self._repeated_result(known[number]))
        if known and number < next(iter(known)) and len(known) >= MAX_OUTCOMES:
            text = "This operation was proposed so long ago that its outcome is forgotten"
            return Result(proposal.operation_id, NotApplied("expired", text))
        if proposal.audit is not None:
            registry.apply(self.state, proposal.audit)
        fulfilled = self._requests.get(proposal.request_id)
        if fulfilled is not None:
            return Result(proposal.operation_id, self._repeated_result(fulfilled))
        outcome = registry.apply(self.state, proposal.command, proposal.principal)
        if isinstance(outcome, Applied):
            kept = CommandOutcome(tuple(key_of(record) for record in outcome.records), outcome.removed)
        else:
            kept = CommandOutcome(reason=outcome.reason, text=outcome.text)
        if client:
            self._remember(client, number, kept)
        if proposal.request_id:
            self._requests[proposal.request_id] = kept
            if len(self._requests) > MAX_REQUESTS:
                self._requests.popitem(last=False)
        return Result(proposal.operation_id, outcome)

    def _remember(self, client: str, number: int, kept: CommandOutcome) -> None:
        mine = self._clients.setdefault(client, OrderedDict())
        self._clients.move_to_end(client)
        mine[number] = kept
        if len(mine) > MAX_OUTCOMES:
            mine.popitem(last=False)
        if len(self._clients) > MAX_CLIENTS:
            self._clients.popitem(last=False)

    def _repeated_result(self, outcome: CommandOutcome) -> Applied | NotApplied:
        """The result for a repeated proposal, with the current records."""
        if outcome.reason:
            return NotApplied(outcome.reason, outcome.text)
        found = tuple(record for key in outcome.keys if (record := self.record(key)) is not None)
        return Applied(found, tuple(key for key in outcome.removed if self.record(key) is None))

    def record(self, key: str) -> AnyClusterRecord | None:
        """The record kept under `key`."""
        return self.state.known(*read_key(key))

    def disk_of(self, member: str) -> str:
        """The storage id on record for a master; empty when none is."""
        found = self.state.members.get(member)
        return "" if found is None else found.storage_id

    def image(self) -> bytes:
        """The whole state, for a snapshot."""
        return encode_image(self._image())

    def image_pieces(self, piece_bytes: int) -> Iterator[bytes]:
        """Encode the state as of the first `next`, in pieces that end with the record that fills `piece_bytes`."""
        image = self._image()
        # The records are the first field: msgpack's empty array is replaced by the header of an "array 32".
        before, _, after = encode_image(msgspec.structs.replace(image, records=())).partition(b"\x90")
        parts = [before, b"\xdd", len(image.records).to_bytes(4)]
        size_bytes = 0
        for record in image.records:
            parts.append(_ENCODER.encode(record))
            size_bytes += len(parts[-1])
            if size_bytes >= piece_bytes:
                yield b"".join(parts)
                parts = []
                size_bytes = 0
        yield b"".join([*parts, after])

    def _image(self) -> Image:
        clients = tuple(ProposerHistory(name, tuple(mine.items())) for name, mine in self._clients.items())
        requests = tuple(self._requests.items())
        return Image(self.state.records(), clients, requests, self.state.size_bytes, FORMAT_VERSION)

    def restore(self, image: bytes) -> None:
        """Load an encoded image. If this release cannot read it, raises StorageError and changes nothing."""
        self.load_image(decode_image(image))

    def load_image(self, found: Image) -> None:
        """Replace the state with a decoded image."""
        bounds = self.max_agents, self.max_frameworks
        self.state = RegistryState.load(found.records, *bounds, found.size_bytes)
        self._clients = OrderedDict((client.name, OrderedDict(client.outcomes)) for client in found.clients)
        self._requests = OrderedDict(found.requests)


def decode_image(image: bytes) -> Image:
    """The state that a snapshot holds. Raises StorageError for what this release cannot read."""
    try:
        version = _VERSIONS.decode(image).version  # type: ignore[attr-defined]
        if version > FORMAT_VERSION:
            raise StorageError(_newer(f"a snapshot of version {version}, and this release knows {FORMAT_VERSION}"))
        found = _IMAGES.decode(image)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageError(_newer(f"a snapshot that this release cannot read ({error})")) from error

    if cluster := next((record for record in found.records if isinstance(record, ClusterRecord)), None):
        _check_release(cluster.release)
    return found


class NamedDisks(NamedTuple):
    """The storage ids that a membership entry of the log assigns to masters. Only a replacement does not name all
    masters.
    """

    disks: dict[str, str]
    kind: Literal["founding", "replacement", "change"]
    cluster_id: str = ""
    """The cluster's id, if the entry founds the cluster."""


def disks_named_in(data: bytes) -> NamedDisks | None:
    """The disk assignments in a membership entry; None for any other entry."""
    proposal = decode_proposal(data)
    match proposal.command if proposal is not None else None:
        case FoundCluster() as founded:
            return NamedDisks(dict(founded.members), "founding", founded.cluster_id)
        case ReplaceMember() as replaced:
            return NamedDisks({replaced.name: replaced.storage_id}, "replacement")
        case ChangeMembers() as changed:
            return NamedDisks(dict(changed.members), "change")
        case _:
            return None


def _client_of(operation_id: OperationId) -> tuple[str, int]:
    client, _, number = operation_id.rpartition("-P")
    numbered = number.isascii() and number.isdecimal() and len(number) <= MAX_DIGITS
    return (client, int(number)) if client and numbered else ("", 0)


def _newer(what: str) -> str:
    return f"the registry holds {what}: it was written by a newer release; run that release on this master"
