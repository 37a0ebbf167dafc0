"""Creates the directories that the tasks of a group share.

They are in the sandbox of the group's first task, so they count towards that task's disk limit and are collected with
its sandbox. A task with an image gets mounts (confinement/isolator.py); any other task gets symbolic links.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from urllib.parse import quote

from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.values import GroupVolume
from ..inside import open_inside
from .paths import directory_name

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


def source_of(volume: GroupVolume, launch: LaunchContainer, sandbox: str) -> Path:
    """Return the volume's directory on the host. The first task controls the last component. Raises InvalidInput."""
    first = Path(sandbox).with_name(directory_name("group_container", launch.group_container))
    return first / directory_name("volume", f"volume-{quote(volume.name, safe='')}")


def make_group_volumes(launch: LaunchContainer, sandbox: str) -> None:
    """Create the missing directories, and the links in `sandbox`. Raises InvalidInput or OSError."""
    for volume in launch.command.group_volumes:
        source = source_of(volume, launch, sandbox)
        with contextlib.suppress(FileExistsError), contextlib.ExitStack() as stack:
            stack.callback(os.close, first := os.open(source.parent, _DIRECTORY))
            os.mkdir(source.name, dir_fd=first)
            stack.callback(os.close, made := open_inside(first, source.name, _DIRECTORY))
            os.fchmod(made, 0o777)  # images have their own users; the sandbox above keeps other tasks out
        if not launch.command.image:
            Path(sandbox, directory_name("path", volume.path)).symlink_to(source)
