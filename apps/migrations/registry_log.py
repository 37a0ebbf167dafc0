"""Rewrites a master's snapshot and log, so that today's rules lead from the new snapshot to the converted records.

A master cannot know which of its last entries were committed, and each master migrates alone. So no entry is merged
into the snapshot: each keeps its index and its term, and Raft settles the differing ends as after any restart. For
that, the state after an entry must be the same on every master. It is the conversion of the old state after that entry.
An entry stays as it is if it has that effect, and otherwise becomes a RewriteRecords.

The new log is one segment, which makes all earlier ones obsolete. Its atomic creation commits the migration. The new
snapshot is written before, under a name with that segment's checksum, and takes the old snapshot's place afterwards.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping
from itertools import takewhile

from msgspec.structs import replace

from mesos_actor.apps.migrations import OLDEST_RELEASE, UNCHANGED_SINCE
from mesos_actor.apps.migrations.job_logs import JobConverter
from mesos_actor.apps.migrations.registry_rules import OLDEST_VERSION, VERSION_OF_0_4, OldRegistry, read_proposal
from mesos_actor.protocol.messages.registry import (
    AgentRecord,
    AnyClusterRecord,
    ClusterRecords,
    FrameworkRecord,
    RewriteRecords,
    key_of,
)
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.releases import parse_release
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.raft.files import Files
from mesos_actor.raft.log import Entry, Journal, read_identity
from mesos_actor.raft.offline import read_replica
from mesos_actor.raft.rules.registry_records import Applied
from mesos_actor.raft.segment import segment_name, segment_sequences
from mesos_actor.raft.snapshot import Snapshot, decode_snapshot, encode_snapshot, snapshot_name
from mesos_actor.raft.state_machine import (
    FORMAT_VERSION,
    Image,
    Proposal,
    RegistryStateMachine,
    Result,
    decode_image,
    encode_proposal,
)

_STAGED = "migrated-snapshot-"
_RESTORED_VERSION = 1
"""The version in the snapshot that an import has made."""


def is_too_old(files: Files) -> bool:
    """Whether the cluster has never run 0.4, or its log begins before 0.3. Raises StorageError."""
    identity = read_identity(files)
    if identity is None:
        return False

    finish_interrupted(files)
    snapshot, entries = read_replica(files, Journal.open(files, identity))
    image = decode_image(snapshot.state) if snapshot else Image(())
    versions = [proposal.version for data, _, _ in entries if (proposal := read_proposal(data))]
    is_just_restored = not versions and image.version == _RESTORED_VERSION
    if not is_just_restored and max([image.version, *versions[:1]]) < OLDEST_VERSION:
        return True
    if max([image.version, *versions]) >= VERSION_OF_0_4:
        return False

    # 0.4 raised the version only for a command that needed that.
    old = OldRegistry()
    old.load_image(image)
    for data, _, term in entries:
        old.apply(term, data)
    return has_only_older_agents(old.state.records())


def has_only_older_agents(records: ClusterRecords) -> bool:
    """Whether these are records of a release before 0.4. Only the agents' records tell."""
    versions = [record.info.version for record in records if isinstance(record, AgentRecord)]
    return bool(versions) and all(version and parse_release(version) < OLDEST_RELEASE for version in versions)


def migrate_registry(files: Files, save_archives: Callable[[Mapping[WorkdirName, bytes]], None]) -> bool:
    """Rewrite the registry if it is of an old release, and return whether it is. `save_archives` must durably store
    workdirs. Raises DiskFull, StorageError."""
    identity = read_identity(files)
    if identity is None:
        return False

    finish_interrupted(files)
    journal = Journal.open(files, identity)
    snapshot, entries = read_replica(files, journal)
    translator = _Translator()
    if snapshot is not None:
        snapshot = replace(snapshot, state=translator.convert_image(snapshot.state))
    entries = [(translator.convert_entry(term, data), index, term) for data, index, term in entries]

    cluster = translator.old.state.cluster
    if cluster is None or parse_release(cluster.release) >= UNCHANGED_SINCE:
        return False

    save_archives(translator.jobs.archives)
    _commit(files, journal, snapshot, entries)
    return True


