"""Tells a reader why the saved results lack a file."""

import stat
from collections.abc import Callable

from mesos_actor.features.results.shell.changes import Change
from mesos_actor.features.results.upload import UNLISTED
from mesos_actor.protocol.messages.containers import REMOVED, FileList
from mesos_actor.protocol.messages.values import DirectoryEntry
from mesos_actor.runtime.clients.removal_text import DELETED, utc_text

BEHIND_LINK = "it is or lies behind a symbolic link, whose target is saved only under its own name"
"""The error for a path that leads through a link."""

type Pages = Callable[[str, str], FileList | None]
"""Returns the saved page of a listing, by its path and its `after`."""


def explain_ending(change: Change) -> str:
    """Return the error for a sandbox that has expired on the masters, or was deleted."""
    why = DELETED if change.ending == "deleted" else "the masters' time for files (results_max_age) was over"
    return f"{REMOVED}: removed at {utc_text(change.ended_us / 1e6)}, because {why}"


def explain_absence(pages: Pages, path: str) -> str:
    """Return why a saved sandbox has no piece of a path; empty if that is not known."""
    directory = ""
    for name in path.split("/"):
        entries = _read_directory(pages, directory)
        if entries is None:
            break
        if name not in entries:
            note = pages(UNLISTED, "0")
            return note.error if note else ""
        if stat.S_ISLNK(entries[name].mode):
            return BEHIND_LINK
        directory = f"{directory}/{name}".removeprefix("/")
    return ""


def _read_directory(pages: Pages, path: str) -> dict[str, DirectoryEntry] | None:
    """Return a directory's entries, of which a file has none; None if a page is missing."""
    entries: dict[str, DirectoryEntry] = {}
    position = 0
    while (page := pages(path, str(position))) is not None:
        entries.update((entry.name, entry) for entry in page.entries if page.is_directory)
        if not page.next:
            return entries
        position += max(1, len(page.entries))
    return None
