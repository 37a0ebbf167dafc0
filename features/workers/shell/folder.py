"""Fails a call that uses the program's folder on a host that lacks it.

Such a call would find no input, take a default, or lose its output, and would end well all the same. So the process
works in an empty directory, and each use of a relative path raises FolderMissing.
"""

import contextlib
import os
import shutil
import sys
import tempfile
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple

from mesos_actor.features.workers.shell.modules import is_own_code
from mesos_actor.features.workers.shell.side_effects import WRITING_FLAGS
from mesos_actor.features.workers.shell.unpacking import MODULES_DIRECTORY

MAX_ENTRIES = 1_000
"""Limit on the entries of the program's folder whose checksums are sent."""
_LISTINGS = frozenset({"os.listdir", "os.scandir"})
_PATH_EVENTS = frozenset({"open", "os.mkdir", "os.remove", "os.rename", "sqlite3.connect", *_LISTINGS})
_READERS_OF_SOURCE = frozenset({"linecache", "inspect", "tokenize", "zipimport", "pkgutil", "importlib"})
_COMPUTE_PATHS = frozenset({"resolve", "realpath", "which"})


class FolderMissing(RuntimeError):
    """The error of a call that has used a file in the program's folder, on a host without that folder. It is no
    OSError, which `glob` and `exists` would take for an answer.
    """


class Folder(NamedTuple):
    """Where the program's code runs."""

    path: str
    """The working directory; a relative one is in the worker's sandbox."""
    identity: tuple[int, int] | None
    """The inode and the time of change of the program's own working directory. None: the user has named `path`."""
    entries: frozenset[int]
    """The checksums of the names in that directory."""
    script_folder: str
    beside_modules: frozenset[int]
    """The checksums of the names in the folders of the program's own modules."""


def describe_folder(named: str, module_files: Iterable[Path]) -> Folder:
    """Describe the directory that the user has `named`, or else the program's own. Raises OSError."""
    if _guards and not named:  # an executor inside a call
        return _guards[0].folder
    file = getattr(sys.modules["__main__"], "__file__", None)
    script_folder = str(Path(file).absolute().parent) if file and is_own_code(vars(sys.modules["__main__"])) else ""
    beside_modules = _checksums_in({path.parent for path in module_files}, data_only=True)
    if named:
        return Folder(named, None, frozenset(), script_folder, beside_modules)

    found = Path.cwd().stat()
    entries = _checksums_in([Path()], data_only=False)
    return Folder(str(Path.cwd()), (found.st_ino, found.st_ctime_ns), entries, script_folder, beside_modules)


def _checksums_in(folders: Iterable[Path], *, data_only: bool) -> frozenset[int]:
    names: list[str] = []
    for folder in folders:
        with contextlib.suppress(PermissionError, FileNotFoundError, NotADirectoryError), os.scandir(folder) as listing:
            names += (entry.name for entry in islice(listing, MAX_ENTRIES))
    return frozenset(_checksum(name) for name in names if not (data_only and name.endswith((".py", "__pycache__"))))


def _checksum(name: str) -> int:
    return zlib.crc32(os.fsencode(name))


def _enter(folder: Folder, sandbox: Path) -> bool:
    """Change to the folder, and return whether that is the program's. Two hosts from one image have the same inodes."""
    try:
        os.chdir(sandbox / folder.path)
        with contextlib.suppress(PermissionError):
            os.close(os.open(".", os.O_RDONLY))  # NFS asks its server again when a file is opened
        found = Path().stat()
    except OSError:
        return False
    return folder.identity is None or (found.st_ino == folder.identity[0] and found.st_ctime_ns >= folder.identity[1])


def enter_folder(folder: Folder, sandbox: Path) -> None:
    """Work in the program's folder. If this host lacks it, or that of the script, watch for their use."""
    empty = ""
    if not _enter(folder, sandbox):
        empty = tempfile.mkdtemp(prefix=".empty-", dir=sandbox)
        os.chdir(empty)
        os.utime(empty, ns=(0, 0))
    absent = [
        path for path in (folder.path, folder.script_folder) if path.startswith("/") and not os.access(path, os.X_OK)
    ]
    modules = f"{sandbox / MODULES_DIRECTORY}/" if folder.beside_modules else ""
    if empty or absent or modules:
        _guards.append(_Guard(folder, empty, absent, modules))


def forget_misses() -> None:
    """Forget the uses of the folder so far."""
    for guard in _guards:
        guard.miss = None


def check_folder() -> None:
    """Raise FolderMissing if the folder was used since the last check, although the user's code has caught the error,
    or by a program or a library that Python's hooks do not see."""
    for guard in _guards:
        guard.check()


