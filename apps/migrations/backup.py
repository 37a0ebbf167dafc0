"""Converts a backup of an old release while it is imported, and exports an old master's directory as it is."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.apps.migrations import OLDEST_RELEASE, TOO_OLD_REMEDY, UNCHANGED_SINCE
from mesos_actor.apps.migrations.history import convert_rows
from mesos_actor.apps.migrations.job_logs import JobConverter
from mesos_actor.apps.migrations.registry_log import finish_interrupted, has_only_older_agents
from mesos_actor.apps.migrations.registry_rules import OldRegistry
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.history import HistoryRows
from mesos_actor.protocol.messages.registry import ClusterRecord
from mesos_actor.protocol.releases import parse_release
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.raft.backup import Backup
from mesos_actor.raft.files import DirectoryFiles
from mesos_actor.raft.offline import export_directory


class MigratedBackup(NamedTuple):
    """A backup in today's format, with the workdirs that a restore must store."""

    registry: Backup
    history: Iterator[HistoryRows]
    archives: dict[WorkdirName, bytes]


def migrate_backup(backup: Backup, history: Iterator[HistoryRows]) -> MigratedBackup:
    """Convert the backup, if it needs that. Raises InvalidInput if it is too old."""
    release = next(record.release for record in backup.records if isinstance(record, ClusterRecord))
    if max(parse_release(release), parse_release(backup.written_by)) >= UNCHANGED_SINCE:
        return MigratedBackup(backup, history, {})

    if has_only_older_agents(backup.records):
        raise InvalidInput(f"backup: it is of a release before {OLDEST_RELEASE}; {TOO_OLD_REMEDY}")
    jobs = JobConverter()
    registry = replace(backup, records=tuple(map(jobs.convert, backup.records)))
    return MigratedBackup(registry, map(convert_rows, history), jobs.archives)


def export_unmigrated(registry: Path, now_us: int) -> tuple[Backup, str]:
    """Like `export_directory`. The backup names no writer, so that its import migrates it."""
    with closing(DirectoryFiles(registry)) as files:
        finish_interrupted(files)
    backup, lost = export_directory(registry, now_us, OldRegistry())
    return replace(backup, written_by=""), lost
