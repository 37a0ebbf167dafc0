"""Shares programs' code among the workers of one Unix user, so that it is sent to each host once."""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from pathlib import Path
from typing import BinaryIO

from ..lane import digest_of
from .caches import cache_directory

MAX_CACHED = 16
"""Beyond this number of files, the least recently used are deleted. Each has at most about 16 MiB."""
PATIENCE_S = 10.0
"""How long a worker waits for another's transfer, whose program may be gone."""


class CodeCache:
    """Files that are named by their digest, which is checked at each use. The worker that locks one fetches it.
    Without a private directory, or on a full disk, each worker fetches for itself."""

    def __init__(self) -> None:
        self._locked: dict[str, BinaryIO] = {}
        self._deadlines_s: dict[str, float] = {}

    def get(self, digest: str) -> bytes | None:
        """Return the code; or None while it is being fetched; or b"" if the caller must fetch it, and then `put` it."""
        deadline_s = self._deadlines_s.pop(digest, time.monotonic() + PATIENCE_S)
        try:
            return self._read_or_lock(digest)
        except BlockingIOError:
            if time.monotonic() >= deadline_s:
                return b""
            self._deadlines_s[digest] = deadline_s
            return None
        except OSError:
            return b""

    def put(self, digest: str, code: bytes) -> None:
        """End a fetch, with b"" if it was given up."""
        if file := self._locked.pop(digest, None):
            with contextlib.suppress(OSError), file:
                file.truncate(0)
                file.write(code)

    def _read_or_lock(self, digest: str) -> bytes:
        directory = cache_directory("code")
        found = directory.lstat()
        if found.st_uid != os.getuid() or found.st_mode & 0o077:
            return b""
        with contextlib.ExitStack() as opened:
            file = opened.enter_context((directory / Path(digest).name).open("a+b"))
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.utime(file.fileno())
            file.seek(0)
            if digest_of(code := file.read()) == digest:
                return code
            for old in sorted(directory.iterdir(), key=os.path.getmtime)[:-MAX_CACHED]:
                old.unlink(missing_ok=True)
            self._locked[digest] = file
            opened.pop_all()
        return b""
