"""The exit log: an append-only file in which the launcher records container starts and exits.

    head    magic (20)  id of this log (16)  crc32 of the id (4)
    record  magic (2)  length (4)  crc32 (4)  msgpack array; numbers are little-endian

A write survives a launcher crash immediately (in the page cache), and a host crash after `sync`. Each checksum is
seeded with the log id and the record's offset, so blocks from other files or earlier logs are never accepted. A
high-water mark beside the log (runtime/storage/high_water.py) stores the written length, the boot id and the synced
length. It distinguishes a torn tail from the loss of durable data. After such a loss, all readable records are
recovered, `damage` describes the gaps, and the file is kept as `<name>.damaged`. Standard library and msgpack only: the
launcher imports this.

Compaction writes the live records to `<name>.new`, which another thread syncs and renames. Meanwhile every record is
written to both files, so a launcher crash loses nothing, whichever has the name. The next sync includes the directory;
until then, a host crash may bring back the old file, which has all that was ever synced.

A short-lived thread syncs and compacts the log, so that a slow disk delays no launch, kill or exit. Only exits that no
agent has acknowledged need a sync: the others are safe in the agent's recovery state. The launcher may fork meanwhile,
because the thread only makes system calls and holds no lock that a child needs.
"""

import _thread  # `threading` would add to the launcher's memory and to the work of each fork
import contextlib
import os
import time
import zlib
from collections.abc import Callable, Iterable
from typing import Any

import msgpack

from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.launcher.wire import MAX_FRAME_BYTES, pack
from mesos_actor.protocol.errors import StorageError
from mesos_actor.runtime.storage.high_water import MARK_BYTES, Mark, decode_mark, encode_mark

MAGIC = b"mesos-actor exits 2\n"
"""The first bytes of an exit log, which name its format and version."""
_ID_BYTES = 16
HEAD_BYTES = len(MAGIC) + _ID_BYTES + 4
"""The size of an exit log's header."""
_RECORD_MAGIC = b"\xd5X"
_RECORD_BYTES = 10
COMPACT_ABOVE_BYTES = 1 << 20
"""The size above which the log is compacted, if at least half of it is about forgotten containers."""
DAMAGED = "damaged"
"""The record kind that describes detected damage. Kept until a launcher exits with nothing left to report."""


class LogDamaged(StorageError):
    """The error raised when a file is not the launcher's exit log, or records are missing from it."""


def head(log: bytes) -> bytes:
    """The header of the log with id `log`."""
    return MAGIC + log + zlib.crc32(log).to_bytes(4, "little")


def frame(record: list[Any], log: bytes, at: int) -> bytes:
    """Encode `record` for offset `at` in the log with id `log`."""
    body = pack(record)
    return _RECORD_MAGIC + len(body).to_bytes(4, "little") + _checksum(body, log, at).to_bytes(4, "little") + body


def _checksum(body: bytes, log: bytes, at: int) -> int:
    return zlib.crc32(body, zlib.crc32(b"%d %d" % (at, len(body)), zlib.crc32(log)))


def _record_at(data: bytes, at: int, log: bytes) -> tuple[list[Any] | None, int]:
    """The record at offset `at` (None if invalid) and its end offset."""
    if data[at : at + 2] != _RECORD_MAGIC:
        return None, at
    size = int.from_bytes(data[at + 2 : at + 6], "little")
    end = at + _RECORD_BYTES + size
    if size > MAX_FRAME_BYTES or end > len(data):
        return None, at
    body = data[at + _RECORD_BYTES : end]
    if _checksum(body, log, at) != int.from_bytes(data[at + 6 : at + _RECORD_BYTES], "little"):
        return None, at
    return _unpacked(body), end


def _unpacked(body: bytes) -> list[Any] | None:
    try:
        record = msgpack.unpackb(body, raw=False, unicode_errors="surrogateescape")
    except ValueError:
        return None
    return record if isinstance(record, list) and record else None


def read_records(data: bytes, log: bytes, safe_bytes: int) -> tuple[list[list[Any]], int, str]:
    """Return the records, their total length, and a description of any damage. Unreadable data is damage before
    `safe_bytes` and a torn tail after it. `["boot", ""]` marks each gap."""
    records: list[list[Any]] = []
    damage = []
    at = HEAD_BYTES
    while at < len(data):
        record, end = _record_at(data, at, log)
        if record is None:
            if at >= safe_bytes:
                break
            end = _next_record(data, at + 1, log)
            damage.append(f"byte {at} to {end}")
            record = ["boot", ""]
        records.append(record)
        at = end
    if at < safe_bytes:
        damage.append(f"byte {at}: it ends here, and {safe_bytes - at} bytes more were safe")
        records.append(["boot", ""])
    return records, at, ", ".join(damage)


