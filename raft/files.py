"""A flat directory of files: the only storage interface of a replica.

It gives three guarantees: appended data is durable after `sync`, replacing a file is atomic, and no write is accepted
after a failed one. The kernel discards data that it could not write and reports success next time ("fsyncgate"), so a
failed write is never retried: the process exits and restarts from durable data.

A full disk is the exception: the write is undone and may be retried. Most file systems report it before accepting data.
Network file systems, thin volumes and some quotas report it only at the sync. Everything appended since the previous
sync is then truncated and must be appended again, so that nothing depends on data that is only in the page cache.
"""

import contextlib
import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn, Protocol

from mesos_actor.protocol.errors import DiskFull, StorageError
from mesos_actor.runtime.file_names import LOCK_NAME, MARK_NAME, TEMPORARY, checked_name, error_text, is_name
from mesos_actor.runtime.storage.reserve import FULL, REFUSED
from mesos_actor.runtime.store import lock_directory, sync_directory
from mesos_actor.transport.descriptors import reserved

SECTOR_BYTES = 512
"""The unit that a disk writes atomically."""
MAX_OPEN_FILES = 4
"""The most descriptors that are kept open for appending. A log needs two: the current segment and the one just
finished.
"""


class Files(Protocol):
    """The interface of a replica's storage: a flat directory of files, whose names are `[a-z0-9.-]+`. All methods
    except `names` and `close` raise StorageError on a disk failure, and so does every later write. `append` and
    `replace` raise DiskFull without changing anything, and may be retried. If `sync` raises DiskFull, everything
    appended since the previous sync is discarded.
    """

    def names(self) -> list[str]:
        """The names of all files, sorted."""
        ...

    def read(self, name: str) -> bytes:
        """Read a whole file. A missing file also raises StorageError."""
        ...

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, creating it if missing. Visible to `read` at once, durable only after `sync`."""

    def sync(self) -> None:
        """Block until everything appended so far is durable."""

    def replace(self, name: str, data: bytes) -> None:
        """Replace the file's content atomically and durably."""

    def rename(self, name: str, new_name: str) -> None:
        """Rename a synced file atomically and durably. A crash may leave the old name too. May raise DiskFull."""

    def truncate(self, name: str, size_bytes: int) -> None:
        """Durably cut off a torn tail found during recovery."""

    def remove(self, name: str) -> None:
        """Remove a file if it exists. A crash soon after may undo removals, the most recent first."""

    def mark(self, data: bytes) -> None:
        """Overwrite the high-water mark with `data`, which is less than a sector. Not synced: a crash may leave any
        earlier mark, or none. A failed write leaves the previous mark."""

    def marked(self) -> bytes:
        """The data stored by `mark`; empty if there is none."""
        ...

    def close(self) -> None:
        """Release the directory. Unsynced data is not made durable."""


