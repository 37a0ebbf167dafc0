"""Detects store corruption with per-record checksums, their sum, and a high-water mark outside the database.

SQLite detects a broken B-tree, but not a changed byte in a record or a truncated log, with which it silently returns
old records. So each record has a checksum that also covers its store, actor and key. Each transaction adds a summary:
transaction count, record count and sum of checksums. After each commit, the transaction number is written to the
high-water mark (runtime/high_water.py); a lost or outdated mark is harmless.
"""

from __future__ import annotations

import os
import sqlite3
import struct
import zlib
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path

from ..protocol.errors import StorageError
from .high_water import MARK_BYTES, decode_mark, encode_mark

SCHEMA_VERSION = 2
APPLICATION_ID = 0x6D616374
"""In the file's header, so that no other program's database is taken for ours ("mact")."""
MARK_ENDING = ".mark"
REPAIR = (
    "restore it from a backup, or move it and the files beside it whose names begin with its own away to begin anew "
    "without what it held"
)
NAMED = 5
"""The maximum number of damaged records listed in an error."""

TABLE = (
    "CREATE TABLE kept (actor TEXT, key TEXT, record BLOB NOT NULL, seal INTEGER, summary BLOB, "
    "PRIMARY KEY (actor, key)) WITHOUT ROWID"
)
"""Each transaction sets `summary` in its last row; the one with the highest transaction number is current. A separate
table would cost one more page write per transaction."""
NOTHING = (("", "", b""),)
"""The placeholder row written by a transaction that only deletes."""
NEVER = (b"", 0, 0, 0)
_NUMBERS = struct.Struct("<3Q")
_SUMMARY = struct.Struct("<16s24sI")
_WAL_HEADER_BYTES = 32
_FRAME_HEADER_BYTES = 24
_WAL_INDEX = struct.Struct("=14xHI")
"""Page size and number of valid frames, in the file `-shm` (sqlite.org/walformat.html, 2.1)."""

Kept = Sequence[tuple[str, str, bytes]]
Gone = Sequence[tuple[str, str]]


class Seals:
    """The checksums of a store's committed records. `store` is its id: 16 random bytes chosen at creation."""

    def __init__(self, store: bytes, commits: int = 0) -> None:
        self.store = store
        self.commits = commits
        self.total = 0
        self._seed = zlib.crc32(store)
        #: (actor, key) -> the checksum of its record
        self._of: dict[tuple[str, str], int] = {}

    def of(self, actor: str, key: str, record: bytes) -> int:
        """The checksum of `record` under this store, actor and key."""
        return zlib.crc32(record, zlib.crc32(f"{actor}\0{key}\0".encode(), self._seed))

    def add_row(self, actor: object, key: object, record: object, seal: object) -> bool:
        """Verify and count a row while opening the store. Returns False if it is corrupt, which may include values of
        the wrong type."""
        if not (isinstance(actor, str) and isinstance(key, str) and isinstance(record, bytes)):
            return False
        right = self.of(actor, key, record)
        if right != seal:
            return False
        self._of[actor, key] = right
        self.total += right
        return True

    def count(self) -> int:
        """How many records there are."""
        return len(self._of)

    def check(self, path: Path, actor: str, found: Mapping[str, bytes]) -> None:
        """Raise StorageError, listing the bad keys, unless `found` matches the committed records of `actor`."""
        kept = {key: seal for (owner, key), seal in self._of.items() if owner == actor}
        wrong = [key for key, seal in kept.items() if key not in found or self.of(actor, key, found[key]) != seal]
        if wrong or len(kept) != len(found):
            raise StorageError(
                f"{path}: is damaged: {_named(wrong)} of {actor!r} are not as they were written; {REPAIR}"
            )

    def write(self, database: sqlite3.Connection, kept: Kept, gone: Gone) -> Written:
        """Execute the writes in the open transaction, with the summary in the last row. Pass the result to
        `committed`."""
        kept = kept or NOTHING
        before, total, count, seed, crc32 = self._of, self.total, len(self._of), self._seed, zlib.crc32
        seals = {}
        rows: list[tuple[str, str, bytes, int, bytes | None]] = []
        for actor, key, record in kept:  # inlines `of`: a call per record would cost a third more
            seal = crc32(record, crc32(f"{actor}\0{key}\0".encode(), seed))
            where = (actor, key)
            seals[where] = seal
            rows.append((actor, key, record, seal, None))
            if where in before:
                total += seal - before[where]
            else:
                total += seal
                count += 1
        for where in gone:
            if where in before:
                total -= before[where]
                count -= 1
        rows[-1] = (*rows[-1][:-1], self.summary(self.commits + 1, count, total))
        database.executemany("REPLACE INTO kept VALUES (?, ?, ?, ?, ?)", rows)
        if gone:
            database.executemany("DELETE FROM kept WHERE actor = ? AND key = ?", gone)
        return seals, gone, total

    def summary(self, commits: int, records: int, total: int) -> bytes:
        """Encode the summary after `commits` transactions, with its own checksum."""
        numbers = _NUMBERS.pack(commits, records, total)
        return _SUMMARY.pack(self.store, numbers, zlib.crc32(numbers, self._seed))

    def committed(self, written: Written) -> None:
        """Apply the result of `write` once its transaction is durable."""
        seals, gone, self.total = written
        self._of.update(seals)
        for where in gone:
            self._of.pop(where, None)
        self.commits += 1


