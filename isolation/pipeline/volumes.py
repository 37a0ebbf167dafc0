"""Gives a container its persistent and group volumes: mounts if it has an image, and otherwise symbolic links.

A group's volumes are in the sandbox of its first task, so they count towards that task's disk limit and are collected
with its sandbox.
"""

import contextlib
import os
import stat
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from mesos_actor.isolation.checkpoint_links import CheckpointLink, write_link
from mesos_actor.isolation.inside import open_inside
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.pipeline.command import host_identity
from mesos_actor.isolation.pipeline.paths import directory_name
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.checkpoints import ROLE as CHECKPOINTS
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.operations import BoundVolume, VolumeDirectory
from mesos_actor.protocol.messages.values import GroupVolume
from mesos_actor.protocol.messages.values.commands import HANDED

GROUP_PREFIX = "volume-"
"""The start of the name of a group's volume in the first task's sandbox."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


def source_of(volume: GroupVolume, launch: LaunchContainer, sandbox: str) -> Path:
    """Return the volume's directory on the host. The first task controls the last component. Raises InvalidInput."""
    first = Path(sandbox).with_name(directory_name("group_container", launch.group_container))
    return first / directory_name("volume", f"{GROUP_PREFIX}{quote(volume.name, safe='')}")


def make_group_volumes(launch: LaunchContainer, sandbox: str) -> None:
    """Create the missing directories, and the links in `sandbox`. Raises CommandError, InvalidInput or OSError."""
    of_team = host_identity(launch)
    owner = (of_team.user_id, of_team.group_id) if of_team else sandbox_owner(sandbox)

    for volume in launch.command.group_volumes:
        source = source_of(volume, launch, sandbox)
        with contextlib.suppress(FileExistsError):  # an init step comes before the first task
            source.parent.mkdir(0o700)
            os.chown(source.parent, *sandbox_owner(sandbox) or (-1, -1))
        with contextlib.suppress(FileExistsError), contextlib.ExitStack() as stack:
            stack.callback(os.close, first := os.open(source.parent, _DIRECTORY))
            os.mkdir(source.name, dir_fd=first)
            stack.callback(os.close, made := open_inside(first, source.name, _DIRECTORY))
            os.fchmod(made, 0o777)  # images have their own users; the sandbox above keeps other tasks out
            if owner is not None:  # the root of a team's image can give away only what is the team's
                os.fchown(made, *owner)
        if not launch.command.image:
            Path(sandbox, directory_name("path", volume.path)).symlink_to(source)


def directory_of(work_dir: Path, volume: VolumeDirectory) -> Path:
    """Return `<disk>/volumes/roles/<role>/<id>.<version>`. As in Mesos, a slash in the role becomes a space. Raises
    InvalidInput."""
    role = directory_name("role", volume.role.replace("/", " "))
    name = directory_name("volume", f"{volume.volume_id}.{volume.version}")
    return Path(volume.root or work_dir, "volumes", "roles", role, name)


def hand_over(volume: BoundVolume, sandbox: str, owner: tuple[int, int] | None) -> Path:
    """Return the volume's directory, after giving it to `owner` (user and group; None: leave it). A shared volume
    changes its owner only while it is empty, and a borrowed one only while it is new, so that a job can restore a
    backup into it. Raises InvalidInput if it is missing: an empty one would hide the loss."""
    path = directory_of(Path(sandbox).parents[2], volume.directory)
    try:
        if not path.is_dir():
            raise InvalidInput(f"volume: the directory {path} is missing; restore it, or destroy the volume")
        is_shown = volume.read_only and volume.directory.role != CHECKPOINTS  # handed-on links are the task's own
        is_guest = is_shown or (volume.borrowed and not _is_new(path))
        if owner is not None and not is_guest and not (volume.shared and has_entries(path)):
            os.chown(path, *owner)
    except OSError as error:
        raise InvalidInput(f"volume: cannot use {path}: {error.strerror}") from None
    return path


