"""The registry as one file, for backup and restore: a JSON document that people can read and programs can compare.

    {"format": "mesos-actor registry", "version": 1, "cluster_id": ..., "index": ..., "term": ..., "digest": ...,
     "exported_us": ..., "written_by": ..., "records": [
    {"t": "ClusterRecord", ...},
    ...
    ]}

One record per line, in the order of `RegistryState.records`. `index` and `term` identify the last log entry included
in it: of two exports, the one with the higher (term, index) is the newer one. Fields may be added in any release, and
are ignored by an older one, as everywhere (protocol/messages/base.py); a record of an unknown kind, or another
`version`, is refused, never guessed at.
"""

import hashlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated, NoReturn

import msgspec

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ClusterId, Term, agent_id, framework_id, role_error
from mesos_actor.protocol.messages.events import EVENT_KINDS
from mesos_actor.protocol.messages.raft import MAX_BACKUP_BYTES
from mesos_actor.protocol.messages.registry import (
    AccessRecord,
    AgentRecord,
    AnyClusterRecord,
    ClusterRecord,
    ClusterRecords,
    EventsRecord,
    FrameworkRecord,
    MaintenanceRecord,
    MemberRecord,
    PoolRecord,
    QuotaRecord,
    TimeLimitsRecord,
    WeightRecord,
    key_of,
)
from mesos_actor.protocol.validation.access import MAX_WEIGHT_MILLI, changed_table
from mesos_actor.protocol.validation.hosts import check_maintenance, pool_error
from mesos_actor.protocol.validation.quotas import update_error
from mesos_actor.protocol.validation.time_limits import time_limits_error

FORMAT = "mesos-actor registry"
"""The value of the field `format`, which identifies a backup file."""
VERSION = 1
"""The version of the backup format that this release writes, and the newest that it reads."""
AGENT_STATES = ("admitted", "unreachable", "gone")
"""The states that an agent's record in a backup may have."""
DIGEST_BYTES = 8
"""The size of a backup's digest."""
_SHOWN_CHARS = 60
_TOKEN = re.compile(r"[0-9a-z]{0,32}", re.ASCII).fullmatch

_BAD_DATA = (msgspec.DecodeError, RecursionError, UnicodeDecodeError)
_OTHER_FILE = "give a file that `mesos-actor registry export` has written"
_NEWER = "use the release that exported it, or a newer one"
_DAMAGED = "the file is damaged or was edited; use another export"

Natural = Annotated[int, msgspec.Meta(ge=0)]


class Backup(msgspec.Struct, frozen=True):
    """A backup of the registry: all its records as of the log entry `index`."""

    cluster_id: ClusterId
    index: Natural
    term: Annotated[Term, msgspec.Meta(ge=0)]
    exported_us: Natural
    records: ClusterRecords
    digest: str = ""
    """A hash of term and records (see `digest`), which detects lost or changed records."""
    written_by: str = ""
    """The release in whose formats the records and the history are; empty: the cluster's own record tells."""


class _Header(msgspec.Struct):
    """The fields that are read first, to check that the format is supported."""

    format: str = ""
    version: int = 0


class _RawRecords(msgspec.Struct):
    records: list[msgspec.Raw]


_encoder = msgspec.json.Encoder(order="deterministic")
_headers = msgspec.json.Decoder(_Header)
_backups = msgspec.json.Decoder(Backup)


def encode_backup(
    records: Iterable[AnyClusterRecord], index: int, term: int, now_us: int, written_by: str | None = None
) -> bytes:
    """Encode a backup file. It is written even without a ClusterRecord, but is then refused when read. `written_by`
    is this release by default."""
    text = bytearray()
    for _ in encode_in_steps(list(records), index, term, now_us, text, written_by):
        pass
    return bytes(text)


def encode_in_steps(
    records: Sequence[AnyClusterRecord],
    index: int,
    term: int,
    now_us: int,
    text: bytearray,
    written_by: str | None = None,
) -> Iterator[int]:
    """Append the result of `encode_backup` to `text`. Each step encodes one record, and yields that size in bytes."""
    state = _new_hash(term)
    for line in _hashed_lines(records):
        state.update(line)
        yield len(line)
    cluster_id = next((record.cluster_id for record in records if isinstance(record, ClusterRecord)), "")
    head = {"format": FORMAT, "version": VERSION, "cluster_id": cluster_id, "index": index, "term": term}
    head |= {"digest": state.hexdigest(), "exported_us": now_us}
    head["written_by"] = str(releases.THIS) if written_by is None else written_by
    text += msgspec.json.encode(head)[:-1] + b',"records":[\n'
    for number, record in enumerate(records):
        line = _encoder.encode(record)
        text += b",\n" + line if number else line
        yield len(line)
    text += b"\n]}\n"


