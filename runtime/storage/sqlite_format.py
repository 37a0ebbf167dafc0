"""The number by which an SQLite file names its format. It is SQLite's `user_version`; 0 is the first format too."""

import sqlite3
from pathlib import Path

from mesos_actor.protocol.errors import ConfigError

_MAGIC = b"SQLite format 3\0"
_USER_VERSION = slice(60, 64)
"""Where the file's header has the number (sqlite.org/fileformat.html, 1.3)."""


def name_format(database: sqlite3.Connection, version: int) -> None:
    """Mark a database with its format, before anything else is written. Raises sqlite3.Error, also if it is newer."""
    (found,) = database.execute("PRAGMA user_version").fetchone()
    if found > version:
        raise sqlite3.NotSupportedError(_newer(found, version))
    if found < version:
        database.execute(f"PRAGMA user_version = {version}")


def check_format(path: Path, version: int) -> None:
    """Raise ConfigError if the file has a newer format. Only its header is read, since even a reading connection makes
    files beside it. Raises OSError."""
    if not path.is_file():
        return

    with path.open("rb") as file:
        header = file.read(_USER_VERSION.stop)
    found = int.from_bytes(header[_USER_VERSION])
    if header.startswith(_MAGIC) and found > version:
        raise ConfigError(f"work_dir: {path}: {_newer(found, version)}")


def _newer(found: int, version: int) -> str:
    return f"it was written by a newer release (format {found}, this one knows {version}); install that release"