def _next_record(data: bytes, begin: int, log: bytes) -> int:
    """Where the next record begins, or the end."""
    found = data.find(_RECORD_MAGIC, begin)
    while found >= 0 and _record_at(data, found, log)[0] is None:
        found = data.find(_RECORD_MAGIC, found + 1)
    return found if found >= 0 else len(data)


def records_of(data: bytes) -> list[list[Any]]:
    """The records of a whole file, up to the first that cannot be read."""
    return read_records(data, data[len(MAGIC) : len(MAGIC) + _ID_BYTES], 0)[0]


def _append(descriptor: int, log: bytes, at: int, records: Iterable[list[Any]]) -> int:
    """Write `records` at offset `at` of a log, after the header if `at` is 0. Returns the end. Raises OSError."""
    data = bytearray(b"" if at else head(log))
    for record in records:
        data += frame(record, log, at + len(data))
    written = os.pwrite(descriptor, data, at)
    if written < len(data):
        written += os.pwrite(descriptor, data[written:], at + written)
    if written < len(data):
        raise OSError(28, "no space left for the launcher's log")
    return at + written


class _Replacement:
    """The file that is about to replace a log. Raises OSError, leaving no file."""

    def __init__(self, directory: int, name: str, records: Iterable[list[Any]]) -> None:
        self._directory = directory
        self.name = f"{name}.new"
        self.log = os.urandom(_ID_BYTES)
        self.descriptor = os.open(
            self.name, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600, dir_fd=directory
        )
        try:
            self.size_bytes = self.first_bytes = _append(self.descriptor, self.log, 0, records)
        except OSError:
            self.discard()
            raise

    def discard(self) -> None:
        os.close(self.descriptor)
        with contextlib.suppress(OSError):  # nothing reads it, and the next rewrite truncates it
            os.unlink(self.name, dir_fd=self._directory)