def decode_backup(data: bytes) -> Backup:
    """Decode and validate a backup file. Raises InvalidInput with field, value and fix."""
    if len(data) > MAX_BACKUP_BYTES:
        _refuse("size", f"{len(data)} bytes", f"is more than {MAX_BACKUP_BYTES}", _OTHER_FILE)
    try:
        header = _headers.decode(data)
    except _BAD_DATA as error:
        raise InvalidInput(f"backup: {bytes(data[:_SHOWN_CHARS])!r} is no such JSON ({error}); {_OTHER_FILE}") from None
    if header.format != FORMAT:
        _refuse("format", header.format, f"is not {FORMAT!r}", _OTHER_FILE)
    if header.version > VERSION:
        _refuse("version", header.version, f"is newer than this release, which reads {VERSION}", _NEWER)
    if header.version != VERSION:
        _refuse("version", header.version, f"is not {VERSION}", _OTHER_FILE)
    try:
        backup = _backups.decode(data)
    except _BAD_DATA as error:
        raise _unreadable(str(error)) from None
    for record in backup.records:
        if isinstance(record, ClusterRecord) and releases.parse_release(record.release) > releases.THIS:
            _refuse("release", record.release, f"is newer than this release, {releases.THIS}", _NEWER)

    check(backup)
    if backup.digest != (found := _digest_as_written(backup, data)):
        _refuse("digest", backup.digest, f"is not that of the records, {found}", _DAMAGED)
    return backup


def _digest_as_written(backup: Backup, data: bytes) -> str:
    """The digest of the file's own records. Another release may have had other fields, or another order of them."""
    raw_records = msgspec.json.decode(data, type=_RawRecords).records
    by_key = dict(zip(map(key_of, backup.records), raw_records, strict=True))
    state = _new_hash(backup.term)
    for key in sorted(by_key):
        state.update(b"\n" + msgspec.json.encode(msgspec.json.decode(by_key[key])))
    return state.hexdigest()


def digest(backup: Backup) -> str:
    """16 hex digits that are equal for equivalent backups: the same term and the same records, in any order."""
    state = _new_hash(backup.term)
    for line in _hashed_lines(backup.records):
        state.update(line)
    return state.hexdigest()


def _new_hash(term: int) -> hashlib.blake2b:
    return hashlib.blake2b(f"{VERSION} {term}".encode(), digest_size=DIGEST_BYTES)


def _hashed_lines(records: Iterable[AnyClusterRecord]) -> Iterator[bytes]:
    return (b"\n" + _encoder.encode(record) for record in sorted(records, key=key_of))


# -- validation -----------------------------------------------------------------------------------------------------


def _shown(value: object) -> str:
    text = repr(value)
    return text if len(text) <= _SHOWN_CHARS else text[: _SHOWN_CHARS - 4] + " ..."


def _refuse(field: str, value: object, problem: str, fix: str) -> NoReturn:
    raise InvalidInput(f"backup: {field}: {_shown(value)} {problem}; {fix}")


def _unreadable(complaint: str) -> InvalidInput:
    """Move the location to the front of a msgspec error like ``Invalid value 'NoRecord' - at `$.records[3].t` ``."""
    match = re.fullmatch(r"(.*) - at `\$\.?(.*)`", complaint, re.DOTALL)
    problem, field = (match[1], match[2]) if match is not None else (complaint, "document")
    if field.endswith(".t") and problem.startswith("Invalid value"):
        kind = problem.removeprefix("Invalid value ")
        return InvalidInput(f"backup: {field}: {kind} is a kind of record that this release does not know; {_NEWER}")
    return InvalidInput(f"backup: {field}: {problem}; {_DAMAGED}")


