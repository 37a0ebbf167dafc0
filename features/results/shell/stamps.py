"""Remembers the name under which local files were sent, so that unchanged files are not packed or hashed again.

A **stamp** is a digest of what `stat` says about the files, like git's index. It includes each file's ctime, which no
program can set back, so an edit that keeps the size and the date still changes the stamp.
"""

import contextlib
import hashlib
import os
from collections.abc import Sequence
from pathlib import Path

from mesos_actor.features.results.shell.listing import Entry
from mesos_actor.protocol.validation.workdirs import WorkdirName

SETTLED_NS = 2_000_000_000
"""The age from which a file's times show a further change. The clocks of some file systems tick every two seconds."""
SLOT_DIGITS = 3
"""How many digits of a stamp name its file. A later stamp replaces an earlier one, so there are at most 4,096 files."""
_FORMAT = 1
"""Raise this when equal files are packed differently."""


def stamp_of(entries: Sequence[Entry], listed_ns: int, packing: str) -> str:
    """Return the stamp of entries that were found after the time `listed_ns`, and are packed as `packing` says. It is
    empty if one of them is too new to be trusted.
    """
    if any(entry.found.st_ctime_ns > listed_ns - SETTLED_NS for entry in entries):
        return ""

    facts = [
        f"{name}\0{link}\0{found.st_ino} {found.st_mode} {found.st_size} {found.st_mtime_ns} {found.st_ctime_ns}"
        for name, _, found, link in entries
    ]
    return hashlib.sha256(os.fsencode("\0".join([str(_FORMAT), packing, *facts]))).hexdigest()


def recall(stamp: str) -> WorkdirName | None:
    """Return the name of the archive that was made of the files with this stamp, if that is still known."""
    try:
        known, _, name = _slot_of(stamp).read_text(errors="replace").partition(" ")
    except OSError:
        return None
    return WorkdirName.parse(name) if known == stamp else None


def remember(stamp: str, name: WorkdirName) -> None:
    slot = _slot_of(stamp)
    with contextlib.suppress(OSError):  # with a read-only home, the files are packed each time
        slot.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        draft = slot.with_suffix(f".{os.urandom(8).hex()}")
        try:
            draft.write_text(f"{stamp} {name}")
            draft.replace(slot)
        finally:
            draft.unlink(missing_ok=True)


def _slot_of(stamp: str) -> Path:
    caches = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")  # noqa: PTH111 - never raises
    return Path(caches, "mesos-actor-archives", stamp[:SLOT_DIGITS])
