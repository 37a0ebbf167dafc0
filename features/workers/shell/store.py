"""Keeps the parts of large values (values.py) in files that one user's workers on a host share.

    ~/.cache/mesos-actor/values/HOST.BOOT_ID/
        DIGEST, DIGEST.part     a part, and a part that is being fetched
        worker-X/               one worker's hard links to those files
        worker-X.lock           locked while that worker lives

A worker uses only its own links, so nothing that another worker deletes can harm it. A shared name without a further
link is deleted. Nothing is synced, which is why each boot has its own directory.
"""

import contextlib
import fcntl
import math
import os
import shutil
import sys
import time
from pathlib import Path
from typing import Any

from mesos_actor.features.workers.shell.caches import cache_directory
from mesos_actor.features.workers.shell.eviction import remove_links, sweep_values
from mesos_actor.features.workers.shell.outbox import own_boot_id, unfinished_name
from mesos_actor.features.workers.shell.unpickling import map_part, unpickle
from mesos_actor.features.workers.values import Manifest, Part, Place, size_of
from mesos_actor.protocol import environment

STALLED_S = 30.0
"""A part whose file has not changed for this long is fetched by the next worker that needs the part."""
MEASURE_AGAIN_S = 30.0
"""How long the size of the rest of the home is taken as known."""


class HostStore:
    """The file store for the parts of large values on a worker's host; it implements `Store` of inbox.py. It touches no
    file before its first use, and falls back to `sandbox` if the user has no private cache. `link` becomes a symbolic
    link to the held parts, for the worker's other processes. `cache` replaces the user's cache, so that a call's
    process uses the same directory as its worker.
    """

    def __init__(self, sandbox: Path, link: Path | None = None, cache: Path | None = None) -> None:
        self._cache = cache
        self._sandbox = sandbox
        self._link = link
        self._directory: Path | None = None
        self._opened = contextlib.ExitStack()
        self._claimed: set[Part] = set()
        self._rest_of_home_bytes = 0
        self._measured_s = -math.inf
        #: What was free at the last measurement, and what has been promised since.
        self._home_free_bytes = self._disk_free_bytes = self._promised_bytes = 0

    def hold(self, part: Part) -> bool:
        if part in self._claimed:
            return False
        path = self.path_of(part)
        try:
            os.link(_shared_name(path), path)
        except FileNotFoundError, FileExistsError:  # a call's process links what it has kept
            return path.exists()
        return True

    def path_of(self, part: Part) -> Path:
        """Return the file of a part that is held."""
        return self._own() / part.digest.hex()

    def read(self, part: Part, offset_bytes: int, length_bytes: int) -> bytes:
        with self.path_of(part).open("rb", buffering=0) as file:
            return os.pread(file.fileno(), length_bytes, offset_bytes)

    def sweep(self) -> None:
        """Delete what dead workers and their processes have left on this host."""
        if self._directory is not None:
            sweep_values(self._directory.parents[1])

    def claim(self, part: Part) -> bool:
        path = self._own() / unfinished_name(part)
        shared = _shared_name(path)
        if part in self._claimed:
            return False
        with contextlib.suppress(FileNotFoundError):
            if abs(time.time() - shared.stat().st_mtime) < STALLED_S:
                return False
            shared.unlink()

        with contextlib.ExitStack() as unless_claimed:
            unless_claimed.callback(_unlink, path)
            path.touch(0o600)
            try:
                os.link(path, shared)
            except FileExistsError:
                return False
            if shared.with_suffix("").exists():  # another worker has just finished the part
                return False
            os.truncate(path, part.size_bytes)
            unless_claimed.pop_all()
        self._claimed.add(part)
        return True

    def write(self, part: Part, offset_bytes: int, data: bytes | memoryview) -> None:
        with (self._own() / unfinished_name(part)).open("r+b") as file:
            file.seek(offset_bytes)
            file.write(data)

    def finish(self, part: Part) -> None:
        unfinished = self._own() / unfinished_name(part)
        path = unfinished.rename(unfinished.with_suffix(""))
        self._claimed.discard(part)
        with contextlib.suppress(FileExistsError):  # another worker took this one for stalled
            os.link(path, _shared_name(path))
        _shared_name(unfinished).unlink(missing_ok=True)

    def release(self, part: Part) -> None:
        name = unfinished_name(part) if part in self._claimed else part.digest.hex()
        self._claimed.discard(part)
        if self._directory is not None:
            _unlink(self._directory / name)

    def free_bytes(self, parts: list[Part]) -> int:
        # Visiting every part on the host is only worth it if space is short.
        free_bytes = min(shutil.disk_usage(self._own().parent).free, self._free_in_home_bytes())
        if free_bytes >= size_of(parts):
            self._promised_bytes += size_of(parts)
            return free_bytes

        free_bytes = self._measure_space(parts)
        if free_bytes >= size_of(parts):
            return free_bytes
        self.sweep()
        self._measured_s = -math.inf
        return self._measure_space(parts)

    def _free_in_home_bytes(self) -> int:
        """Return at most what the home's limit has left, from a recent measurement.

        The host's other workers may have written since. The disk's free space shows that, whoever's files they are.
        """
        if not int(os.environ.get(environment.HOME_QUOTA_BYTES, 0)):
            return sys.maxsize
        if time.monotonic() - self._measured_s > MEASURE_AGAIN_S:
            return 0
        written_bytes = self._disk_free_bytes - shutil.disk_usage(self._own().parent).free
        return self._home_free_bytes - self._promised_bytes - max(written_bytes, 0)

    def _measure_space(self, parts: list[Part]) -> int:
        shared = self._own().parent
        wanted = {name for part in parts for name in (part.digest.hex(), unfinished_name(part))}
        free_bytes = shutil.disk_usage(shared).free
        others_bytes = 0
        for entry in list(os.scandir(shared)):
            with contextlib.suppress(FileNotFoundError):
                if entry.name in wanted:
                    free_bytes += entry.stat().st_blocks * 512
                else:
                    others_bytes += entry.stat().st_size

        # Without project quotas, no write fails in a full home. The agent would end all of the member's tasks instead.
        home = Path(os.environ.get("HOME", "/"))
        limit_bytes = int(os.environ.get(environment.HOME_QUOTA_BYTES, 0))
        if not limit_bytes or not shared.is_relative_to(home):
            return free_bytes
        if time.monotonic() - self._measured_s > MEASURE_AGAIN_S:
            self._rest_of_home_bytes = _used_bytes(home, without=shared)
            self._measured_s = time.monotonic()
        self._disk_free_bytes = shutil.disk_usage(shared).free
        self._home_free_bytes = limit_bytes - self._rest_of_home_bytes - others_bytes
        self._promised_bytes = size_of(parts)
        return max(0, min(free_bytes, self._home_free_bytes))

    def place(self) -> Place | None:
        return Place(own_boot_id(), bytes(self._own()))

    def describe(self) -> str:
        directory = self._directory.parents[1] if self._directory else self._sandbox
        return f"{directory} on {os.uname().nodename}"

    def map(self, part: Part) -> memoryview:
        return map_part(self._own(), part)

    def unpickle(self, manifest: Manifest) -> Any:
        return unpickle(manifest, self.map)

    def close(self) -> None:
        self._opened.close()
        if self._directory is not None:
            sweep_values(self._directory.parents[1])
            self._directory = None

    def _own(self) -> Path:
        if self._directory is None:
            try:
                self._directory = self._open(self._cache or cache_directory("values"))
            except OSError as error:
                sys.stderr.write(f"this worker keeps its own copy of large values: {error}\n")
                self._directory = self._open(self._sandbox / ".own-values")
        return self._directory

    def _open(self, cache: Path) -> Path:
        cache.mkdir(0o700, exist_ok=True)
        found = cache.lstat()
        if found.st_uid != os.getuid() or found.st_mode & 0o077:
            raise PermissionError(f"{cache} is open to other users, so remove it")

        sweep_values(cache)
        shared = cache / f"{os.uname().nodename}.{own_boot_id()}"
        shared.mkdir(0o700, exist_ok=True)

        # The lock comes first, because `sweep_values` takes a directory without a locked file for a dead worker's.
        own = shared / f"worker-{os.urandom(8).hex()}"
        with contextlib.ExitStack() as opened:
            lock = opened.enter_context(own.with_suffix(".lock").open("wb"))
            fcntl.flock(lock, fcntl.LOCK_EX)
            opened.callback(remove_links, own)
            own.mkdir()
            os.link(lock.name, own / "lock")  # fails on a file system without hard links
            if self._link is not None:
                self._link.symlink_to(own)
                opened.callback(self._link.unlink, missing_ok=True)
            self._opened = opened.pop_all()
        return own