class DirectoryFiles:
    """A replica's storage in a real directory, which is created if missing and held by a lock file. Opening syncs its
    content, because a killed process may have left data only in the page cache. `make_space` is called when the disk is
    full, and returns whether it freed space.

    Raises DiskFull if there is no space, StorageError if it cannot be opened or is locked (naming the holder).
    """

    def __init__(self, path: Path, make_space: Callable[[], bool] = lambda: False) -> None:
        self.path = path
        self._make_space = make_space
        #: name -> descriptor, most recently used last
        self._open: dict[str, int] = {}
        #: name -> last durable size, for files with unsynced appends
        self._dirty: dict[str, int] = {}
        #: files made since the last sync
        self._created: set[str] = set()
        #: whether a crash could still undo a truncation
        self._cut = False
        self._failed = ""
        self._lock = self._directory = self._mark = -1
        try:
            _make_directory(path)
            self._lock = lock_directory(path / LOCK_NAME)
            self._directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            os.fchmod(self._directory, 0o700)
            self._recover()
        except OSError as error:
            self.close()
            kind = DiskFull if error.errno in REFUSED else StorageError
            raise kind(error_text(str(path), "cannot be opened", error)) from error
        except BaseException:
            self.close()
            raise

    def _recover(self) -> None:
        for name in os.listdir(self._directory):  # noqa: PTH208 (by descriptor)
            if name.endswith(TEMPORARY) and is_name(name.removesuffix(TEMPORARY)):
                os.unlink(name, dir_fd=self._directory)
        for name in self.names():
            descriptor = self._opened(name, os.O_RDONLY)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
        os.fsync(self._directory)

    # -- reading ------------------------------------------------------------------------------------------------------

    def names(self) -> list[str]:
        with reserved(lambda: os.scandir(self._directory)) as found:
            return sorted(entry.name for entry in found if is_name(entry.name) and entry.is_file(follow_symlinks=False))

    def read(self, name: str) -> bytes:
        checked_name(name)
        try:
            descriptor = self._opened(name, os.O_RDONLY)
            with os.fdopen(descriptor, "rb", buffering=0) as file:
                return file.readall()
        except OSError as error:
            raise StorageError(error_text(str(self.path / name), "cannot be read", error)) from error

    # -- writing ------------------------------------------------------------------------------------------------------

    def append(self, name: str, data: bytes) -> None:
        checked_name(name)
        self._attempt(name, lambda: self._append(name, data), undone=True)

    def sync(self) -> None:
        if self._failed:
            raise StorageError(self._failed)
        try:
            self._sync_all()
            for name in list(self._open)[:-MAX_OPEN_FILES]:
                os.close(self._open.pop(name))
        except OSError as error:
            if error.errno in FULL and self._discard_unsynced():
                self._make_space()  # for the retry, which starts by appending again
                raise DiskFull(error_text(str(self.path), "cannot be written", error)) from error
            self._fail("", error)

    def replace(self, name: str, data: bytes) -> None:
        checked_name(name)
        self._attempt(name, lambda: self._replace(name, data), undone=True)

    def rename(self, name: str, new_name: str) -> None:
        checked_name(name)
        checked_name(new_name)
        self._attempt(new_name, lambda: self._rename(name, new_name), undone=True)

    def truncate(self, name: str, size_bytes: int) -> None:
        checked_name(name)
        self._attempt(name, lambda: self._truncate(name, size_bytes))

    def remove(self, name: str) -> None:
        checked_name(name)
        self._attempt(name, lambda: self._remove(name))

    def mark(self, data: bytes) -> None:
        with contextlib.suppress(OSError):  # the previous mark is still valid
            if self._mark < 0:
                self._mark = self._opened(MARK_NAME, os.O_WRONLY | os.O_CREAT)
            os.pwrite(self._mark, data, 0)

    def marked(self) -> bytes:
        try:
            with os.fdopen(self._opened(MARK_NAME, os.O_RDONLY), "rb") as file:
                return file.read(SECTOR_BYTES)
        except OSError:
            return b""

    def close(self) -> None:
        for descriptor in (*self._open.values(), self._mark, self._directory, self._lock):
            if descriptor >= 0:
                os.close(descriptor)
        self._open.clear()
        self._lock = self._directory = self._mark = -1
        self._failed = self._failed or f"{self.path}: is closed"

    def _attempt(self, name: str, change: Callable[[], None], undone: bool = False) -> None:
        """Run a write. After one failure the disk's state is unknown, so all later writes fail too. `undone`: the
        change has no effect if the disk is full."""
        if self._failed:
            raise StorageError(self._failed)
        try:
            change()
        except OSError as error:
            if undone and error.errno in REFUSED:
                if self._make_space():
                    self._attempt(name, change, undone)
                    return
                raise DiskFull(error_text(str(self.path / name), "cannot be written", error)) from error
            self._fail(name, error)

    def _fail(self, name: str, error: OSError) -> NoReturn:
        """Raise StorageError, and reject all further writes."""
        self._failed = error_text(str(self.path / name), "cannot be written", error)
        self._discard_unsynced()
        raise StorageError(self._failed) from error

    def _discard_unsynced(self) -> bool:
        """Discard unsynced data, and return whether all of it is gone. After a failed fsync the page cache marks
        unwritten data as clean, and a reader would treat it as durable."""
        whole = True
        for name, size_bytes in list(self._dirty.items()):
            try:
                if name in self._created:
                    self._remove(name)  # recreating it will also sync its directory entry again
                    self._created.discard(name)
                else:
                    os.ftruncate(self._open[name], size_bytes)
            except OSError:
                whole = False
        self._cut = True
        return whole

    def _append(self, name: str, data: bytes) -> None:
        if self._cut:
            self._sync_all()  # discarded data must not reappear next to the new data after a crash
            self._cut = False
        descriptor = self._descriptor(name)
        size_bytes = os.fstat(descriptor).st_size
        self._dirty.setdefault(name, size_bytes)
        try:
            _write_all(descriptor, data)
        except OSError as error:
            if error.errno in REFUSED and os.fstat(descriptor).st_size > size_bytes:
                _cut(descriptor, size_bytes)  # undo the partial write
            raise

    def _descriptor(self, name: str) -> int:
        """A descriptor for appending; creates the file if missing."""
        descriptor = self._open.pop(name, None)
        if descriptor is None:
            try:
                descriptor = self._opened(name, os.O_WRONLY | os.O_APPEND)
            except FileNotFoundError:
                descriptor = self._opened(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_EXCL)
                self._created.add(name)
        self._open[name] = descriptor
        return descriptor

    def _sync_all(self) -> None:
        for name in self._dirty:
            os.fdatasync(self._open[name])
        if self._created or self._cut:
            os.fsync(self._directory)
        self._dirty.clear()
        self._created.clear()

    def _replace(self, name: str, data: bytes) -> None:
        temporary = name + TEMPORARY
        descriptor = self._opened(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        try:
            try:
                _write_all(descriptor, data)
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
        except OSError:
            self._unlink(temporary)  # it may hold the space that others need
            raise
        self._rename(temporary, name)

    def _rename(self, name: str, new_name: str) -> None:
        self._release(name)
        self._release(new_name)
        os.rename(name, new_name, src_dir_fd=self._directory, dst_dir_fd=self._directory)
        os.fsync(self._directory)

    def _truncate(self, name: str, size_bytes: int) -> None:
        descriptor = self._opened(name, os.O_WRONLY)
        try:
            os.ftruncate(descriptor, size_bytes)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        self._dirty.pop(name, None)

    def _remove(self, name: str) -> None:
        self._release(name)
        self._unlink(name)

    def _unlink(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name, dir_fd=self._directory)

    def _release(self, name: str) -> None:
        self._dirty.pop(name, None)
        descriptor = self._open.pop(name, None)
        if descriptor is not None:
            os.close(descriptor)

    def _opened(self, name: str, flags: int) -> int:
        how = flags | os.O_CLOEXEC | os.O_NOFOLLOW
        return reserved(lambda: os.open(name, how, 0o600, dir_fd=self._directory))


def _make_directory(path: Path) -> None:
    """Create `path` and its parents durably: if a power failure loses a directory, its files are lost too."""
    missing = [directory for directory in (path, *path.parents) if not directory.exists()]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for directory in missing:
        sync_directory(directory.parent)


def _cut(descriptor: int, size_bytes: int) -> None:
    """Truncate a file. A failure is raised as EIO, never as a full disk, because the file is then unusable."""
    try:
        os.ftruncate(descriptor, size_bytes)
    except OSError as error:
        raise OSError(errno.EIO, f"a half-written record cannot be removed ({error.strerror})") from error


def _write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, continuing after short writes (which always occur above 2 GiB)."""
    view = memoryview(data)
    while view:
        written = os.write(descriptor, view)
        if written == 0:
            raise OSError(errno.EIO, "nothing was written")
        view = view[written:]
