"""Checks and migrates the directory of a stopped master or agent, which an old release may have used last.

Most directories that come here are new and empty, so each part imports its migrations only if there is work.
"""

import contextlib
import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY
from mesos_actor.apps.migrations import OLDEST_RELEASE, TOO_OLD_REMEDY
from mesos_actor.isolation.pipeline.paths import sandboxes_of
from mesos_actor.protocol.errors import ConfigError, DiskFull, StorageError
from mesos_actor.protocol.messages.records import AgentIdentityRecord
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.storage.reserve import remedy
from mesos_actor.runtime.store import SCHEMA_VERSION, is_damage, lacks_space, lock_directory, lock_of
from mesos_actor.runtime.work_directory import HISTORY_FILE, REGISTRY_DIRECTORY, RESULTS_FILE, STORE_FILE
from mesos_actor.transport.codec import decode_record
lazy from mesos_actor.apps.migrations.actor_modules import save_archives
lazy from mesos_actor.apps.migrations.history import migrate_history
lazy from mesos_actor.apps.migrations.output_notes import migrate_sandboxes, migrate_saved_results
lazy from mesos_actor.apps.migrations.registry_log import is_too_old, migrate_registry
lazy from mesos_actor.raft.files import DirectoryFiles
lazy from mesos_actor.raft.memory_files import MemoryFiles
lazy from mesos_actor.runtime.file_names import is_name


def check_age(directory: Path) -> None:
    """Raise ConfigError if the directory is too old to be migrated. It reads only copies, and so changes no file.
    Raises StorageError, OSError."""
    if _has_older_registry(directory / REGISTRY_DIRECTORY):
        way_out = TOO_OLD_REMEDY
    elif _has_older_store(directory / STORE_FILE):
        way_out = f"start this agent once with mesos-actor {OLDEST_RELEASE}"
    else:
        return
    raise ConfigError(
        f"work_dir: {directory} holds data of a release before {OLDEST_RELEASE}, which this one cannot read; {way_out}"
    )


def _has_older_registry(registry: Path) -> bool:
    if not registry.is_dir():
        return False
    copy = MemoryFiles()
    for path in registry.iterdir():
        if is_name(path.name) and path.is_file():
            copy.replace(path.name, path.read_bytes())
    return is_too_old(copy)


def _has_older_store(store: Path) -> bool:
    """From 0.4 on, an agent's identity has the host's resources."""
    if not store.exists():
        return False

    with tempfile.TemporaryDirectory() as copies:
        for path in store.parent.glob(f"{store.name}*"):
            shutil.copyfile(path, Path(copies, path.name))
        try:
            with contextlib.closing(sqlite3.connect(Path(copies, store.name))) as database:
                if 0 < database.execute("PRAGMA user_version").fetchone()[0] < SCHEMA_VERSION:
                    return True
                query = "SELECT record FROM kept WHERE actor = 'agent' AND key = ?"
                identities = [decode_record(row[0]) for row in database.execute(query, (IDENTITY_KEY,))]
        except sqlite3.Error, StorageError:
            return False  # the store is empty or damaged, which its opening reports
    return any(isinstance(identity, AgentIdentityRecord) and not identity.resources for identity in identities)


def migrate_directory(directory: Path) -> bool:
    """Bring all stores to today's formats, and return whether the registry's log was rewritten. A running daemon's
    locks keep it out. Raises DiskFull, StorageError, OSError."""
    is_rewritten = (directory / REGISTRY_DIRECTORY).is_dir() and _migrate_master(directory)

    if sandboxes_of(directory).is_dir():
        lock = lock_directory(lock_of(directory / STORE_FILE))
        try:
            migrate_sandboxes(sandboxes_of(directory))
        finally:
            os.close(lock)
    return is_rewritten


def _migrate_master(directory: Path) -> bool:
    results = directory / RESULTS_FILE
    with contextlib.closing(DirectoryFiles(directory / REGISTRY_DIRECTORY)) as files:
        if not migrate_registry(files, lambda archives: store_archives(results, archives)):
            return False
        for path, migrate in ((directory / HISTORY_FILE, migrate_history), (results, migrate_saved_results)):
            if path.exists():
                _change_unless_damaged(path, migrate)
    return True


def store_archives(results: Path, archives: Mapping[WorkdirName, bytes]) -> None:
    """Add workdirs to a master's saved results. Raises DiskFull, StorageError, OSError."""
    try:
        save_archives(results, archives)
    except sqlite3.Error as error:
        raise _failure(results, error) from error


def _change_unless_damaged(database: Path, change: Callable[[Path], None]) -> None:
    """A damaged history, or store of results, must not stop a master. Its port reports the damage."""
    try:
        change(database)
    except sqlite3.Error as error:
        if not is_damage(error):
            raise _failure(database, error) from error


def _failure(database: Path, error: sqlite3.Error) -> StorageError:
    if lacks_space(database, error):
        return DiskFull(f"{database}: {remedy(read_only=False)}")
    return StorageError(f"{database} cannot be migrated ({error}); repair it or move it away, and start again")
