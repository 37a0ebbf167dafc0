"""Paginates directory listings: cuts the sorted names into pages, and scans the directory once for all pages."""

import errno
import os
import threading
from bisect import bisect_right
from itertools import islice

MAX_NAMES = 1_000_000
"""The most entries of a directory that can be listed, and the most names that all unfinished listings remember
together.
"""

type _Key = tuple[int, int]


class DirectoryPages:
    """A thread-safe reader of directory listings, page by page. A name that is added during a listing may be missing,
    as with readdir(3).
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: A directory's device and inode -> its names at the latest first page; the least recently used first.
        self._scans: dict[_Key, list[bytes]] = {}

    def read(self, directory: int, after: bytes, limit: int) -> list[bytes]:
        """Return the first `limit` names behind `after` in the open directory. Raises OSError."""
        found = os.fstat(directory)
        key = (found.st_dev, found.st_ino)
        with self._lock:
            names = self._scans.pop(key, None)
        if names is None or not after:
            names = _scan(directory)

        start = bisect_right(names, after)
        if start + limit <= len(names):
            self._remember(key, names)
        return names[start : start + limit]

    def _remember(self, key: _Key, names: list[bytes]) -> None:
        with self._lock:
            self._scans.setdefault(key, names)  # another thread's scan is newer
            while sum(map(len, self._scans.values())) > MAX_NAMES:
                del self._scans[next(iter(self._scans))]


def _scan(directory: int) -> list[bytes]:
    with os.scandir(directory) as scan:
        names = [os.fsencode(entry.name) for entry in islice(scan, MAX_NAMES + 1)]
    if len(names) > MAX_NAMES:
        raise OSError(errno.EFBIG, f"it has more than {MAX_NAMES} entries")
    return sorted(names)