def adopt_files(volume: BoundVolume, sandbox: str, owner: tuple[int, int] | None) -> None:
    """Give root's files to `owner`, if a task that ran as root had the volume last. Call this before `hand_over`, whose
    change of the directory's owner marks the work as done. Blocks. Raises InvalidInput."""
    path = hand_over(volume, sandbox, None)
    if owner is None or owner[0] == 0 or volume.shared or volume.borrowed or volume.read_only:
        return

    try:
        top = path.stat()
        if top.st_uid != 0:
            return

        # A file with a further name outside the volume is not the volume's to give away.
        links = Counter(about.st_ino for _, _, about in _files_of_root(path, top.st_dev))
        for directory, name, about in _files_of_root(path, top.st_dev):
            if stat.S_ISDIR(about.st_mode) or links[about.st_ino] == about.st_nlink:
                os.chown(name, *owner, dir_fd=directory, follow_symlinks=False)
    except OSError as error:
        raise InvalidInput(f"volume: cannot give the files in {path} to the task's user: {error.strerror}") from None


def _files_of_root(top: Path, device: int) -> Iterator[tuple[int, str, os.stat_result]]:
    """Yield the open directory, name and status of each entry that root owns, but no device and nothing mounted."""
    for _, folders, files, directory in os.fwalk(top):
        for name in (*folders, *files):
            about = os.stat(name, dir_fd=directory, follow_symlinks=False)
            if about.st_dev != device:
                with contextlib.suppress(ValueError):
                    folders.remove(name)
            elif about.st_uid == 0 and not (stat.S_ISBLK(about.st_mode) or stat.S_ISCHR(about.st_mode)):
                yield directory, name, about


def _is_new(directory: Path) -> bool:
    """Whether a volume is as the agent has created it."""
    return directory.stat().st_uid == os.geteuid() and not has_entries(directory)


def has_entries(directory: Path) -> bool:
    with os.scandir(directory) as entries:  # `iterdir` would read all of a task's millions of entries
        return any(entries)


def sandbox_owner(sandbox: str) -> tuple[int, int] | None:
    """The user and group of a sandbox; None if this process cannot give files away. Raises OSError."""
    about = Path(sandbox).stat()
    return (about.st_uid, about.st_gid) if os.geteuid() == 0 else None


def prepare_checkpoint(launch: LaunchContainer, sandbox: str) -> None:
    """Note the launch's checkpoint folder, and keep its name free in the sandbox. Raises InvalidInput, OSError."""
    (volume,) = (volume for volume in launch.volumes if volume.directory.role == CHECKPOINTS and not volume.read_only)
    write_link(sandbox, CheckpointLink(volume.path, str(directory_of(Path(sandbox).parents[2], volume.directory))))

    sent = Path(sandbox, directory_name("path", volume.path))
    if os.path.lexists(sent):
        sent.rename(f"{sent}.sent")
        kind = "checkpoint" if launch.command.checkpoint and launch.command.checkpoint.is_resumable else "handed-on"
        add_warning(
            sandbox,
            f"{volume.path} is the {kind} folder, so what was sent under that name is in {volume.path}.sent",
        )


def handed_directory(launch: LaunchContainer, sandbox: str) -> Path:
    """Return the directory with the links to the launch's handed-on folders."""
    (volume,) = (volume for volume in launch.volumes if volume.directory.role == CHECKPOINTS and volume.read_only)
    return directory_of(Path(sandbox).parents[2], volume.directory)


def check_handed(launch: LaunchContainer, sandbox: str) -> None:
    """Raise InvalidInput if the name of the handed-on folders is taken in the sandbox. Raises OSError too."""
    directory = handed_directory(launch, sandbox)
    place = Path(sandbox, HANDED)
    if os.path.lexists(place) and not (place.is_symlink() and place.readlink() == directory):
        raise InvalidInput(
            f"the files of earlier steps go to `{HANDED}`, and the job sends that name too; rename yours"
        )


def link_volumes(launch: LaunchContainer, sandbox: str) -> None:
    """Link the volumes of a container without an image into its sandbox, for its user. Raises InvalidInput, OSError."""
    for volume in launch.volumes:
        if launch.is_of_a_team:
            adopt_files(volume, sandbox, sandbox_owner(sandbox))
        source = hand_over(volume, sandbox, sandbox_owner(sandbox))
        link = Path(sandbox, directory_name("path", volume.path))
        link.unlink(missing_ok=True)  # left by an agent that died before the launch
        link.symlink_to(source)
