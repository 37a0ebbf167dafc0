"""Keeps a power cut from spoiling environments.

uv syncs nothing. After a cut, its newest files may have their names and no contents, and Python imports an empty module
without complaint. So a build counts only once it is on disk, and a cut during a build costs the cache of uv.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

from ....isolation.confinement.syscalls import sync_file_system
from ....isolation.inside import closed_after
from ....isolation.launcher.process_tree import boot_id
from .eviction import UV_CACHE, locked, remove_uv_cache


@contextlib.contextmanager
def writing_durably(directory: Path) -> Iterator[None]:
    """Let the block write to an environment and to uv's cache. Both are on disk afterwards. Raises OSError."""
    uv_cache = directory.with_name(UV_CACHE)
    notes = uv_cache / f".unsynced-{os.uname().nodename}"  # other hosts may share the home
    if _has_note_of_earlier_boot(notes):
        with locked(uv_cache, fcntl.LOCK_EX):
            if _has_note_of_earlier_boot(notes):  # or another build has dropped the cache meanwhile
                remove_uv_cache(directory.parent)

    with locked(uv_cache, fcntl.LOCK_SH):
        notes.mkdir(parents=True, exist_ok=True)
        note = notes / f"{boot_id()}.{directory.name}"
        with note.open("w") as file:
            os.fsync(file.fileno())

        yield
        with closed_after(os.open(directory, os.O_RDONLY)) as descriptor:
            sync_file_system(descriptor)  # one call, where a large environment would need 50,000 of fsync
        note.unlink()


def _has_note_of_earlier_boot(notes: Path) -> bool:
    return notes.exists() and any(not note.name.startswith(boot_id()) for note in notes.iterdir())