def check(backup: Backup) -> None:
    """Raise InvalidInput if the records do not form a consistent registry."""
    seen = Counter(map(key_of, backup.records))
    for key, count in seen.items():
        if count > 1:
            _refuse("records", key, f"is there {count} times", _DAMAGED)
    cluster = next((record for record in backup.records if isinstance(record, ClusterRecord)), None)
    if cluster is None:
        _refuse("records", sorted(seen), "hold no cluster", "export a registry whose masters have all been started")
    if not cluster.cluster_id or cluster.cluster_id != backup.cluster_id:
        _refuse("cluster_id", backup.cluster_id, f"is not that of the records, {cluster.cluster_id!r}", _DAMAGED)
    if cluster.next_agent < 0 or cluster.next_framework < 0:
        _refuse("next_agent, next_framework", (cluster.next_agent, cluster.next_framework), "are below 0", _DAMAGED)
    _check_agents(cluster, [record for record in backup.records if isinstance(record, AgentRecord)])
    _check_frameworks(cluster, [record for record in backup.records if isinstance(record, FrameworkRecord)])
    if problem := update_error({}, [record.quota for record in backup.records if isinstance(record, QuotaRecord)]):
        _refuse("records", "QuotaRecord", f"is invalid: {problem}", _DAMAGED)
    for record in backup.records:
        if isinstance(record, PoolRecord) and (problem := pool_error(record.pool)):
            _refuse("records", "PoolRecord", f"is invalid: {problem}", _DAMAGED)
        elif isinstance(record, WeightRecord):
            _check_weight(record)
        elif isinstance(record, MaintenanceRecord):
            check_maintenance(record.maintenance)
        elif isinstance(record, TimeLimitsRecord) and (problem := time_limits_error(record.limits)):
            _refuse("records", "TimeLimitsRecord", f"is invalid: {problem}", _DAMAGED)
        elif isinstance(record, AccessRecord):
            changed_table(record.table, record.table.rules, (), record.table.enforced)
        elif isinstance(record, EventsRecord) and record.topic not in EVENT_KINDS:
            _refuse("topic", record.topic, f"is not one of {', '.join(EVENT_KINDS)}", _NEWER)
        elif isinstance(record, MemberRecord) and not (record.name and record.storage_id):
            _refuse("member", record.name, f"with disk {record.storage_id!r} is none", _DAMAGED)


def _check_agents(cluster: ClusterRecord, agents: list[AgentRecord]) -> None:
    registrations: dict[str, str] = {}
    for record in agents:
        name = record.agent_id
        number = _number(name.removeprefix(f"{cluster.cluster_id}-S"))
        if number is None or name != agent_id(cluster.cluster_id, number):
            _refuse("agent_id", name, f"is none of cluster {cluster.cluster_id}", _DAMAGED)
        if number >= cluster.next_agent:
            _refuse("agent_id", name, f"was not given yet: next_agent is {cluster.next_agent}", _DAMAGED)
        if record.state not in AGENT_STATES:
            _refuse(f"state of agent {name}", record.state, f"is not one of {', '.join(AGENT_STATES)}", _NEWER)
        other = registrations.setdefault(record.registration, name)
        if other != name:
            _refuse("registration", record.registration, f"is that of both {other} and {name}", _DAMAGED)


def _check_frameworks(cluster: ClusterRecord, frameworks: list[FrameworkRecord]) -> None:
    operations: dict[tuple[str, str], str] = {}
    for record in frameworks:
        name = record.framework_id
        digits, _, token = name.removeprefix(f"{cluster.cluster_id}-").partition("-")
        number = _number(digits)
        if number is None or name != framework_id(cluster.cluster_id, number, token) or not _TOKEN(token):
            _refuse("framework_id", name, f"is none of cluster {cluster.cluster_id}", _DAMAGED)
        if number >= cluster.next_framework:
            _refuse("framework_id", name, f"was not given yet: next_framework is {cluster.next_framework}", _DAMAGED)
        other = operations.setdefault((record.info.principal, record.operation_id), name)
        if record.operation_id and other != name:
            _refuse("operation_id", record.operation_id, f"admitted both {other} and {name}", _DAMAGED)


def _check_weight(record: WeightRecord) -> None:
    if problem := role_error(record.role):
        _refuse("role", record.role, f"has no weight: {problem}", _DAMAGED)
    if not 0 < record.weight_milli <= MAX_WEIGHT_MILLI:
        _refuse(f"weight_milli of {record.role}", record.weight_milli, f"is not from 1 to {MAX_WEIGHT_MILLI}", _DAMAGED)


def _number(digits: str) -> int | None:
    return int(digits) if digits.isascii() and digits.isdigit() and len(digits) < 20 else None