def _commit(files: Files, journal: Journal, snapshot: Snapshot | None, entries: list[Entry]) -> None:
    obsolete = segment_sequences(files.names())
    sequence = obsolete[-1] + 1
    index, term = (snapshot.index, snapshot.term) if snapshot else (1, 0)
    segment = journal.encode_replacement(sequence, index, term, entries)

    if snapshot is not None:
        files.replace(_staged_name(segment), encode_snapshot(snapshot))
    files.replace(segment_name(sequence), segment)
    finish_interrupted(files)
    for old in obsolete:
        files.remove(segment_name(old))


def finish_interrupted(files: Files) -> None:
    """Put a staged snapshot in place if its log was committed, and otherwise remove it. Raises StorageError."""
    for name in files.names():
        if not name.startswith(_STAGED):
            continue
        last_segment = files.read(segment_name(segment_sequences(files.names())[-1]))
        if name == _staged_name(last_segment):
            files.rename(name, snapshot_name(decode_snapshot(files.read(name)).index))
        else:
            files.remove(name)


def _staged_name(segment: bytes) -> str:
    return _STAGED + hashlib.sha256(segment).hexdigest()[:32]


class _Translator:
    """Applies a log by the old rules and by today's, side by side, and corrects each entry where they differ."""

    def __init__(self) -> None:
        self.old = OldRegistry()
        self.jobs = JobConverter()
        self._new = RegistryStateMachine()
        #: job -> its chunks in the new state, before the entry that is being converted
        self._chunks: dict[str, tuple[bytes, ...]] = {}

    def convert_image(self, encoded: bytes) -> bytes:
        """Load the old snapshot's state, and return the new one's."""
        image = decode_image(encoded)
        self.old.load_image(image)
        records = tuple(map(self.jobs.convert, image.records))
        self._new.load_image(replace(image, records=records, size_bytes=None, version=FORMAT_VERSION))
        self._chunks = {key_of(record): _chunks_of(record) for record in records}
        return self._new.image()

    def convert_entry(self, term: int, data: bytes) -> bytes:
        """Apply the log's next entry, and return the data that takes its place."""
        proposal = read_proposal(data)
        if proposal is None:
            return data

        results = (self.old.apply_proposal(term, proposal), self._new.apply_proposal(term, proposal))
        wanted = {key: self._wanted(key) for key in sorted({key for result in results for key in _changed(result)})}
        if any(self._new.record(key) != record for key, record in wanted.items()):
            proposal = self._correct(proposal, wanted)

        self._chunks |= {key: _chunks_of(record) for key, record in wanted.items()}
        return encode_proposal(proposal)

    def _wanted(self, key: str) -> AnyClusterRecord | None:
        record = self.old.record(key)
        return None if record is None else self.jobs.convert(record)

    def _correct(self, proposal: Proposal, wanted: dict[str, AnyClusterRecord | None]) -> Proposal:
        """Give the new state the wanted records, and return a proposal that does so in place of this one."""
        records: list[AnyClusterRecord] = []
        kept_chunks = {}
        for key, record in wanted.items():
            if record is not None:
                self._new.state.put(record)
            elif (unwanted := self._new.record(key)) is not None:
                self._new.state.drop(unwanted)

            # Without this, each entry that appends to a job's log would repeat that whole log.
            if isinstance(record, FrameworkRecord) and record.job is not None:
                pairs = zip(self._chunks.get(key, ()), record.job.chunks, strict=False)
                kept = kept_chunks[record.framework_id] = len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))
                records.append(replace(record, job=replace(record.job, chunks=record.job.chunks[kept:])))
            elif record is not None:
                records.append(record)

        removed = tuple(key for key, record in wanted.items() if record is None)
        return replace(proposal, command=RewriteRecords(tuple(records), removed, kept_chunks), principal=LOCAL)


def _changed(result: Result) -> Iterator[str]:
    if isinstance(result.outcome, Applied):
        yield from map(key_of, result.outcome.records)
        yield from result.outcome.removed


def _chunks_of(record: AnyClusterRecord | None) -> tuple[bytes, ...]:
    return record.job.chunks if isinstance(record, FrameworkRecord) and record.job is not None else ()