def _shared_name(path: Path) -> Path:
    return path.parents[1] / path.name


def _unlink(path: Path) -> None:
    """Delete a worker's link, and the shared name unless another worker has a link. A sweep gets what remains."""
    with contextlib.suppress(OSError):
        path.unlink()
        if _shared_name(path).stat().st_nlink == 1:
            _shared_name(path).unlink()


def _used_bytes(top: Path, without: Path) -> int:
    by_inode: dict[int, int] = {}
    for parent, directories, files, descriptor in os.fwalk(top):
        if parent == str(without):
            directories.clear()
            continue
        for name in (*directories, *files):
            with contextlib.suppress(OSError):  # deleted meanwhile
                found = os.lstat(name, dir_fd=descriptor)
                by_inode[found.st_ino] = found.st_blocks * 512
    return sum(by_inode.values())


class MemoryStore:
    """An in-memory `Store` of large values, for a worker in the simulator or in its program's process."""

    def __init__(self) -> None:
        self.contents: dict[Part, bytearray] = {}
        self._finished: set[Part] = set()

    def hold(self, part: Part) -> bool:
        return part in self._finished

    def read(self, part: Part, offset_bytes: int, length_bytes: int) -> bytes:
        return bytes(self.contents[part][offset_bytes : offset_bytes + length_bytes])

    def claim(self, part: Part) -> bool:
        if part in self.contents:
            return False
        self.contents[part] = bytearray(part.size_bytes)
        return True

    def write(self, part: Part, offset_bytes: int, data: bytes | memoryview) -> None:
        self.contents[part][offset_bytes : offset_bytes + len(data)] = data

    def finish(self, part: Part) -> None:
        self._finished.add(part)

    def release(self, part: Part) -> None:
        self.contents.pop(part, None)
        self._finished.discard(part)

    def free_bytes(self, parts: list[Part]) -> int:
        return sys.maxsize

    def place(self) -> Place | None:
        return None

    def describe(self) -> str:
        return "the worker's memory"

    def map(self, part: Part) -> memoryview:
        return memoryview(self.contents[part].copy())

    def unpickle(self, manifest: Manifest) -> Any:
        return unpickle(manifest, self.map)

    def close(self) -> None:
        self.contents.clear()
        self._finished.clear()
