"""Remembers which local files are a job's results, so that `wait` recognizes them without asking the cluster.

This is only a cache, in the user's home. Without it, a file is compared with the one in the cluster.
"""

import contextlib
import hashlib
import os
import stat
from pathlib import Path

from mesos_actor.features.job_client.shell.outputs.partial_copies import short_digest

MAX_JOBS = 2_000
"""The most jobs whose delivered files are remembered. At this limit, the older half is forgotten."""
MAX_HASHED_BYTES = 1 << 20
"""The largest file that is recognized by its hash. A larger file is known as in git's index: by its inode, its size,
and the exact time of its last change.
"""


class Deliveries:
    """A local cache of which output files of one job were delivered to this host. An `origin` names one file of one
    task.
    """

    def __init__(self, framework_id: str) -> None:
        caches = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")  # noqa: PTH111 - never raises
        self._path = Path(caches, "mesos-actor-deliveries", short_digest(framework_id))
        #: The digest of an origin -> the fingerprints of its copies.
        self._known: dict[str, set[str]] = {}
        with contextlib.suppress(OSError):  # nothing was delivered yet
            for line in self._path.read_text(errors="replace").splitlines():
                key, _, fingerprint = line.partition(" ")
                self._known.setdefault(key, set()).add(fingerprint)

    def knows(self, origin: str) -> bool:
        """Whether a file from `origin` was ever delivered."""
        return short_digest(origin) in self._known

    def matches(self, origin: str, path: Path) -> bool:
        """Whether `path` is what was delivered from `origin`."""
        try:
            return self.knows(origin) and _fingerprint(path) in self._known[short_digest(origin)]
        except OSError, ValueError:
            return False

    def record(self, origin: str, path: Path) -> None:
        """Remember that `path`, as it is now, has come from `origin`."""
        with contextlib.suppress(OSError):  # the next `wait` compares the file again
            is_first = not self._known
            fingerprint = _fingerprint(path)
            self._known.setdefault(short_digest(origin), set()).add(fingerprint)
            if is_first:
                self._make_space()
            with self._path.open("a") as file:
                file.write(f"{short_digest(origin)} {fingerprint}\n")

    def _make_space(self) -> None:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        jobs = list(self._path.parent.iterdir())
        if len(jobs) >= MAX_JOBS:
            for job in sorted(jobs, key=os.path.getmtime)[: MAX_JOBS // 2]:
                job.unlink(missing_ok=True)


def _fingerprint(path: Path) -> str:
    found = path.lstat()
    if stat.S_ISDIR(found.st_mode):
        return short_digest(sorted((entry.name, _fingerprint(entry)) for entry in path.iterdir()))
    if stat.S_ISREG(found.st_mode) and found.st_size <= MAX_HASHED_BYTES:
        return short_digest(hashlib.sha256(path.read_bytes()).hexdigest())
    return short_digest(found.st_ino, found.st_size, found.st_mtime_ns)
