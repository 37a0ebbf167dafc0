"""Opens and creates untrusted paths, confined to a directory.

Paths from an image, archive, task or client must be resolved by `open_inside`. Joining such a path to a directory name
would follow symlinks, including concurrently created ones, to anywhere on the host. tests/structure/test_inside.py
lists the code that handles such paths.

Standard library only, because the launcher's child imports this. Functions raise only OSError: EXDEV for a path that
escapes, ELOOP for a forbidden symlink. Source: openat2(2).

`remove_all` removes a tree that a task has made, whatever its depth and permissions. Unlike `shutil.rmtree`, it does
not recurse, holds only two descriptors, and follows no link.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
lazy from pathlib import Path

from mesos_actor.runtime.system import syscalls as linux_calls

NO_LINKS = linux_calls.RESOLVE_BENEATH | linux_calls.RESOLVE_NO_SYMLINKS
"""The resolve flags for unpacking archives and layers: follow no symlinks."""
INNER_LINKS = linux_calls.RESOLVE_BENEATH | linux_calls.RESOLVE_NO_MAGICLINKS
"""The resolve flags for sandboxes and volumes: follow only symlinks that stay inside."""
ROOT_LINKS = linux_calls.RESOLVE_IN_ROOT | linux_calls.RESOLVE_NO_MAGICLINKS
"""The resolve flags for a container's root: follow symlinks as if the directory were `/`."""

MAX_LINKS = 40
"""Maximum symlinks followed in one path (path_resolution(7): 40)."""
MAX_NAMES = 256
"""Maximum names that `real_path` looks up, those in the targets of symlinks included."""
_HERE = os.O_PATH | os.O_CLOEXEC


@contextmanager
def closed_after(descriptor: int) -> Iterator[int]:
    """Yield the descriptor, and close it at the end of the block."""
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def open_inside(root: int, path: str, flags: int, links: int = NO_LINKS, known_as: Sequence[str] = ()) -> int:
    """Open `path` within the directory descriptor `root`. `links` is NO_LINKS, INNER_LINKS or ROOT_LINKS.
    With `known_as`, no name outside `root` is looked up, because its file system may hang: an absolute link must then
    name `root` by its real path, or by one of the paths `known_as`."""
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
    return linux_calls.open_at(root, _within(root, path, known_as), flags, NO_LINKS)


def _within(root: int, path: str, known_as: Sequence[str]) -> str:
    """Resolve a path with an absolute symlink that points back inside `root`. If a component is concurrently replaced
    by a symlink, opening the result fails."""
    top = os.readlink(f"/proc/self/fd/{root}").rstrip("/")  # noqa: PTH115

    def read_link(link: str) -> str:
        if not link.startswith(f"{top}/"):
            raise OSError(errno.EXDEV, "it is not looked up", link)
        target = os.readlink(link)  # noqa: PTH115
        for name in known_as:
            if f"{target}/".startswith(f"{name}/"):
                return top + target.removeprefix(name)
        return target

    real = real_path(f"{top}/{path}", read_link if known_as else os.readlink)
    if not real.startswith(f"{top}/"):
        raise OSError(errno.EXDEV, "it leads out", path)
    return real[len(top) + 1 :]


def real_path(path: str, read_link: Callable[[str], str] = os.readlink) -> str:
    """Like `os.path.realpath` of an absolute path, but ELOOP beyond MAX_NAMES. That function has no bound, so a task's
    symlinks could keep it busy for hours. `read_link` gets each name on the way, and raises OSError for no link."""
    waiting = path.split("/")[::-1]
    real = ""
    for _ in range(MAX_NAMES):
        if (name := waiting.pop()) == "..":
            real = real.rpartition("/")[0]
        elif name not in ("", "."):
            try:
                target = read_link(f"{real}/{name}")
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
    waiting = path.split("/")[::-1]
    links = 0
    here = os.open("/", _HERE)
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
    here = os.dup(root)
    so_far = ""
    links = 0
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
                        here = os.dup(root)
                        so_far = ""
                    continue
                below = _made(here, part, is_file=is_file and not waiting)
            os.close(here)
            here = below
            so_far = f"{so_far}/{part}"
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


_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


def remove_tree(path: Path, stop: Callable[[], bool] = lambda: False) -> bool:
    """Delete a sandbox or volume regardless of the permissions that its task set. Returns whether it is gone."""
    for _ in range(3):  # another task of the same user may still write there
        with suppress(OSError):
            remove_all(path, stop)
        if not os.path.lexists(path):
            return True
    return False


def remove_all(path: Path | str, stop: Callable[[], bool] = lambda: False) -> None:
    """Remove the file, link or tree `path`, if it exists. Raises OSError, after removing as much as possible. Leaves
    the rest of a tree once `stop` returns True, because each file can wait for a lock that a task holds."""
    if not os.path.lexists(path):
        return
    if not stat.S_ISDIR(os.lstat(path).st_mode):
        os.unlink(path)  # noqa: PTH108 - the launcher does without pathlib
        return
    parent, name = os.path.split(path)
    walk = _Walk(os.open(parent or ".", _DIRECTORY | os.O_CLOEXEC), name, stop)
    try:
        walk.run()
    finally:
        os.close(walk.here)
    if walk.error is not None:
        raise walk.error


class _Walk:
    """Removes the directory `name` from the open directory `here`. `error` is the first failure."""

    def __init__(self, here: int, name: str, stop: Callable[[], bool]) -> None:
        self._stop = stop
        self.here = here
        self.error: OSError | None = None
        self._waiting = [name]
        #: For each directory above: its identity, the name that was entered, and its other subdirectories.
        self._above: list[tuple[os.stat_result, str, list[str]]] = []

    def run(self) -> None:
        while (self._waiting or self._above) and not self._stop():
            name = "" if self._waiting else self._ascend()
            try:
                if name:
                    os.rmdir(name, dir_fd=self.here)
                else:
                    self._descend(self._waiting.pop())
            except OSError as error:
                self.error = self.error or error

    def _descend(self, name: str) -> None:
        identity = os.fstat(self.here)
        below = _opened_up(self.here, name)
        os.close(self.here)
        self._above.append((identity, name, self._waiting))
        self.here = below
        self._waiting = []
        with os.scandir(below) as entries:
            for entry in entries:
                if self._stop():
                    return
                try:
                    if entry.is_dir(follow_symlinks=False):
                        self._waiting.append(entry.name)
                    else:
                        os.unlink(entry.name, dir_fd=below)
                except OSError as error:
                    self.error = self.error or error

    def _ascend(self) -> str:
        """Enter the parent, and return the name of the directory that was left. Raises OSError if that was moved."""
        identity, name, self._waiting = self._above.pop()
        below, self.here = self.here, os.open("..", _DIRECTORY | os.O_CLOEXEC, dir_fd=self.here)
        os.close(below)
        if not os.path.samestat(os.fstat(self.here), identity):
            raise OSError(errno.ESTALE, "it was moved during its removal", name)
        return name


def _opened_up(parent: int, name: str) -> int:
    """Open a subdirectory, after giving its owner the permissions to empty it. Root needs none."""
    with closed_after(open_inside(parent, name, os.O_PATH | os.O_DIRECTORY)) as handle:
        found = os.fstat(handle)
        if found.st_mode & 0o700 != 0o700 and 0 != os.geteuid() == found.st_uid:
            os.chmod(f"/proc/self/fd/{handle}", 0o700)  # noqa: PTH101
        return os.open(".", _DIRECTORY | os.O_CLOEXEC, dir_fd=handle)
