"""Offline access to a replica's directory: export the surviving data, or create a directory from a backup."""

import secrets
from contextlib import closing
from pathlib import Path

import msgspec

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import ConfigError, InvalidInput, StorageError
from mesos_actor.protocol.ids import Term
from mesos_actor.protocol.keys import PAGE_KINDS
from mesos_actor.protocol.messages.registry import (
    AnyClusterRecord,
    ClusterRecord,
    ClusterRecords,
    FrameworkRecord,
    HttpSecretRecord,
    MemberRecord,
)
from mesos_actor.raft.backup import Backup, digest
from mesos_actor.raft.files import DirectoryFiles, Files
from mesos_actor.raft.log import Entry, Identity, Journal, read_identity, write_identity
from mesos_actor.raft.open_directory import names_of
from mesos_actor.raft.snapshot import Snapshot, SnapshotStore
from mesos_actor.raft.state_machine import FORMAT_VERSION, Image, RegistryStateMachine, encode_image

ID_GAP = 100_000
"""The number of ids that an import skips, so that those of agents and frameworks admitted after the backup are not
reused.
"""
MAX_RESTORES = 10
"""The number of latest restores whose skipped ids are remembered."""
FIRST_INDEX = 2
"""The index of an imported registry's initial state: one after that of the empty log."""


def export_directory(path: Path, now_us: int, machine: RegistryStateMachine | None = None) -> tuple[Backup, str]:
    """Export the snapshot and all log entries, committed or not, up to the first damage. Returns the backup and a
    description of the damage, empty if none. `machine` is the empty state machine that applies them. Raises
    StorageError if the directory is in use or unreadable, InvalidInput if it is missing or empty."""
    if not path.is_dir():
        raise InvalidInput(f"{path}: there is no registry here; name the work directory of a stopped master")
    with closing(DirectoryFiles(path)) as files:
        return _read(path, files, now_us, machine or RegistryStateMachine())


def read_replica(files: Files, journal: Journal) -> tuple[Snapshot | None, list[Entry]]:
    """Return the newest intact snapshot, and the log's entries after it. Raises StorageError if there is a gap."""
    snapshots = SnapshotStore(files)
    snapshot, _ = snapshots.load()
    index = snapshot.index if snapshot else 1
    if journal.first_index > index:
        gap = f"the log begins after entry {journal.first_index}, and no snapshot reaches so far"
        raise StorageError(f"{snapshots.damage or 'registry'}: {gap}")

    # A replica that crashed between saving a leader's snapshot and resetting its log ignores that log.
    if snapshot is not None and journal.term_at(index) != snapshot.term:
        return snapshot, []
    return snapshot, journal.entries(index + 1, 1 << 62)


def _read(path: Path, files: Files, now_us: int, machine: RegistryStateMachine) -> tuple[Backup, str]:
    identity = read_identity(files)
    if identity is None:
        raise InvalidInput(f"{path}: there is no registry here; name the work directory of a stopped master")
    journal = Journal.open(files, identity, salvage=True)
    snapshot, entries = read_replica(files, journal)

    applied = journal.first_index
    of_term = 0
    if snapshot is not None:
        machine.restore(snapshot.state)
        applied = snapshot.index
        of_term = snapshot.term
    for data, index, term in entries:
        machine.apply(term, data)
        applied = index
        of_term = term

    records = machine.state.records()
    if machine.state.cluster is None:
        raise InvalidInput(f"{path}: this registry was never used; there is nothing to export")
    cluster_id = machine.state.cluster.cluster_id
    return Backup(cluster_id, applied, Term(of_term), now_us, records, written_by=str(releases.THIS)), journal.lost


def _records_for_import(backup: Backup) -> ClusterRecords:
    """Prepare records for import: drop the old disks, and skip the ids that may have been issued since the backup. All
    failover timeouts restart, because disconnected frameworks may have returned since. Batches and cron jobs are held,
    because they may have run since. The web page's links and sessions end, as they may have done since."""
    kept: list[AnyClusterRecord] = []
    for record in backup.records:
        if isinstance(record, ClusterRecord):
            numbers = {"next_agent": record.next_agent + ID_GAP, "next_framework": record.next_framework + ID_GAP}
            numbers["member_changes"] = record.member_changes and record.member_changes + ID_GAP
            skipped = (*record.skipped_frameworks, (record.next_framework, record.next_framework + ID_GAP - 1))
            kept.append(
                msgspec.structs.replace(
                    record,
                    skipped_frameworks=skipped[-MAX_RESTORES:],
                    backup_us=backup.exported_us,
                    is_restore_held=True,
                    **numbers,
                )
            )
        elif isinstance(record, FrameworkRecord) and not record.removed:
            kept.append(msgspec.structs.replace(record, deadline_us=0))
        elif isinstance(record, HttpSecretRecord) and record.secret.kind in PAGE_KINDS:
            continue
        elif not isinstance(record, MemberRecord):
            kept.append(record)
    return tuple(kept)


def import_directory(path: Path, backup: Backup, member: str, members: tuple[str, ...], now_us: int) -> None:
    """Create a master's directory from `backup` at `path`, which must be empty or missing.

    Import the same backup on all masters before starting any. They get new disk ids, so the old masters' disks are
    refused. Terms start at the import time in seconds: agents refuse messages from older terms, and no cluster has held
    an election every second. Raises ConfigError if `path` is not empty, and StorageError.
    """
    if path.exists() and any(path.iterdir()):
        raise ConfigError(f"work_dir: {path} is not empty; a registry is imported into a new directory only")
    me, group = names_of(member, members)
    with closing(DirectoryFiles(path)) as files:
        import_files(
            files, backup, Identity(me, group, secrets.token_hex(16), founding=True, base_digest=digest(backup)), now_us
        )


def import_files(files: Files, backup: Backup, identity: Identity, now_us: int) -> None:
    """Write the replica of `import_directory` into empty `files`."""
    term = max(1, backup.term)
    image = Image(_records_for_import(backup), version=FORMAT_VERSION)
    SnapshotStore(files).save(Snapshot(FIRST_INDEX, term, encode_image(image)))
    journal = Journal.create(files, identity)
    journal.setCurrentTerm(max(term, now_us // 1_000_000), None)
    journal.sync()
    journal.reset(FIRST_INDEX, term)
    write_identity(files, identity)
