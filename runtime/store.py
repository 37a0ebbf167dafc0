"""Persists actors' records on the local disk.

The store is one SQLite file in WAL mode with `synchronous=FULL`. Committed data survives process and machine crashes,
and later corruption or loss is detected (store_seals.py). A lock file ensures a single writer. All Persists of a turn
share one transaction and one sync, which was measured to double an agent's throughput.

A full disk is recoverable: a piece of the reserve is released (reserve.py). If that does not help, `commit` raises
DiskFull, keeps the pending writes, and is retried later. Any other disk failure is a StorageError and stops the process
(see commits.py).
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import sqlite3
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

from ..protocol.errors import DiskFull, LocalError, StorageError
from ..protocol.messages.base import Record
from ..transport.codec import decode_record, encode_record
from .reserve import REFUSED, is_full, is_read_only, remedy
from .store_seals import REPAIR, MarkFile, Seals, connect_to_read, create_tables, verify_store

Write = tuple[str, str, Record | None]
"""`(actor, key, record)`: store the record under this actor's key; None deletes the key."""
Encoded = dict[tuple[str, str], bytes | None]
"""`(actor, key)` -> the encoded record, or None if it is deleted."""

MAX_KEY_CHARS = 1_024
MAX_RECORD_BYTES = 64 * 1024 * 1024
"""A larger record is a bug in the actor: SQLite would accept it, but it is impractical to read."""
WAL_PAGES = 1_000
"""Pages of 4 KiB in the log before they are moved to the database (SQLite's default)."""
_HOLDER_BYTES = 32
"""The size of a lock file: the holder's process id, padded with spaces."""


class Store(Protocol):
    """The storage interface of a runtime. Use from one thread only."""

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
        kept = {key: data for (owner, key), data in self.rows.items() if owner == actor}
        return _overlaid(actor, kept, self._open)

    def apply(self, writes: Iterable[Write]) -> None:
        self._open.update(encode_writes(writes))

    def commit(self) -> None:
        for where, data in self._open.items():
            if data is None:
                self.rows.pop(where, None)
            else:
                self.rows[where] = data
        self._open.clear()
        self.commits += 1

    def close(self) -> None:
        self._open.clear()


class Transaction:
    """One commit of an SqliteStore. A failure is kept in `error`, and reported by SqliteStore.settle."""

    def __init__(self, database: sqlite3.Connection, seals: Seals, writes: Encoded) -> None:
        self._database = database
        self.writes = writes
        self.error: sqlite3.Error | None = None
        kept = [(actor, key, data) for (actor, key), data in writes.items() if data is not None]
        gone = [where for where, data in writes.items() if data is None]
        try:
            database.execute("BEGIN IMMEDIATE")
            self.written = seals.write(database, kept, gone)
        except sqlite3.Error as error:
            self.error = error

    def sync(self) -> None:
        """Write the transaction and wait until it is durable. Any thread may call this; it releases the GIL."""
        if self.error is None:
            try:
                self._database.execute("COMMIT")
            except sqlite3.Error as error:
                self.error = error


class SqliteStore:
    """The store of a real process, at `path`; its directory is created if missing. `make_room` is called when the disk
    is full, and returns whether it freed space.

    Raises DiskFull if there is no space to open the store, and StorageError if it is locked by another process,
    damaged, of another schema, or cannot be opened. The error text gives the fix.
    """

    def __init__(self, path: Path, make_room: Callable[[], bool] = lambda: False) -> None:
        self.path = path
        self._make_room = make_room
        #: the writes since the last commit
        self._open: Encoded = {}
        self._failed = ""
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._lock = lock_directory(_lock_of(path))
        except OSError as error:
            if error.errno in REFUSED:
                raise _no_room(path) from error
            raise StorageError(
                f"{path}: cannot be opened: {error.strerror or error}; check that the directory may be written"
            ) from error
        try:
            self._database, self._seals, self._mark = _opened(path)
        except BaseException:
            os.close(self._lock)
            raise

    def load(self, actor: str) -> dict[str, Record]:
        try:
            rows = self._database.execute("SELECT key, record FROM kept WHERE actor = ?", (actor,)).fetchall()
        except sqlite3.Error as error:
            raise self._refused(error) from error
        kept: dict[str, bytes] = dict(rows)
        self._seals.check(self.path, actor, kept)
        return _overlaid(actor, kept, self._open)

    def is_empty(self) -> bool:
        """Whether no actor has ever persisted anything here."""
        return self._seals.commits <= 1

    def get(self, actor: str, key: str) -> Record | None:
        """One record, as committed; None when there is none. Raises StorageError."""
        query = "SELECT record FROM kept WHERE actor = ? AND key = ?"
        try:
            row = self._database.execute(query, (actor, key)).fetchone()
        except sqlite3.Error as error:
            raise self._refused(error) from error
        return None if row is None else decode_record(row[0])

    def apply(self, writes: Iterable[Write]) -> None:
        self._open.update(encode_writes(writes))

    def commit(self) -> None:
        if self._open or self._failed:
            transaction = self.stage()
            transaction.sync()
            self.settle(transaction)

    def stage(self) -> Transaction:
        """Begin a commit of all applied writes, in SQLite's cache. Until `settle`, only `apply` may be called. Raises
        StorageError if an earlier commit failed."""
        if self._failed:
            raise StorageError(self._failed)
        writes, self._open = self._open, {}
        return Transaction(self._database, self._seals, writes)

    def settle(self, transaction: Transaction) -> None:
        """Complete a commit whose `sync` has returned. Raises DiskFull and StorageError as `commit` does."""
        try:
            if transaction.error is not None:
                transaction = self._retried(transaction.writes, transaction.error)
        except DiskFull:
            self._open = transaction.writes | self._open
            raise
        self._seals.committed(transaction.written)
        self._mark.set(self._seals)

    def _retried(self, writes: Encoded, error: sqlite3.Error) -> Transaction:
        """Retry a failed transaction once if the disk may have been full. Raises DiskFull if it still is, and
        StorageError for other failures."""
        if lacks_room(self.path, error) and not self._make_room():
            self._roll_back()
            raise _no_room(self.path) from error
        if _name_of(error) not in ("SQLITE_FULL", *_MAYBE_FULL):
            raise self._refused(error) from error
        self._roll_back()
        again = Transaction(self._database, self._seals, writes)
        again.sync()
        if again.error is None:
            return again
        if not lacks_room(self.path, again.error):
            raise self._refused(again.error) from again.error
        self._roll_back()
        raise _no_room(self.path) from again.error

    def _roll_back(self) -> None:
        """Roll back, unless SQLite already has, as it does after most errors."""
        try:
            if self._database.in_transaction:
                self._database.execute("ROLLBACK")
        except sqlite3.Error as error:
            raise self._refused(error) from error

    def close(self) -> None:
        """Also moves the log into the database, so that one file is left."""
        self._open.clear()
        try:
            self._database.close()
            self._mark.close()
        finally:
            os.close(self._lock)

    def _refused(self, error: sqlite3.Error) -> StorageError:
        """Reject all further commits: the disk and the actors' state may now differ."""
        self._failed = _explained(self.path, error)
        return StorageError(self._failed)


