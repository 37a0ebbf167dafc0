"""Persists actors' records on the local disk.

The store is one SQLite file in WAL mode with `synchronous=FULL`. Committed data survives process and machine crashes,
and later corruption or loss is detected. A lock file ensures a single writer. All Persists of a turn share one
transaction and one sync, which was measured to double an agent's throughput.

SQLite detects a broken B-tree, but not a changed byte in a record or a truncated log, with which it silently returns
old records. So each record has a checksum that also covers its store, actor and key. Each transaction adds a summary:
transaction count, record count and sum of checksums. After each commit, the transaction number is written to the
high-water mark (runtime/storage/high_water.py); a lost or outdated mark is harmless.

A full disk is recoverable: a piece of the reserve is released (reserve.py). If that does not help, `commit` raises
DiskFull, keeps the pending writes, and is retried later. Any other disk failure is a StorageError and stops the process
(see commits.py).
"""

import contextlib
import fcntl
import os
import sqlite3
import struct
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

from mesos_actor.protocol.errors import DiskFull, LocalError, StorageError
from mesos_actor.protocol.messages.base import Record
from mesos_actor.runtime.storage.high_water import MARK_BYTES, decode_mark, encode_mark
from mesos_actor.runtime.storage.reserve import REFUSED, is_full, is_read_only, remedy
from mesos_actor.transport.codec import decode_record, encode_record

SCHEMA_VERSION = 2
"""The version of the store's SQLite schema."""
APPLICATION_ID = 0x6D616374
"""The id in the SQLite file's header ("mact"), so that no other program's database is taken for ours."""
MARK_ENDING = ".mark"
"""The suffix of the file with a store's high-water mark."""
_DAMAGE = ("SQLITE_CORRUPT", "SQLITE_NOTADB")
REPAIR = (
    "restore it from a backup, or start with empty state: move away this file and the files whose names begin with "
    "its name"
)
NAMED = 5
"""The maximum number of damaged records listed in an error."""

TABLE = (
    "CREATE TABLE kept (actor TEXT, key TEXT, record BLOB NOT NULL, seal INTEGER, summary BLOB, "
    "PRIMARY KEY (actor, key)) WITHOUT ROWID"
)
"""The SQL that creates the table of records. Each transaction sets `summary` in its last row; the one with the highest
transaction number is current. A separate table would cost one more page write per transaction.
"""
NOTHING = (("", "", b""),)
"""The placeholder row written by a transaction that only deletes."""
NEVER = (b"", 0, 0, 0)
"""The summary of a store without a valid transaction."""
_NUMBERS = struct.Struct("<3Q")
_SUMMARY = struct.Struct("<16s24sI")
_WAL_HEADER_BYTES = 32
_FRAME_HEADER_BYTES = 24
_WAL_INDEX = struct.Struct("=14xHI")
"""Page size and number of valid frames, in the file `-shm` (sqlite.org/walformat.html, 2.1)."""

Kept = Sequence[tuple[str, str, bytes]]
type Gone = Sequence[tuple[str, str]]


class StoreDamaged(StorageError):
    """The error for an agent's or a framework's store that is corrupt or incomplete."""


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
            raise StoreDamaged(
                f"{path}: is damaged: {_list_records(wrong)} of {actor!r} are not as they were written; {REPAIR}"
            )

    def write(self, database: sqlite3.Connection, kept: Kept, gone: Gone) -> Written:
        """Execute the writes in the open transaction, with the summary in the last row. Pass the result to
        `committed`."""
        kept = kept or NOTHING
        before = self._of
        total = self.total
        count = len(self._of)
        seed = self._seed
        crc32 = zlib.crc32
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


type Written = tuple[dict[tuple[str, str], int], Gone, int]


class MarkFile:
    """The file with the high-water mark of the store at `path`, open for writing; made when missing. Raises OSError."""

    def __init__(self, path: Path) -> None:
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
        self._descriptor = os.open(mark_path(path), flags, 0o600)

    def set(self, seals: Seals) -> None:
        """Record the store's commit count. A write error is ignored, because the mark is allowed to lag."""
        with contextlib.suppress(OSError):
            os.pwrite(self._descriptor, encode_mark(seals.store, seals.commits), 0)

    def close(self) -> None:
        os.close(self._descriptor)


def mark_path(path: Path) -> Path:
    """The file of the mark that belongs to the store at `path`."""
    return path.with_name(path.name + MARK_ENDING)