class _Guard:
    """`empty` is the directory that stands in for the working directory, if any. The host has no folder `absent`.
    The program's own modules are below `modules`, without the files that lie beside them at home."""

    def __init__(self, folder: Folder, empty: str, absent: list[str], modules: str) -> None:
        self._modules = modules
        self.folder = folder
        self.miss: str | None = None
        self._empty = empty
        self._prefixes = tuple(f"{path.rstrip('/')}/" for path in (*absent, empty) if path)
        self._stat = os.stat
        self._busy_threads: set[int] = set()
        sys.addaudithook(self._on_event)

        # `exists`, `isfile` and their like raise no audit event.
        os.stat = self._watched(os.stat)
        for supporters in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            supporters.add(os.stat)

    def _watched(self, stat: Callable[..., os.stat_result]) -> Callable[..., os.stat_result]:
        def watched_stat(path: Any, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> os.stat_result:
            try:
                return stat(path, dir_fd=dir_fd, follow_symlinks=follow_symlinks)
            except OSError:
                if dir_fd is None:
                    self._on_use(path, is_probe=True)
                raise

        return watched_stat

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _PATH_EVENTS:
            return
        path = "." if event in _LISTINGS and arguments[0] is None else arguments[0]
        # The last argument of these is the descriptor of the directory in which a relative path begins.
        has_other_start = event in ("os.mkdir", "os.remove", "os.rename") and arguments[-1] not in (None, -1)
        if event == "open":
            is_low_level = arguments[1] is None  # `os.open` does not announce its `dir_fd`
            if not (is_low_level and not os.fsdecode(path).startswith("/")):
                self._on_use(path, is_probe=not arguments[2] & WRITING_FLAGS)
        elif not has_other_start and path not in (":memory:", ""):
            self._on_use(path, is_probe=False)

    def _on_use(self, given: Any, *, is_probe: bool) -> None:
        if not isinstance(given, str | bytes | os.PathLike) or threading.get_ident() in self._busy_threads:
            return
        path = os.fsdecode(given)
        if self._modules and path.startswith(self._modules):
            names = path[len(self._modules) :].split("/")
            if self.folder.beside_modules.isdisjoint(map(_checksum, names)) or os.access(path, os.F_OK):
                return
            relative = "/".join(names)
        elif path.startswith("/"):
            prefix = next((prefix for prefix in self._prefixes if f"{path}/".startswith(prefix)), None)
            if prefix is None:
                return
            relative = path[len(prefix) :]
        elif self._empty and not path.startswith("file:") and os.getcwd() == self._empty:  # noqa: PTH109
            relative = path
        else:
            return

        with self._unwatched():
            asker = _find_asker(sys._getframe(2))  # noqa: SLF001 - documented
        # A library looks for many optional files. Only those count that the program's folder has.
        is_there = _checksum(next(iter(Path(relative).parts), "")) in self.folder.entries
        if asker == "program" or (asker == "library" and (is_there or not is_probe)):
            self.miss = self.miss or relative or "."
            raise self._error(relative or ".")

    @contextlib.contextmanager
    def _unwatched(self) -> Iterator[None]:
        self._busy_threads.add(threading.get_ident())
        try:
            yield
        finally:
            self._busy_threads.discard(threading.get_ident())

    def check(self) -> None:
        miss, self.miss = self.miss, None
        if self._empty and self._stat(self._empty).st_mtime_ns:
            miss = miss or self._clear()
        if miss:
            raise self._error(miss)

    def _clear(self) -> str | None:
        """Empty the directory again, and return the name of a file that was in it."""
        with self._unwatched():
            written = sorted(Path(self._empty).iterdir())
            for path in written:
                shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
            os.utime(self._empty, ns=(0, 0))
        return written[0].name if written else None

    def _error(self, path: str) -> FolderMissing:
        return FolderMissing(
            f"{path!r} belongs in your folder, which the host {os.uname().nodename} does not share. Send input with "
            'workdir=".", and name it by a relative path; return output as a result. For scratch files, give cwd="."'
        )


def _find_asker(frame: FrameType | None) -> str:
    """Return who uses a file, perhaps through the standard library: "program", "library", or "" for Python or us.
    A call's process is `__main__` too, so `submit(os.listdir)` counts as the program's."""
    while frame is not None:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package in _READERS_OF_SOURCE or frame.f_code.co_filename.startswith("<frozen importlib"):
            return ""
        if package not in sys.stdlib_module_names:
            if package == "__main__" or is_own_code(frame.f_globals):
                return "program"
            return "" if package == "mesos_actor" else "library"
        if frame.f_code.co_name in _COMPUTE_PATHS:
            return ""
        frame = frame.f_back
    return ""


_guards: list[_Guard] = []
