"""Keeps a power cut from corrupting cached Python environments.

uv syncs nothing. After a cut, its newest files may have their names and no contents, and Python imports an empty module
without complaint. So a build counts only once it is on disk, and a cut during a build costs the cache of uv.
"""

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path

from mesos_actor.features.workers.shell.eviction import UV_CACHE, locked, remove_uv_cache
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.runtime.system.syscalls import sync_file_system


@contextlib.contextmanager
def writing_durably(directory: Path) -> Iterator[None]:
    """Let the block write to an environment and to uv's cache. Both are on disk afterwards. Raises OSError."""
    uv_cache = directory.with_name(UV_CACHE)
    notes = uv_cache / ".unsynced"
    if _has_abandoned_note(notes):
        with locked(uv_cache, fcntl.LOCK_EX):
            if _has_abandoned_note(notes):  # or another build has dropped the cache meanwhile
                remove_uv_cache(directory.parent)

    with locked(uv_cache, fcntl.LOCK_SH):
        notes.mkdir(parents=True, exist_ok=True)
        note = notes / f"{boot_id()}.{directory.name}.{os.uname().nodename}"
        with note.open("w") as file:
            os.fsync(file.fileno())
            try:
                yield
            finally:  # a failed build has added to uv's cache too
                sync_file_system(file.fileno())  # one call, where a large environment would need 50,000 of fsync
                note.unlink()


def _has_abandoned_note(notes: Path) -> bool:
    """Whether a build of an earlier boot has ended before its files were on disk."""
    return notes.exists() and any(map(_is_abandoned, notes.glob("*.*.*")))  # NFS leaves files such as .nfs001


def _is_abandoned(note: Path) -> bool:
    """Other hosts may share the home. A host of another name may also be this host, before it was renamed."""
    boot, _, hostname = note.name.split(".", 2)
    if boot == boot_id():
        return False

    booted_s = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    try:
        return hostname == os.uname().nodename or note.stat().st_mtime < booted_s
    except FileNotFoundError:  # its build has just ended
        return False