def read_mark(path: Path) -> tuple[bytes, int]:
    """The store id and transaction count in the mark; empty and 0 if the mark is missing or invalid."""
    try:
        with mark_path(path).open("rb") as file:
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
    with contextlib.closing(connect_to_read(path)) as database:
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
            raise StoreDamaged(f"{path}: is damaged ({' '.join(found.split())}); {REPAIR}")
        if tables:
            return _verify_records(database, path)
        if commits := read_mark(path)[1]:
            raise StoreDamaged(f"{path}: is gone or empty, and {commits} transactions were safe in it; {REPAIR}")
        return None


def _verify_records(database: sqlite3.Connection, path: Path) -> Seals:
    """Read the whole store. Raises StorageError if records are corrupt or missing."""
    rows = database.execute("SELECT actor, key, record, seal, summary FROM kept").fetchall()
    store, commits, records, total = max(
        (_read_summary(row[4]) for row in rows), key=lambda summary: summary[1], default=NEVER
    )
    if not commits:
        raise StoreDamaged(f"{path}: is damaged: no summary of its records is left; {REPAIR}")
    seals = Seals(store, commits)
    damaged = [f"{actor}/{key}" for actor, key, record, seal, _ in rows if not seals.add_row(actor, key, record, seal)]
    if damaged:
        raise StoreDamaged(f"{path}: is damaged: {_list_records(damaged)} are not as they were written; {REPAIR}")
    _check_end(path, seals)
    if (seals.count(), seals.total) != (records, total):
        missing = records - seals.count()
        what = f"{missing} of its records are missing" if missing > 0 else "former records are in it again"
        raise StoreDamaged(f"{path}: is damaged: {what}; {REPAIR}")
    return seals


def _read_summary(found: object) -> tuple[bytes, int, int, int]:
    """Decode a summary into (store id, transaction count, record count, sum of checksums); NEVER if invalid."""
    if not isinstance(found, bytes) or len(found) != _SUMMARY.size:
        return NEVER
    store, numbers, seal = _SUMMARY.unpack(found)
    if zlib.crc32(numbers, zlib.crc32(store)) != seal:
        return NEVER
    return (store, *_NUMBERS.unpack(numbers))


def _list_records(records: list[str]) -> str:
    more = f" and {len(records) - NAMED} more" if len(records) > NAMED else ""
    return f"the records {', '.join(map(repr, records[:NAMED]))}{more}"


def _check_end(path: Path, seals: Seals) -> None:
    """Raises StorageError when the last transactions are missing."""
    store, commits = read_mark(path)
    if not store:
        return
    if store != seals.store:
        raise StoreDamaged(
            f"{path}: is another store than the one that {mark_path(path).name} was written for; {REPAIR}"
        )
    if commits > seals.commits:
        raise StoreDamaged(
            f"{_end_of_log(path)}: the last {commits - seals.commits} of {commits} transactions are missing; {REPAIR}"
        )


def _end_of_log(path: Path) -> str:
    """Describe where SQLite stopped reading the log of `path`, for an error text."""
    log, index = (path.with_name(path.name + ending) for ending in ("-wal", "-shm"))
    try:
        if not log.stat().st_size:
            raise FileNotFoundError
        page_bytes, frames = _WAL_INDEX.unpack_from(index.read_bytes()[: _WAL_INDEX.size])
    except OSError, struct.error:
        return f"{path}: its log {log.name} is gone"
    page_bytes = page_bytes if page_bytes > 1 else 65_536
    return f"{log}, byte {_WAL_HEADER_BYTES + frames * (page_bytes + _FRAME_HEADER_BYTES)}"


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


type Write = tuple[str, str, Record | None]
"""`(actor, key, record)`: store the record under this actor's key; None deletes the key."""
type Encoded = dict[tuple[str, str], bytes | None]
"""`(actor, key)` -> the encoded record, or None if it is deleted."""

MAX_KEY_CHARS = 1_024
"""The longest key of a record."""
MAX_RECORD_BYTES = 64 * 1024 * 1024
"""The largest record. A larger record is a bug in the actor: SQLite would accept it, but it is impractical to read."""
WAL_PAGES = 1_000
"""Pages of 4 KiB in the log before they are moved to the database (SQLite's default)."""
_HOLDER_BYTES = 32
"""The size of a lock file: the holder's process id, padded with spaces."""


