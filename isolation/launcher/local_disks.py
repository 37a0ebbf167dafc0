"""Tells whether the launcher may start a program itself, or must leave it to a child that may hang alone.

posix_spawn stops its caller until the program is executed. So it is used only if the working directory, the program
and its interpreter are on the host's own disks. Finding that out touches no other file system: each name is compared
with the table of mounts before it is looked up. Standard library only: the launcher imports this.
"""

# ruff: noqa: PTH115, PTH116
from __future__ import annotations

import functools
import os
import select
import stat
import time

from ..mount_table import LOCAL_KINDS, MOUNTINFO, read_mounts

MAX_NAMES = 256
MAX_INTERPRETERS = 5
"""The kernel follows four scripts, and then a binary's loader (execve(2))."""
_HEAD_BYTES = 4_096


class _Mounts:
    """The mount points of all other file systems. The kernel tells of each change (proc_pid_mounts(5))."""

    def __init__(self) -> None:
        self._changes = select.poll()
        self._changes.register(os.open(MOUNTINFO, os.O_RDONLY | os.O_CLOEXEC), select.POLLPRI)
        self._remote: frozenset[str] | None = None

    def remote_points(self) -> frozenset[str]:
        if self._changes.poll(0) or self._remote is None:
            self._remote = frozenset(mount.point for mount in read_mounts() if mount.kind not in LOCAL_KINDS)
        return self._remote


_mounts = functools.cache(_Mounts)


def is_on_local_disks(name: str, search_path: str, sandbox: str, chdir: str) -> bool:
    """Whether starting the program `name` in `chdir`, or else in `sandbox`, touches only the host's own disks."""
    try:
        remote = _mounts().remote_points()
        if "/" in remote or (chdir and not _is_local(chdir, remote)):
            return False

        directory = chdir or sandbox
        is_relative = not name.startswith("/") if "/" in name else not _is_absolute(search_path)
        if is_relative:
            return _is_program_local(name, search_path, directory, remote)
        return _is_program_local_in(int(time.monotonic()), name, search_path, remote)
    except (OSError, ValueError):
        return False  # the child meets the same error, and reports it


def _is_absolute(search_path: str) -> bool:
    return all(folder.startswith("/") for folder in search_path.split(":"))


@functools.lru_cache(maxsize=64)
def _is_program_local_in(_second: int, name: str, search_path: str, remote: frozenset[str]) -> bool:
    """The answer is kept for the rest of the second, since a batch starts the same program thousands of times."""
    return _is_program_local(name, search_path, "/", remote)


def _is_program_local(name: str, search_path: str, directory: str, remote: frozenset[str]) -> bool:
    candidates = [name] if "/" in name else [f"{folder or '.'}/{name}" for folder in search_path.split(":")]
    for candidate in candidates:
        file = _absolute(candidate, directory)
        if not _is_local(file, remote):
            return False
        if _is_executable(file):
            return _are_interpreters_local(file, directory, remote)
    return True


def _absolute(path: str, directory: str) -> str:
    return path if path.startswith("/") else f"{directory}/{path}"


def _is_executable(file: str) -> bool:
    return os.access(file, os.X_OK) and stat.S_ISREG(os.stat(file).st_mode)


def _are_interpreters_local(file: str, directory: str, remote: frozenset[str]) -> bool:
    for _ in range(MAX_INTERPRETERS + 1):
        interpreter = _interpreter_of(file)
        if not interpreter:
            return True
        file = _absolute(interpreter, directory)
        if not _is_local(file, remote):
            return False
        if not _is_executable(file):
            return True
    return False


def _interpreter_of(file: str) -> str:
    """The interpreter of a script, or the loader of a binary; empty if there is none. Raises OSError."""
    descriptor = os.open(file, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        head = os.read(descriptor, _HEAD_BYTES)
    finally:
        os.close(descriptor)

    if head.startswith(b"#!"):
        words = head[2:].partition(b"\n")[0].split()
        return os.fsdecode(words[0]) if words else ""
    if head.startswith(b"\x7fELF"):  # linkers put the loader's path right after the headers
        loaders = (text[text.index(b"/") :] for text in head.split(b"\0") if b"/ld" in text and b".so" in text)
        return os.fsdecode(next(loaders, b""))
    return ""


def _is_local(path: str, remote: frozenset[str]) -> bool:
    """Whether the absolute `path` can be resolved without entering one of the mount points `remote`."""
    waiting = path.split("/")[::-1]
    real = ""
    for _ in range(MAX_NAMES):
        if not waiting:
            return True

        name = waiting.pop()
        if name == "..":
            real = real.rpartition("/")[0]
        elif name not in ("", "."):
            below = f"{real}/{name}"
            if below in remote:
                return False
            try:
                target = os.readlink(below)
            except OSError:  # no symlink, or missing
                real = below
            else:
                waiting += target.split("/")[::-1]
                real = "" if target.startswith("/") else real
    return False
