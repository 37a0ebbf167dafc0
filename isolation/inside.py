"""Opens and creates untrusted paths, confined to a directory.

Paths from an image, archive, task or client must be resolved by `open_inside`. Joining such a path to a directory name
would follow symlinks, including concurrently created ones, to anywhere on the host. tests/structure/test_inside.py
lists the code that handles such paths.

Standard library only, because the launcher's child imports this. Functions raise only OSError: EXDEV for a path that
escapes, ELOOP for a forbidden symlink. Source: openat2(2).
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable

from .confinement import syscalls as linux_calls

NO_LINKS = linux_calls.RESOLVE_BENEATH | linux_calls.RESOLVE_NO_SYMLINKS
"""For unpacking archives and layers: follow no symlinks."""
INNER_LINKS = linux_calls.RESOLVE_BENEATH | linux_calls.RESOLVE_NO_MAGICLINKS
"""For sandboxes and volumes: follow only symlinks that stay inside."""
ROOT_LINKS = linux_calls.RESOLVE_IN_ROOT | linux_calls.RESOLVE_NO_MAGICLINKS
"""For a container's root: follow symlinks as if the directory were `/`."""

MAX_LINKS = 40
"""Maximum symlinks followed in one path (path_resolution(7): 40)."""
MAX_NAMES = 256
"""Maximum names that `real_path` looks up, those in the targets of symlinks included."""
_HERE = os.O_PATH | os.O_CLOEXEC


def open_inside(root: int, path: str, flags: int, links: int = NO_LINKS) -> int:
    """Open `path` within the directory descriptor `root`. `links` is NO_LINKS, INNER_LINKS or ROOT_LINKS."""
    if links != ROOT_LINKS and "/" not in path and path not in ("", ".", "..") and not flags & os.O_PATH:
        # Most paths are a plain file name, which needs only one call that every Linux supports.
        try:
            return os.open(path, flags | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=root)
        except OSError as error:
            if links == NO_LINKS or error.errno not in (errno.ELOOP, errno.ENOTDIR):
                raise
    try:
        return linux_calls.open_at(root, path, flags, links)
    except OSError as error:
        if links != INNER_LINKS or error.errno != errno.EXDEV or path.startswith("/"):
            raise
    return linux_calls.open_at(root, _within(root, path), flags, NO_LINKS)


def _within(root: int, path: str) -> str:
    """Resolve a path with an absolute symlink that points back inside `root`. If a component is concurrently replaced
    by a symlink, opening the result fails."""
    top = os.readlink(f"/proc/self/fd/{root}").rstrip("/")  # noqa: PTH115
    real = real_path(f"{top}/{path}")
    if not real.startswith(f"{top}/"):
        raise OSError(errno.EXDEV, "it leads out", path)
    return real[len(top) + 1 :]


def real_path(path: str) -> str:
    """Like `os.path.realpath` of an absolute path, but ELOOP beyond MAX_NAMES. That function has no bound, so a task's
    symlinks could keep it busy for hours."""
    waiting, real = path.split("/")[::-1], ""
    for _ in range(MAX_NAMES):
        if (name := waiting.pop()) == "..":
            real = real.rpartition("/")[0]
        elif name not in ("", "."):
            try:
                target = os.readlink(f"{real}/{name}")  # noqa: PTH115
            except OSError:  # no symlink, or missing
                real += f"/{name}"
            else:
                waiting += target.split("/")[::-1]
                real = "" if target.startswith("/") else real
        if not waiting:
            return real or "/"
    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)


def open_through(path: str, may_search: Callable[[os.stat_result], bool]) -> int:
    """Open the host's absolute `path` (O_PATH), looking up names only in directories for which `may_search` is true;
    EACCES at any other. So neither success nor an error depends on what such a directory holds."""
    waiting, links, here = path.split("/")[::-1], 0, os.open("/", _HERE)
    try:
        while waiting:
            if not (part := waiting.pop()):
                continue
            if stat.S_ISDIR((found := os.fstat(here)).st_mode) and not may_search(found):
                raise OSError(errno.EACCES, os.strerror(errno.EACCES), path)
            try:  # only O_DIRECTORY triggers an automount, such as that of an NFS export
                below = os.open(part, _HERE | os.O_NOFOLLOW | os.O_DIRECTORY, dir_fd=here)
            except NotADirectoryError:
                below = os.open(part, _HERE | os.O_NOFOLLOW, dir_fd=here)
            if stat.S_ISLNK(os.fstat(below).st_mode):
                try:
                    target = os.readlink("", dir_fd=below)
                finally:
                    os.close(below)
                if (links := links + 1) > MAX_LINKS:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
                waiting += target.split("/")[::-1]
                below = os.open("/", _HERE) if target.startswith("/") else os.dup(here)
            os.close(here)
            here = below
    except BaseException:
        os.close(here)
        raise
    return here


def make_inside(root: int, path: str, *, is_file: bool = False) -> int:
    """Open `path` (O_PATH) in a container's root, creating missing directories, and an empty file as the last component
    if `is_file`. For a dangling symlink, its target is created."""
    waiting = [part for part in reversed(path.split("/")) if part]
    here, so_far, links = os.dup(root), "", 0
    try:
        while waiting:
            part = waiting.pop()
            try:
                below = open_inside(root, f"{so_far}/{part}", _HERE, ROOT_LINKS)
            except FileNotFoundError:
                target = _link_at(here, part)
                if target is not None:
                    links += 1
                    if links > MAX_LINKS:
                        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path) from None
                    waiting += [step for step in reversed(target.split("/")) if step]
                    if target.startswith("/"):
                        os.close(here)
                        here, so_far = os.dup(root), ""
                    continue
                below = _made(here, part, is_file=is_file and not waiting)
            os.close(here)
            here, so_far = below, f"{so_far}/{part}"
    except BaseException:
        os.close(here)
        raise
    return here


def _link_at(directory: int, name: str) -> str | None:
    try:
        return os.readlink(name, dir_fd=directory)
    except FileNotFoundError:
        return None


def _made(directory: int, name: str, *, is_file: bool) -> int:
    if is_file:
        flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC
        os.close(os.open(name, flags, 0o644, dir_fd=directory))
    else:
        os.mkdir(name, 0o755, dir_fd=directory)
    return open_inside(directory, name, _HERE)