class Store(Protocol):
    """The interface of the store in which a runtime persists its actors' records. Use from one thread only."""

    def load(self, actor: str) -> dict[str, Record]:
        """All records of `actor` in key order, including uncommitted writes. Raises StorageError."""
        ...

    def apply(self, writes: Iterable[Write]) -> None:
        """Add `writes` to the open transaction, without disk I/O. If a record or key is invalid, raises LocalError and
        adds none."""

    def commit(self) -> None:
        """Make all applied writes durable. After DiskFull, none is durable yet and the next commit retries them all.
        After another StorageError, their state is unknown and the store accepts no more commits."""

    def close(self) -> None:
        """Release the file and the lock. Uncommitted writes are lost."""


class MemoryStore:
    """An in-memory store, for tests and for processes without persistence. If `rows` is given, it outlives the store,
    as a disk outlives a process."""

    def __init__(self, rows: dict[tuple[str, str], bytes] | None = None) -> None:
        #: (actor, key) -> the encoded record, as committed
        self.rows: dict[tuple[str, str], bytes] = {} if rows is None else rows
        #: the writes since the last commit
        self._open: Encoded = {}
        self.commits = 0

    def load(self, actor: str) -> dict[str, Record]:
        """Return the actor's records by key, including writes that are not committed.

        Args:
            actor: The actor's name.
        """
        kept = {key: data for (owner, key), data in self.rows.items() if owner == actor}
        return _with_open_writes(actor, kept, self._open)

    def apply(self, writes: Iterable[Write]) -> None:
        """Add writes to the open transaction.

        Args:
            writes: Records to store or delete.
        """
        self._open.update(encode_writes(writes))

    def commit(self) -> None:
        """Make the open transaction part of `rows`."""
        for where, data in self._open.items():
            if data is None:
                self.rows.pop(where, None)
            else:
                self.rows[where] = data
        self._open.clear()
        self.commits += 1

    def close(self) -> None:
        """Drop the open transaction."""
        self._open.clear()


class Transaction:
    """One commit of an SqliteStore. A failure is kept in `error`, and reported by SqliteStore.settle."""

    def __init__(self, database: sqlite3.Connection, seals: Seals, writes: Encoded) -> None:
        self._database = database
        self.writes = writes
        self.error: sqlite3.Error | None = None
        self._seals = seals
        self._has_begun = False

    def begin(self) -> None:
        """Make the writes in SQLite's cache. Otherwise `sync` does, whose thread must then win the GIL for each row."""
        self._has_begun = True
        kept = [(actor, key, data) for (actor, key), data in self.writes.items() if data is not None]
        gone = [where for where, data in self.writes.items() if data is None]
        try:
            self._database.execute("BEGIN IMMEDIATE")
            self.written = self._seals.write(self._database, kept, gone)
        except sqlite3.Error as error:
            self.error = error

    def sync(self) -> None:
        """Write the transaction and wait until it is durable. Any thread may call this; it releases the GIL."""
        if not self._has_begun:
            self.begin()
        if self.error is None:
            try:
                self._database.execute("COMMIT")
            except sqlite3.Error as error:
                self.error = error


