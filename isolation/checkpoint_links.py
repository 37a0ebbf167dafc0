"""Records which directory is a sandbox's checkpoint folder, so that the folder is read and measured as a part of the
sandbox.

The link in the sandbox cannot say that, because the task may replace the link. So the agent keeps a note of its own.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.launcher.output_note import files_of
from mesos_actor.runtime.store import sync_directory

NOTES = "checkpoint-links"
"""The folder of the work directory that holds the notes about checkpoint folders."""


class CheckpointLink(NamedTuple):
    """A link from a sandbox to its checkpoint folder: the folder's `name` in the sandbox, and the path of its
    `directory`.
    """

    name: str
    directory: str


def _note_of(sandbox: str) -> str:
    """Return the path of a sandbox's note. A sandbox is `<work_dir>/sandboxes/<framework>/<container>`."""
    work_dir = sandbox.rsplit("/", 3)[0]
    return f"{work_dir}/{NOTES}/{sandbox.rpartition('/')[2]}"


def write_link(sandbox: str, link: CheckpointLink) -> None:
    """Write the note to disk. It is a symbolic link, whose text appears all at once. Raises OSError."""
    note = Path(_note_of(sandbox))
    note.parent.mkdir(0o700, exist_ok=True)
    note.unlink(missing_ok=True)
    note.symlink_to(f"{link.name}/{Path(link.directory).relative_to(note.parents[1])}")
    sync_directory(note.parent)
    sync_directory(note.parents[1])


def find_link(sandbox: str) -> CheckpointLink | None:
    """Return the sandbox's checkpoint folder; None if the sandbox has none, or the folder has left this host."""
    try:
        text = os.readlink(_note_of(sandbox))  # noqa: PTH115 - once for every read
    except FileNotFoundError, NotADirectoryError:
        return None

    name, _, below = text.partition("/")
    directory = Path(sandbox).parents[2] / below
    return CheckpointLink(name, str(directory)) if directory.is_dir() else None


def is_link_in_place(sandbox: str) -> bool:
    """Whether a task without an image still has the link to its folder. Raises OSError."""
    link = find_link(sandbox)
    if link is None:
        return False

    # A task without a workdir may have made a folder that looks like one.
    for place in (sandbox, files_of(sandbox)):
        with suppress(OSError):  # missing, or no link
            if Path(place, link.name).readlink().name == Path(link.directory).name:
                return True
    return False


def remove_link(sandbox: str) -> None:
    """Delete the note, if there is one. Raises OSError."""
    Path(_note_of(sandbox)).unlink(missing_ok=True)
