"""Rules for file names, and error texts for failed file operations."""

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager

from mesos_actor.protocol.errors import LocalError
from mesos_actor.runtime.storage.reserve import remedy

MAX_NAME_CHARS = 100
"""The longest valid file name."""
LOCK_NAME = "lock"
"""The file that locks a directory for one process."""
MARK_NAME = "high-water"
"""The file with the high-water mark; not listed among the ordinary files."""
TEMPORARY = ".tmp"
"""The suffix of unfinished files, which are never listed."""
_NAME = re.compile(r"[a-z0-9-][a-z0-9.-]*")


def is_name(name: str) -> bool:
    """Whether `name` is a valid file name."""
    fits = len(name) <= MAX_NAME_CHARS and _NAME.fullmatch(name) is not None
    return fits and name not in (LOCK_NAME, MARK_NAME) and not name.endswith(TEMPORARY)


def checked_name(name: str) -> None:
    """Raise LocalError unless `name` is a valid file name."""
    if not is_name(name):
        raise LocalError(f"file name {name!r}: must be of a-z, 0-9, '.' and '-', and neither lock, mark nor temporary")


_FIXES = {
    errno.ENOSPC: "the disk is full; free some space on it",
    errno.EDQUOT: "the quota is used up; free some space, or raise it",
    errno.EROFS: remedy(read_only=True),
    errno.EACCES: "make it and its directory readable and writable for this user, then start this process again",
    errno.EPERM: "make it and its directory readable and writable for this user, then start this process again",
    errno.EIO: "the disk reports an error; check its health, then start this process again",
    errno.ENOENT: "restore it, or begin with an empty directory",
    errno.ELOOP: "it is a link; put the file itself there",
}


def error_text(where: str, what: str, error: OSError) -> str:
    """Format an error text: the path `where`, what failed, why, and the fix."""
    fix = _FIXES.get(error.errno or 0, "check the disk, then start this process again")
    return f"{where}: {what}: {error.strerror or error}; {fix}"


@contextmanager
def naming(path: str) -> Iterator[None]:
    """Add `path` to any OSError raised in the block. A failed write does not name its file."""
    try:
        yield
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from error