class SqliteStore:
    """The SQLite store of a real process's records, at `path`; its directory is created if missing. `make_space` is
    called when the disk is full, and returns whether it freed space.

    Raises DiskFull if there is no space to open the store, and StorageError if it is locked by another process,
    damaged, of another schema, or cannot be opened. The error text gives the fix.
    """

    def __init__(self, path: Path, make_space: Callable[[], bool] = lambda: False) -> None:
        self.path = path
        self._make_space = make_space
        #: the writes since the last commit
        self._open: Encoded = {}
        self._failed = ""
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._lock = lock_directory(lock_of(path))
        except OSError as error:
            if error.errno in REFUSED:
                raise _no_space(path) from error
            raise StorageError(
                f"{path}: cannot be opened: {error.strerror or error}; check that the directory may be written"
            ) from error
        try:
            self._database, self._seals, self._mark = _open_database(path)
        except BaseException:
            os.close(self._lock)
            raise

    def load(self, actor: str) -> dict[str, Record]:
        kept: dict[str, bytes] = dict(self._execute("SELECT key, record FROM kept WHERE actor = ?", actor))
        self._seals.check(self.path, actor, kept)
        return _with_open_writes(actor, kept, self._open)

    def is_empty(self) -> bool:
        """Whether no actor has ever persisted anything here."""
        return self._seals.commits <= 1

    def get(self, actor: str, key: str) -> Record | None:
        """One record, as committed; None when there is none. Raises StorageError."""
        rows = self._execute("SELECT record FROM kept WHERE actor = ? AND key = ?", actor, key)
        return decode_record(rows[0][0]) if rows else None

    def apply(self, writes: Iterable[Write]) -> None:
        self._open.update(encode_writes(writes))

    def commit(self) -> None:
        if self._open or self._failed:
            transaction = self.stage()
            transaction.sync()
            self.settle(transaction)

    def stage(self) -> Transaction:
        """Return the transaction of all applied writes. Until `settle`, only `apply` may be called. Raises
        StorageError if an earlier commit failed."""
        if self._failed:
            raise StorageError(self._failed)
        writes, self._open = self._open, {}
        return Transaction(self._database, self._seals, writes)

    def settle(self, transaction: Transaction) -> None:
        """Complete a commit whose `sync` has returned. Raises DiskFull and StorageError as `commit` does."""
        try:
            if transaction.error is not None:
                transaction = self._retry(transaction.writes, transaction.error)
        except DiskFull:
            self._open = transaction.writes | self._open
            raise
        self._seals.committed(transaction.written)
        self._mark.set(self._seals)

    def _retry(self, writes: Encoded, error: sqlite3.Error) -> Transaction:
        """Retry a failed transaction once if the disk may have been full. Raises DiskFull if it still is, and
        StorageError for other failures."""
        if lacks_space(self.path, error) and not self._make_space():
            self._roll_back()
            raise _no_space(self.path) from error
        if _name_of(error) not in ("SQLITE_FULL", *_MAYBE_FULL):
            raise self._fail(error) from error
        self._roll_back()
        again = Transaction(self._database, self._seals, writes)
        again.sync()
        if again.error is None:
            return again
        if not lacks_space(self.path, again.error):
            raise self._fail(again.error) from again.error
        self._roll_back()
        raise _no_space(self.path) from again.error

    def _roll_back(self) -> None:
        """Roll back, unless SQLite already has, as it does after most errors."""
        if self._database.in_transaction:
            self._execute("ROLLBACK")

    def _execute(self, statement: str, *values: str) -> list[Any]:
        try:
            return self._database.execute(statement, values).fetchall()
        except sqlite3.Error as error:
            raise self._fail(error) from error

    def close(self) -> None:
        """Close the store, and move the write-ahead log into the database, so that one file is left."""
        self._open.clear()
        try:
            self._database.close()
            self._mark.close()
        finally:
            os.close(self._lock)

    def _fail(self, error: sqlite3.Error) -> StorageError:
        """Reject all further commits: the disk and the actors' state may now differ."""
        self._failed = _error_text(self.path, error)
        return StorageError(self._failed)


def is_unused(path: Path) -> bool:
    """Whether the store at `path` exists but was never used, as after a failed start. False if it is locked or
    unreadable."""
    try:
        lock = lock_directory(lock_of(path))
    except StorageError, OSError:
        return False
    try:
        with contextlib.closing(connect_to_read(path)) as database:
            return database.execute("SELECT 1 FROM kept WHERE actor != '' LIMIT 1").fetchone() is None
    except sqlite3.Error:
        return False
    finally:
        os.close(lock)