Written = tuple[dict[tuple[str, str], int], Gone, int]


class MarkFile:
    """The mark of the store at `path`, open for writing; made when missing. Raises OSError."""

    def __init__(self, path: Path) -> None:
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
        self._descriptor = os.open(marked(path), flags, 0o600)

    def set(self, seals: Seals) -> None:
        """Record the store's commit count. A write error is ignored, because the mark is allowed to lag."""
        try:
            os.pwrite(self._descriptor, encode_mark(seals.store, seals.commits), 0)
        except OSError:
            return

    def close(self) -> None:
        os.close(self._descriptor)


def marked(path: Path) -> Path:
    """The file of the mark that belongs to the store at `path`."""
    return path.with_name(path.name + MARK_ENDING)


def read_mark(path: Path) -> tuple[bytes, int]:
    """The store id and transaction count in the mark; empty and 0 if the mark is missing or invalid."""
    try:
        with marked(path).open("rb") as file:
            mark = decode_mark(file.read(MARK_BYTES))
    except OSError:
        return b"", 0
    return (mark.log, mark.numbers[0]) if mark is not None else (b"", 0)


# -- opening ----------------------------------------------------------------------------------------------------------


def connect_to_read(path: Path) -> sqlite3.Connection:
    """Open the database read-only, so that damage is preserved for inspection; otherwise SQLite would delete the log on
    close. Raises sqlite3.Error."""
    return sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True, isolation_level=None)


def verify_store(path: Path) -> Seals | None:
    """Verify the store at `path`. Returns its checksums, or None for a new file.

    Raises StorageError if it is foreign, of another schema or corrupt, and sqlite3.Error for what SQLite detects.
    """
    with closing(connect_to_read(path)) as database:
        version: int = database.execute("PRAGMA user_version").fetchone()[0]
        ours: int = database.execute("PRAGMA application_id").fetchone()[0]
        tables: int = database.execute("SELECT count(*) FROM sqlite_schema").fetchone()[0]
        if tables and ours != APPLICATION_ID:
            raise StorageError(f"{path}: is a database of another program; give this process a directory of its own")
        if tables and version != SCHEMA_VERSION:
            raise StorageError(
                f"{path}: was written by another release (schema {version}, this one knows {SCHEMA_VERSION}); "
                f"run that release, or move the file away to begin anew"
            )
        found: str = database.execute("PRAGMA quick_check(1)").fetchone()[0]
        if found != "ok":
            raise StorageError(f"{path}: is damaged ({' '.join(found.split())}); {REPAIR}")
        if tables:
            return _checked(database, path)
        _check_never_written(path)
        return None