def is_unused(path: Path) -> bool:
    """Whether the store at `path` exists but was never used, as after a failed start. False if it is locked or
    unreadable."""
    try:
        lock = lock_directory(_lock_of(path))
    except (StorageError, OSError):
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
    except BlockingIOError:
        holder = os.pread(descriptor, _HOLDER_BYTES, 0).decode("ascii", "replace").strip() or "unknown"
        os.close(descriptor)
        raise StorageError(
            f"{path.parent}: in use by process {holder}: two processes on one work directory would destroy each "
            f"other's state; stop that one, or give this one a directory of its own"
        ) from None
    except OSError:
        os.close(descriptor)
        raise
    try:
        # Do not truncate first: on a full disk, another writer could take the freed block.
        os.pwrite(descriptor, f"{os.getpid()}\n".ljust(_HOLDER_BYTES).encode(), 0)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def lacks_room(path: Path, error: sqlite3.Error) -> bool:
    """Whether SQLite failed on `path` because the disk is full or read-only. SQLite reports an exceeded quota, or no
    space for a side file, as a generic write error; in that case the disk is probed."""
    name = _name_of(error)
    return name == "SQLITE_FULL" or (name in _MAYBE_FULL and (is_full(path.parent) or is_read_only(_lock_of(path))))


def _name_of(error: sqlite3.Error) -> str:
    return getattr(error, "sqlite_errorname", "") or ""


_MAYBE_FULL = (
    *("SQLITE_IOERR_WRITE", "SQLITE_IOERR_SHMSIZE", "SQLITE_IOERR_SHMOPEN", "SQLITE_CANTOPEN"),
    *("SQLITE_READONLY", "SQLITE_READONLY_DIRECTORY"),
)


def _no_room(path: Path) -> DiskFull:
    return DiskFull(f"{path}: {remedy(is_read_only(_lock_of(path)))}")


def _lock_of(path: Path) -> Path:
    return path.with_name(path.name + ".lock")


def _opened(path: Path) -> tuple[sqlite3.Connection, Seals, MarkFile]:
    """Open and verify the database, creating its tables if needed. Returns it with its checksums and high-water mark.
    Raises DiskFull, StorageError."""
    try:
        # Private, because it holds task environments. SQLite gives its side files the same mode.
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
        seals = verify_store(path)
        database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    except OSError as error:
        if error.errno in REFUSED:
            raise _no_room(path) from error
        raise StorageError(f"{path} cannot be opened: {error.strerror}; make it writable for this user") from error
    except sqlite3.Error as error:
        if lacks_room(path, error):
            raise _no_room(path) from error
        raise StorageError(_explained(path, error)) from error
    try:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = FULL")
        database.execute(f"PRAGMA wal_autocheckpoint = {WAL_PAGES}")
        if seals is None:
            seals = create_tables(database)
            sync_directory(path.parent)  # otherwise a power failure could leave the mark without its database
        mark = MarkFile(path)
    except sqlite3.Error as error:
        database.close()
        if lacks_room(path, error):
            raise _no_room(path) from error
        raise StorageError(_explained(path, error)) from error
    except OSError as error:
        database.close()
        if error.errno in REFUSED:
            raise _no_room(path) from error
        raise StorageError(f"{error.filename} cannot be opened: {error.strerror}; make it writable") from error
    mark.set(seals)
    return database, seals, mark


def sync_directory(path: Path) -> None:
    """Make the directory entries of `path` durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _explained(path: Path, error: sqlite3.Error) -> str:
    """What went wrong and what to do about it."""
    name = _name_of(error)
    if name.startswith("SQLITE_IOERR"):
        return f"{path}: the disk reports an error ({name}); check its health and free space, then start again"
    if name.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")):
        return f"{path}: is damaged ({error}); {REPAIR}"
    if name.startswith(("SQLITE_READONLY", "SQLITE_CANTOPEN", "SQLITE_PERM")):
        return f"{path}: cannot be written ({error}); check the owner and mode of the file and its directory"
    if name.startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
        return f"{path}: another program has the file open and locked; close it, then start this process again"
    return f"{path}: {error} ({name or type(error).__name__})"


def _overlaid(actor: str, kept: dict[str, bytes], still_open: Encoded) -> dict[str, Record]:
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