def lock_directory(path: Path) -> int:
    """Lock a directory through the lock file `path`. Closing the returned descriptor releases the lock. It is closed on
    exec, but a plain fork shares it. Raises StorageError naming the current holder, or OSError if the file cannot be
    created."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # Do not truncate first: on a full disk, another writer could take the freed block.
        os.pwrite(descriptor, f"{os.getpid()}\n".ljust(_HOLDER_BYTES).encode(), 0)
    except BlockingIOError:
        holder = os.pread(descriptor, _HOLDER_BYTES, 0).decode("ascii", "replace").strip() or "unknown"
        os.close(descriptor)
        raise StorageError(
            f"{path.parent}: in use by process {holder}: two processes on one work directory would destroy each "
            "other's state; stop that process, or give the new process a directory of its own"
        ) from None
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def lacks_space(path: Path, error: sqlite3.Error) -> bool:
    """Whether SQLite failed on `path` because the disk is full or read-only. SQLite reports an exceeded quota, or no
    space for a side file, as a generic write error; in that case the disk is probed."""
    name = _name_of(error)
    return name == "SQLITE_FULL" or (name in _MAYBE_FULL and (is_full(path.parent) or is_read_only(lock_of(path))))


def is_damage(error: sqlite3.Error) -> bool:
    """Whether SQLite has found a file to be corrupt."""
    return _name_of(error).startswith(_DAMAGE)


def _name_of(error: sqlite3.Error) -> str:
    return getattr(error, "sqlite_errorname", "") or ""


_MAYBE_FULL = (
    *("SQLITE_IOERR_WRITE", "SQLITE_IOERR_SHMSIZE", "SQLITE_IOERR_SHMOPEN", "SQLITE_CANTOPEN"),
    *("SQLITE_READONLY", "SQLITE_READONLY_DIRECTORY"),
)


def _no_space(path: Path) -> DiskFull:
    return DiskFull(f"{path}: {remedy(is_read_only(lock_of(path)))}")


def lock_of(path: Path) -> Path:
    """The lock file of the store at `path`."""
    return path.with_name(path.name + ".lock")


def _open_database(path: Path) -> tuple[sqlite3.Connection, Seals, MarkFile]:
    """Open and verify the database, creating its tables if needed. Returns it with its checksums and high-water mark.
    Raises DiskFull, StorageError."""
    try:
        # Private, because it holds task environments. SQLite gives its side files the same mode.
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
        seals = verify_store(path)
        database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            database.execute("PRAGMA journal_mode = WAL").fetchall()  # it writes only after its row
            database.execute("PRAGMA synchronous = FULL")
            database.execute(f"PRAGMA wal_autocheckpoint = {WAL_PAGES}")
            if seals is None:
                seals = create_tables(database)
                sync_directory(path.parent)  # otherwise a power failure could leave the mark without its database
            mark = MarkFile(path)
        except BaseException:
            database.close()
            raise
    except OSError as error:
        if error.errno in REFUSED:
            raise _no_space(path) from error
        failed = error.filename or path
        raise StorageError(f"{failed} cannot be opened: {error.strerror}; make it writable for this user") from error
    except sqlite3.Error as error:
        if lacks_space(path, error):
            raise _no_space(path) from error
        kind = StoreDamaged if is_damage(error) else StorageError
        raise kind(_error_text(path, error)) from error
    mark.set(seals)
    return database, seals, mark


def sync_directory(path: Path) -> None:
    """Make the directory entries of `path` durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _error_text(path: Path, error: sqlite3.Error) -> str:
    """What went wrong and what to do about it."""
    name = _name_of(error)
    if name.startswith("SQLITE_IOERR"):
        return f"{path}: the disk reports an error ({name}); check its health and free space, then start again"
    if is_damage(error):
        return f"{path}: is damaged ({error}); {REPAIR}"
    if name.startswith(("SQLITE_READONLY", "SQLITE_CANTOPEN", "SQLITE_PERM")):
        return f"{path}: cannot be written ({error}); check the owner and mode of the file and its directory"
    if name.startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
        return f"{path}: another program has the file open and locked; close it, then start this process again"
    return f"{path}: {error} ({name or type(error).__name__})"


def _with_open_writes(actor: str, kept: dict[str, bytes], still_open: Encoded) -> dict[str, Record]:
    for (owner, key), data in still_open.items():
        if owner != actor:
            continue
        if data is None:
            kept.pop(key, None)
        else:
            kept[key] = data
    return decode_rows(kept)


def decode_rows(kept: dict[str, bytes]) -> dict[str, Record]:
    """Records in key order. Raises StorageError."""
    return {key: decode_record(kept[key]) for key in sorted(kept)}


def encode_writes(writes: Iterable[Write]) -> Encoded:
    """Encode writes by (actor, key); the last write of a key wins, and None deletes it. Raises LocalError."""
    found: Encoded = {}
    for actor, key, record in writes:
        if not key or len(key) > MAX_KEY_CHARS:
            raise LocalError(f"key {key[:80]!r} of actor {actor!r}: must have 1 to {MAX_KEY_CHARS} characters")
        try:
            data = None if record is None else encode_record(record)
        except LocalError as error:
            raise LocalError(f"record {key!r} of actor {actor!r}: {error}") from error
        if data is not None and len(data) > MAX_RECORD_BYTES:
            raise LocalError(
                f"record {key!r} of actor {actor!r}: has {len(data)} bytes; at most {MAX_RECORD_BYTES} can be kept"
            )
        found[actor, key] = data
    return found