def _checked(database: sqlite3.Connection, path: Path) -> Seals:
    """Read the whole store. Raises StorageError if records are corrupt or missing."""
    rows = database.execute("SELECT actor, key, record, seal, summary FROM kept").fetchall()
    store, commits, records, total = max((_read_summary(row[4]) for row in rows), key=lambda one: one[1], default=NEVER)
    if not commits:
        raise StorageError(f"{path}: is damaged: no summary of its records is left; {REPAIR}")
    seals = Seals(store, commits)
    damaged = [f"{actor}/{key}" for actor, key, record, seal, _ in rows if not seals.add_row(actor, key, record, seal)]
    if damaged:
        raise StorageError(f"{path}: is damaged: {_named(damaged)} are not as they were written; {REPAIR}")
    _check_end(path, seals)
    if (seals.count(), seals.total) != (records, total):
        missing = records - seals.count()
        what = f"{missing} of its records are missing" if missing > 0 else "former records are in it again"
        raise StorageError(f"{path}: is damaged: {what}; {REPAIR}")
    return seals


def _read_summary(found: object) -> tuple[bytes, int, int, int]:
    """Decode a summary into (store id, transaction count, record count, sum of checksums); NEVER if invalid."""
    if not isinstance(found, bytes) or len(found) != _SUMMARY.size:
        return NEVER
    store, numbers, seal = _SUMMARY.unpack(found)
    if zlib.crc32(numbers, zlib.crc32(store)) != seal:
        return NEVER
    return (store, *_NUMBERS.unpack(numbers))


def _named(records: list[str]) -> str:
    more = f" and {len(records) - NAMED} more" if len(records) > NAMED else ""
    return f"the records {', '.join(map(repr, records[:NAMED]))}{more}"


def _check_end(path: Path, seals: Seals) -> None:
    """Raises StorageError when the last transactions are missing."""
    store, commits = read_mark(path)
    if not store:
        return
    if store != seals.store:
        raise StorageError(f"{path}: is another store than the one that {marked(path).name} was written for; {REPAIR}")
    if commits > seals.commits:
        raise StorageError(
            f"{_end_of_log(path)}: the last {commits - seals.commits} of {commits} transactions are missing; {REPAIR}"
        )


def _end_of_log(path: Path) -> str:
    """Describe where SQLite stopped reading the log of `path`, for an error text."""
    log, index = (path.with_name(path.name + ending) for ending in ("-wal", "-shm"))
    try:
        if not log.stat().st_size:
            raise FileNotFoundError
        page_bytes, frames = _WAL_INDEX.unpack_from(index.read_bytes()[: _WAL_INDEX.size])
    except (OSError, struct.error):
        return f"{path}: its log {log.name} is gone"
    page_bytes = page_bytes if page_bytes > 1 else 65_536
    return f"{log}, byte {_WAL_HEADER_BYTES + frames * (page_bytes + _FRAME_HEADER_BYTES)}"


def _check_never_written(path: Path) -> None:
    """Raise StorageError if the mark shows that the empty store at `path` once had data."""
    _, commits = read_mark(path)
    if commits:
        raise StorageError(f"{path}: is gone or empty, and {commits} transactions were safe in it; {REPAIR}")


def create_tables(database: sqlite3.Connection) -> Seals:
    """Create the tables of a new store, and return its checksums."""
    seals = Seals(os.urandom(16))
    database.execute("BEGIN IMMEDIATE")
    database.execute(TABLE)
    written = seals.write(database, (), ())
    database.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    database.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
    database.execute("COMMIT")
    seals.committed(written)
    return seals
