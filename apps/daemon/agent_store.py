"""Opens an agent's store, reports corruption, and replaces a corrupt store at the operator's request."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

from ...isolation.launcher.container import running_in
from ...protocol.errors import ConfigError, DiskFull, StorageError
from ...runtime.store import NAMED, REPAIR, SqliteStore, lock_directory

LOCK_ENDING = ".lock"


def open_agents_store(path: Path, launcher: Path, make_room: Callable[[], bool] = lambda: False) -> SqliteStore:
    """Open an agent's store. `launcher` is the directory of its launcher. Raises DiskFull or StorageError. If the store
    is corrupt, the error lists the running containers and explains how to start with a new store."""
    try:
        return SqliteStore(path, make_room)
    except StorageError as error:
        if REPAIR not in str(error):
            raise
        running = running_in(str(launcher))
        shown = ", ".join(running[:NAMED]) + (f" and {len(running) - NAMED} more" if len(running) > NAMED else "")
        what = f"its launcher still runs {shown}" if running else "its launcher runs nothing"
        raise StorageError(f"{error}, as `start --as agent --replace` does; {what}") from None


def replaced_store(path: Path, make_room: Callable[[], bool] = lambda: False) -> SqliteStore:
    """Create a store at `path` to replace a missing or unusable one, which is renamed and kept. Raises ConfigError if
    the existing store is intact, StorageError if it is in use, or DiskFull."""
    try:
        store = SqliteStore(path, make_room)
    except DiskFull:
        raise
    except StorageError:
        _set_aside(path)
        return SqliteStore(path, make_room)
    if store.is_empty():
        return store
    store.close()
    raise ConfigError(
        f"replace: the records of this agent ({path}) are sound; leave out --replace, or move the work directory away "
        "to begin anew without them"
    )


def _set_aside(path: Path) -> None:
    """Rename the store and its auxiliary files. Raises StorageError if the store is in use."""
    lock = lock_directory(path.with_name(path.name + LOCK_ENDING))
    try:
        ending = f".damaged-{time.strftime('%Y%m%d-%H%M%S')}"
        for file in sorted(path.parent.glob(f"{path.name}*")):
            if not file.name.endswith(LOCK_ENDING) and ".damaged-" not in file.name:
                file.rename(file.with_name(file.name + ending))
    finally:
        os.close(lock)