class ExitLog:
    """The launcher's append-only log of container starts and exits, open in a directory that is given by descriptor.
    Raises LogDamaged and OSError when it cannot be opened.

    With `salvage`, the readable records of a damaged log are recovered, and `damage` describes the gaps.

    `sync_files` and `install_rewrite` wait for the disk. One of them at a time may run on another thread, while this
    one adds and flushes records.
    """

    def __init__(self, directory: int, name: str, salvage: bool = False) -> None:
        self._directory = directory
        self._name = name
        #: Records waiting for `flush`.
        self._pending: list[list[Any]] = []
        self._boot = zlib.crc32(boot_id().encode())
        self._synced_bytes = 0
        self._replacement: _Replacement | None = None
        #: The descriptor of a replaced file. Closing it frees its blocks, which may wait for the disk.
        self._replaced: int | None = None
        self._is_name_synced = False
        self.size_bytes = 0
        self.recovered: list[list[Any]] = []
        #: Bytes truncated because they did not form a complete record.
        self.cut_bytes = 0
        self.damage = ""
        """A human-readable description of missing records; empty if the log is intact."""
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
        self._mark = os.open(f"{name}.mark", flags, 0o600, dir_fd=directory)
        self._descriptor = os.open(name, flags, 0o600, dir_fd=directory)
        with os.fdopen(os.dup(self._descriptor), "rb") as file:
            data = file.read()
        try:
            self._recover(data, decode_mark(os.pread(self._mark, MARK_BYTES, 0)), salvage)
        except BaseException:
            self.close()
            raise

    def _recover(self, data: bytes, mark: Mark | None, salvage: bool) -> None:
        """Load the readable records and repair the file for appending."""
        self._log = _id_of(data, mark)
        safe_bytes = self._safe_bytes(mark)
        self.recovered, good, damage = read_records(data, self._log, safe_bytes)
        good = min(good, len(data))
        self.damage = damage and f"{self._name}, {damage}"
        if damage and not salvage:
            raise LogDamaged(f"{self.damage}: records are missing")
        self.cut_bytes = len(data) - good
        if self.damage:
            self._keep_aside(data)
            self.recovered.append([DAMAGED, self.damage])
        elif self.cut_bytes:
            self._keep_aside(data[good:])
        told = [record[1] for record in self.recovered if record[0] == DAMAGED]
        self.damage = told[-1] if told else ""
        if self.damage or not self._log or data[:HEAD_BYTES] != head(self._log):
            self.rewrite(self.recovered)
            return
        os.ftruncate(self._descriptor, good)
        self.size_bytes = good
        self.sync()

    def _safe_bytes(self, mark: Mark | None) -> int:
        """The minimum valid length of the log: the written length in the same boot, else the synced length."""
        if mark is None or mark.log != self._log:
            return 0
        written_bytes, synced_bytes, boot = mark.numbers
        return written_bytes if boot == self._boot else synced_bytes

    def _keep_aside(self, data: bytes) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        descriptor = os.open(f"{self._name}.damaged", flags, 0o600, dir_fd=self._directory)
        try:
            os.write(descriptor, data)
        finally:
            os.close(descriptor)

    def add(self, record: list[Any]) -> None:
        """Append `record` at the next `flush`."""
        self._pending.append(record)

    def flush(self) -> None:
        """Write the pending records. Raises OSError (usually a full disk); the next flush then retries them."""
        if not self._pending:
            return
        replacement = self._replacement
        try:
            size_bytes = _append(self._descriptor, self._log, self.size_bytes, self._pending)
            if replacement is not None:
                at = replacement.size_bytes
                replacement.size_bytes = _append(replacement.descriptor, replacement.log, at, self._pending)
        except OSError:
            os.ftruncate(self._descriptor, self.size_bytes)
            if replacement is not None:
                os.ftruncate(replacement.descriptor, replacement.size_bytes)
            raise
        self.size_bytes = size_bytes
        self._pending.clear()
        self._set_mark()

    def sync(self) -> None:
        """Sync the written records to disk. Raises OSError."""
        self.sync_files()
        self.note_synced(self.size_bytes)

    def sync_files(self) -> None:
        """The part of `sync` that waits for the disk. Raises OSError."""
        self._close_replaced()
        os.fdatasync(self._descriptor)
        if not self._is_name_synced:
            os.fsync(self._directory)
            self._is_name_synced = True

    def note_synced(self, size_bytes: int) -> None:
        """Record the success of a `sync_files` that began when the log had this length."""
        self._synced_bytes = size_bytes
        self._set_mark()

    def _set_mark(self) -> None:
        """Update the high-water mark. If the write fails, the previous mark is still valid."""
        with contextlib.suppress(OSError):
            os.pwrite(self._mark, encode_mark(self._log, self.size_bytes, self._synced_bytes, self._boot), 0)

    @property
    def pending(self) -> int:
        """How many records wait for the next `flush`."""
        return len(self._pending)

    def drop_after(self, pending: int) -> None:
        """Discard all pending records except the first `pending`."""
        del self._pending[pending:]

    def rewrite(self, records: Iterable[list[Any]]) -> None:
        """Atomically replace the log's content with `records`, and wait for the disk. Raises OSError."""
        self.begin_rewrite(records)
        try:
            self.install_rewrite()
        except OSError:
            self.end_rewrite(is_installed=False)
            raise
        self.end_rewrite(is_installed=True)
        self.sync()

    def begin_rewrite(self, records: Iterable[list[Any]]) -> None:
        """Write `records`, which stand for all that was flushed, to a new file. Raises OSError, changing nothing."""
        self._replacement = _Replacement(self._directory, self._name, records)

    def install_rewrite(self) -> None:
        """Sync the new file and give it the log's name. Raises OSError if the old file still has the name."""
        assert self._replacement is not None
        os.fsync(self._replacement.descriptor)
        os.rename(self._replacement.name, self._name, src_dir_fd=self._directory, dst_dir_fd=self._directory)

    def end_rewrite(self, is_installed: bool) -> None:
        """Continue with the one file that has the log's name. If that is the new one, a sync should follow."""
        replacement, self._replacement = self._replacement, None
        assert replacement is not None
        if not is_installed:
            replacement.discard()
            return
        self._close_replaced()
        self._replaced = self._descriptor
        self._is_name_synced = False
        self._descriptor = replacement.descriptor
        self._log = replacement.log
        self.size_bytes = replacement.size_bytes
        self.note_synced(replacement.first_bytes)

    def _close_replaced(self) -> None:
        replaced, self._replaced = self._replaced, None
        if replaced is not None:
            os.close(replaced)

    def forget_damage(self) -> None:
        """Clear the damage record so that the next launcher does not report it. Raises OSError."""
        if self.damage:
            self.add([DAMAGED, ""])
            self.flush()

    def close(self) -> None:
        """Close the files. No other thread may be using them."""
        if self._replacement is not None:
            os.close(self._replacement.descriptor)
        self._close_replaced()
        os.close(self._descriptor)
        os.close(self._mark)


