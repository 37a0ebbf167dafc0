"""Safe operations on a directory of untrusted files. Uses descriptors only and never follows symlinks.

A path is a tuple of components, none of them empty, `.` or `..`. An archive cannot reach outside the root, because each
component is opened relative to its parent and must be a directory. To follow symlinks within the tree, call `resolved`
and open the result.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Iterator

from mesos_actor.isolation.inside import MAX_LINKS, closed_after, open_inside

Parts = tuple[str, ...]
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class NotADirectory(Exception):
    """The error raised when a path component exists but is not a directory. `is_link` is true for a symlink."""

    def __init__(self, parts: Parts, is_link: bool) -> None:
        super().__init__("/".join(parts))
        self.is_link = is_link


class Tree:
    """An open directory tree of untrusted files, which stays valid if `path` is renamed. Use as a context manager."""

    def __init__(self, path: str) -> None:
        self.root = os.open(path, _DIRECTORY)
        #: The last used directory, cached because entries arrive grouped by directory.
        self._last: tuple[Parts, int] | None = None

    def __enter__(self) -> Tree:
        return self

    def __exit__(self, *_: object) -> None:
        self.forget()
        os.close(self.root)

    def forget(self) -> None:
        """Drop the cached directory."""
        if self._last is not None:
            os.close(self._last[1])
            self._last = None

    def directory(self, parts: Parts, made: Callable[[Parts], None] | None = None) -> int:
        """Open a directory; the descriptor is valid until the next call. If `made` is given, missing directories are
        created and reported to it.

        Raises NotADirectory, or FileNotFoundError when something is missing and `made` is None.
        """
        if not parts:
            return self.root
        if self._last is not None and self._last[0] == parts:
            return self._last[1]
        here = os.dup(self.root)
        try:
            for number, part in enumerate(parts, 1):
                below = self._enter(here, parts[:number], part, made)
                os.close(here)
                here = below
        except BaseException:
            os.close(here)
            raise
        self.forget()
        self._last = (parts, here)
        return here

    @staticmethod
    def _enter(here: int, parts: Parts, part: str, made: Callable[[Parts], None] | None) -> int:
        try:
            return open_inside(here, part, _DIRECTORY)
        except FileNotFoundError:
            if made is None:
                raise
            os.mkdir(part, 0o700, dir_fd=here)
            made(parts)
            return open_inside(here, part, _DIRECTORY)
        except OSError as error:
            if error.errno not in (errno.ENOTDIR, errno.ELOOP):
                raise
            found = os.stat(part, dir_fd=here, follow_symlinks=False)
            raise NotADirectory(parts, stat.S_ISLNK(found.st_mode)) from None

    def found(self, parts: Parts) -> os.stat_result | None:
        """The lstat result for the path; None if it does not exist. Raises NotADirectory."""
        try:
            if not parts:
                return os.fstat(self.root)
            return os.stat(parts[-1], dir_fd=self.directory(parts[:-1]), follow_symlinks=False)
        except FileNotFoundError:
            return None

    def link(self, parts: Parts) -> str:
        """The target of the symlink at the path."""
        return os.readlink(parts[-1], dir_fd=self.directory(parts[:-1]))

    def hard_link(self, original: Parts, parts: Parts) -> None:
        """Give the file at `original` the second name `parts`."""
        with closed_after(os.dup(self.directory(original[:-1]))) as there:
            here = self.directory(parts[:-1])
            os.link(original[-1], parts[-1], src_dir_fd=there, dst_dir_fd=here, follow_symlinks=False)

    def resolved(self, parts: Parts) -> Parts:
        """Resolve all symlinks in the path, treating this tree as `/`. Missing components count as directories to be
        created. Raises OSError for a symlink loop."""
        return follow(parts, self._found_link)

    def _found_link(self, parts: Parts) -> str | None:
        try:
            found = self.found(parts)
        except NotADirectory:
            return None  # opening the path reports the error later
        return self.link(parts) if found is not None and stat.S_ISLNK(found.st_mode) else None

    def remove(self, parts: Parts, removed: Callable[[Parts], None] | None = None) -> None:
        """Remove the path recursively, calling `removed` for each removed directory."""
        folder = self.directory(parts[:-1])
        found = os.stat(parts[-1], dir_fd=folder, follow_symlinks=False)
        if not stat.S_ISDIR(found.st_mode):
            os.unlink(parts[-1], dir_fd=folder)
            return
        self.clear(parts, removed)
        os.rmdir(parts[-1], dir_fd=self.directory(parts[:-1]))
        if removed is not None:
            removed(parts)

    def clear(self, parts: Parts, removed: Callable[[Parts], None] | None = None) -> None:
        """Empty the directory. Iterative, because a deep tree would exceed the recursion limit."""
        self.forget()
        waiting = [parts]
        folders: list[Parts] = []
        while waiting:
            at = waiting.pop()
            folder = self.directory(at)
            for name, is_directory in list(entries_of(folder)):
                if is_directory:
                    waiting.append((*at, name))
                    folders.append((*at, name))
                else:
                    os.unlink(name, dir_fd=folder)
        for at in reversed(folders):  # children before parents
            os.rmdir(at[-1], dir_fd=self.directory(at[:-1]))
            if removed is not None:
                removed(at)
        self.forget()


def follow(parts: Parts, link_at: Callable[[Parts], str | None]) -> Parts:
    """Resolve symlinks in `parts` without leaving the root. `link_at` returns a path's symlink target, or None if it is
    not a symlink. Raises OSError (ELOOP) after MAX_LINKS."""
    waiting = list(reversed(parts))
    real: Parts = ()
    links = 0
    while waiting:
        part = waiting.pop()
        if part in ("", "."):
            continue
        if part == "..":
            real = real[:-1]
            continue
        target = link_at((*real, part))
        if target is None:
            real = (*real, part)
            continue
        links += 1
        if links > MAX_LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), "/".join(parts))
        if target.startswith("/"):
            real = ()
        waiting += reversed(target.split("/"))
    return real


def cleaned(path: str) -> Parts:
    """Normalize an archive path as umoci and podman do: a leading `/` is ignored, and `..` removes the previous
    component, if any."""
    parts: list[str] = []
    for part in path.split("/"):
        if part == "..":
            del parts[-1:]
        elif part not in ("", "."):
            parts.append(part)
    return tuple(parts)


def entries_of(folder: int) -> Iterator[tuple[str, bool]]:
    """Name of each entry, and whether it is a directory itself."""
    with os.scandir(folder) as entries:
        for entry in entries:
            yield entry.name, entry.is_dir(follow_symlinks=False)


def is_whiteout(found: os.stat_result) -> bool:
    """Whether the file is an overlayfs whiteout: a character device 0:0, which hides the lower layers' entry."""
    return stat.S_ISCHR(found.st_mode) and found.st_rdev == 0


def make_whiteout(name: str, folder: int) -> None:
    """Create a whiteout. Needs no privileges since Linux 5.8."""
    os.mknod(name, stat.S_IFCHR, os.makedev(0, 0), dir_fd=folder)


def set_xattr(descriptor: int, name: str, value: bytes) -> bool:
    """Set an extended attribute. Returns whether the file system accepted it."""
    with contextlib.suppress(OSError):
        os.setxattr(descriptor, name, value)
        return True
    return False
