"""Gives a container its persistent volumes. A container with an image gets mounts; any other gets symbolic links."""

from __future__ import annotations

import os
from pathlib import Path

from ...protocol.errors import InvalidInput
from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.operations import BoundVolume, VolumeDirectory
from .paths import directory_name


def directory_of(work_dir: Path, volume: VolumeDirectory) -> Path:
    """Return `<disk>/volumes/roles/<role>/<id>.<version>`. As in Mesos, a slash in the role becomes a space. Raises
    InvalidInput."""
    role = directory_name("role", volume.role.replace("/", " "))
    name = directory_name("volume", f"{volume.volume_id}.{volume.version}")
    return Path(volume.root or work_dir, "volumes", "roles", role, name)


def hand_over(volume: BoundVolume, sandbox: str, owner: tuple[int, int] | None) -> Path:
    """Return the volume's directory, after giving it to `owner` (user and group; None: leave it). A shared volume
    changes its owner only while it is empty. Raises InvalidInput if it is missing: an empty one would hide the loss."""
    path = directory_of(Path(sandbox).parents[2], volume.directory)
    try:
        if not path.is_dir():
            raise InvalidInput(f"volume: the directory {path} is missing; restore it, or destroy the volume")
        if owner is not None and not volume.read_only and not (volume.shared and _has_entries(path)):
            os.chown(path, *owner)
    except OSError as error:
        raise InvalidInput(f"volume: cannot use {path}: {error.strerror}") from None
    return path


def _has_entries(directory: Path) -> bool:
    with os.scandir(directory) as entries:  # `iterdir` would read all of a task's millions of entries
        return any(entries)


def sandbox_owner(sandbox: str) -> tuple[int, int] | None:
    """The user and group of a sandbox; None if this process cannot give files away. Raises OSError."""
    about = Path(sandbox).stat()
    return (about.st_uid, about.st_gid) if os.geteuid() == 0 else None


def link_volumes(launch: LaunchContainer, sandbox: str) -> None:
    """Link the volumes of a container without an image into its sandbox, for its user. Raises InvalidInput, OSError."""
    for volume in launch.volumes:
        source = hand_over(volume, sandbox, sandbox_owner(sandbox))
        link = Path(sandbox, directory_name("path", volume.path))
        link.unlink(missing_ok=True)  # left by an agent that died before the launch
        link.symlink_to(source)