def _id_of(data: bytes, mark: Mark | None) -> bytes:
    """The log id from the header in `data`, else from `mark`; empty for a new log. Raises LogDamaged."""
    log = data[len(MAGIC) : len(MAGIC) + _ID_BYTES]
    if data[:HEAD_BYTES] == head(log):
        return log
    if mark is not None:
        return mark.log
    if any(data):
        raise LogDamaged(f"it starts with {data[: len(MAGIC)]!r}, expected {MAGIC!r}; move it away to begin anew")
    return b""


SYNC_AFTER_S = 0.05
"""How long an exit may stay unsynced while waiting for the agent to acknowledge it."""
SYNC_SUCCESS_AFTER_S = 0.25
"""How long a successful exit may stay unsynced. The agent acknowledges a success only when the task's files are on
disk. After a power cut its record proves no success, but shows that the command has run.
"""
LOOK_AGAIN_S = 0.01
"""The interval at which a running sync is polled for its end."""
COMPACT_RETRY_S = 10.0
"""How long after a failed compaction the next one may begin."""


class _ThreadWork:
    """Runs `work` on a thread. `running` is locked until it has ended; the loop then calls `ended` with its error."""

    def __init__(self, work: Callable[[], None], ended: Callable[[OSError | None], None]) -> None:
        self.ended = ended
        self.error: OSError | None = None
        self.running = _thread.allocate_lock()
        self.running.acquire()
        try:
            _thread.start_new_thread(self._run, (work,))
        except RuntimeError:  # the limit on processes is reached
            self._run(work)

    def _run(self, work: Callable[[], None]) -> None:
        try:
            work()
        except OSError as error:
            self.error = error
        finally:
            self.running.release()


class LogSync:
    """Schedules the syncs and compactions of the launcher's exit log, one at a time. `write` flushes the log, and
    returns whether it could.
    """

    def __init__(self, log: ExitLog, write: Callable[[], bool], say: Callable[[str], None]) -> None:
        self._write = write
        self._log = log
        self._say = say
        #: Exits that are neither synced nor acknowledged: container id -> when to sync.
        self._unsynced: dict[str, float] = {}
        self._job: _ThreadWork | None = None
        self._compact_after_s = 0.0

    def exited(self, container_id: str, *, is_success: bool) -> None:
        """Note that the container's exit was added to the log."""
        self._unsynced[container_id] = time.monotonic() + (SYNC_SUCCESS_AFTER_S if is_success else SYNC_AFTER_S)

    def acknowledged(self, container_id: str) -> None:
        """Note that the container's exit needs no sync."""
        self._unsynced.pop(container_id, None)

    def next_time(self) -> float | None:
        """When `on_time` is due, on the monotonic clock."""
        if self._job is not None:
            return time.monotonic() + LOOK_AGAIN_S
        return min(self._unsynced.values(), default=None)

    def on_time(self, now_s: float, live_records: Iterable[list[Any]] | None = None) -> None:
        """Record the result of a job that has ended, and begin one that is due. `live_records` asks for a compaction
        to these records, and is read only if that begins now."""
        if self._job is not None and not self._job.running.locked():
            self._end_job(self._job)
        if self._job is None and live_records is not None and now_s >= self._compact_after_s and self._write():
            self._begin_compaction(live_records)
        if self._job is None and self._unsynced and min(self._unsynced.values()) <= now_s:
            self._begin_sync()

    def wait(self) -> None:
        """Wait for the end of the running sync or compaction, if any, and record its result."""
        while self._job is not None:
            self._end_job(self._job)

    def _end_job(self, job: _ThreadWork) -> None:
        job.running.acquire()
        self._job = None
        job.ended(job.error)

    def _begin_compaction(self, records: Iterable[list[Any]]) -> None:
        def failed(error: OSError) -> None:
            self._compact_after_s = time.monotonic() + COMPACT_RETRY_S
            self._say(f"cannot rewrite the exit log, it stays long: {error}")

        def ended(error: OSError | None) -> None:
            self._log.end_rewrite(is_installed=error is None)
            if error is None:
                self._begin_sync()
            else:
                failed(error)

        try:
            self._log.begin_rewrite(records)
        except OSError as error:
            failed(error)
        else:
            self._job = _ThreadWork(self._log.install_rewrite, ended)

    def _begin_sync(self) -> None:
        self._write()  # the exits of this turn
        size_bytes = self._log.size_bytes

        def ended(error: OSError | None) -> None:
            if error is None:
                self._log.note_synced(size_bytes)
            else:
                self._say(f"cannot sync the exit log: {error}")

        self._unsynced.clear()
        self._job = _ThreadWork(self._log.sync_files, ended)
