"""Gives a prepared task its working directory: without our files, and under a path that outlasts the attempt.

- A task with a workdir has its files in the sandbox's subfolder WORK, so that `ls`, `find` and `tar` do not meet the
  streams, the notes and the private /tmp. For the task and for readers (sandbox.py), that folder is the sandbox.
  A typed command's folder has the name that it has at home, since tools name their products after it. WORK is then
  a link to it. Other tasks, and so all that Mesos frameworks start, run beside their `stdout` and `stderr`.
- A task with a workdir or a checkpoint sees its sandbox at FIXED_PATH, so that a path which one attempt has stored is
  valid in the next. An image has a fixed path anyway.
- Handed-on folders are read-only.

This is the last step of a preparation, so that no other step writes through WORK, which the task's user can replace.
"""

import errno
import os
import re
import stat
import time
from collections.abc import Collection
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from mesos_actor.isolation.disk.inputs import CLOCK_OF_FILES
from mesos_actor.isolation.inside import closed_after, remove_all
from mesos_actor.isolation.launcher.output_note import WARNINGS_NAME, files_of
from mesos_actor.isolation.launcher.sandbox_layout import FIXED_PATH, WORK
from mesos_actor.isolation.pipeline.command import directory_of, shell_of
from mesos_actor.isolation.pipeline.isolator import Contribution
from mesos_actor.isolation.pipeline.own_view import has_own_mounts_on_host
from mesos_actor.isolation.pipeline.volumes import GROUP_PREFIX, handed_directory, source_of
from mesos_actor.isolation.privacy.plan import may_mount
from mesos_actor.protocol.messages.containers import LaunchContainer

_DRAFT = f"{WORK}.draft"
"""The folder's name during the move, since a project often has a package with its own name."""
_OURS = frozenset((WORK, _DRAFT, WARNINGS_NAME, "lost+found"))
_IS_FREE_NAME = re.compile(rf"(?!\.|std(in|out|err)\b|{re.escape(GROUP_PREFIX)})[^/\0]{{1,60}}").fullmatch
"""Whether a name can never be that of one of our files. 60 characters fit into a file's name in any script."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_ACCESS_LIST = "system.posix_acl_access"


def has_own_directory(launch: LaunchContainer) -> bool:
    """Whether `with_working_directory` applies to the launch."""
    return not launch.executor and (_has_workdir(launch) or launch.command.has_folders)


def _has_workdir(launch: LaunchContainer) -> bool:
    # A workdir is the first file, is unpacked at the top, and makes its task name a working directory.
    command = launch.command
    first = command.uris[0] if command.uris else None
    is_relative = bool(command.cwd) and not command.cwd.startswith("/")
    return first is not None and first.is_workdir and first.extract and not first.output_file and is_relative


def with_working_directory(added: Contribution, launch: LaunchContainer, sandbox: str) -> Contribution:
    """Arrange the sandbox, and return the contribution that starts the task there. Raises OSError, InvalidInput."""
    confine = dict(added.confine)
    below = ""
    if _has_workdir(launch):
        name = _name_of_copy(launch)
        left_outside = _move_files(launch, sandbox, name)
        below = f"/{name}"
        if "volumes" in confine:
            confine["volumes"] = [_follow_move(volume, sandbox, name, left_outside) for volume in confine["volumes"]]
    if launch.command.image:
        return replace(added, confine=confine)

    top = sandbox
    if _needs_fixed_path(launch, added) and _provide_mount_point():
        top = FIXED_PATH
        mount = {"source": sandbox, "within": "", "target": FIXED_PATH, "read_only": False}
        confine["volumes"] = [mount, *confine.get("volumes", ())]
        confine["namespaces"] = list(dict.fromkeys((*confine.get("namespaces", ()), "mount")))
    if launch.command.handed is not None and can_mount_for_tasks():  # other tasks read the very same files
        confine["read_only_paths"] = [*confine.get("read_only_paths", ()), str(handed_directory(launch, sandbox))]
        confine["namespaces"] = list(dict.fromkeys((*confine.get("namespaces", ()), "mount")))

    directory = directory_of(launch.command, top + below) or top + below
    if "cwd" in confine:
        return replace(added, sandbox=top + below, confine=confine | {"cwd": directory})
    return replace(added, sandbox=top + below, confine=confine, chdir=directory)


def remove_earlier_copy(sandbox: str) -> None:
    """Before the fetch, remove the folder that an agent has left which died before the launch. Raises OSError."""
    for path in dict.fromkeys((files_of(sandbox), f"{sandbox}/{WORK}", f"{sandbox}/{_DRAFT}")):
        if path != sandbox:
            remove_all(Path(path))


def _name_of_copy(launch: LaunchContainer) -> str:
    shell = shell_of(launch)
    name = shell.folder_name if shell else ""
    return name if _IS_FREE_NAME(name) and name not in _OURS else WORK


def _needs_fixed_path(launch: LaunchContainer, added: Contribution) -> bool:
    """An unconfined task may give its path to a daemon of the host, as `docker run -v "$PWD":/src` does, and that
    would find nothing at FIXED_PATH. So such a task keeps the host's path, unless it has files that outlast it."""
    return bool(launch.command.checkpoint or launch.volumes) or has_own_mounts_on_host(added)


def can_mount_for_tasks() -> bool:
    """Whether this agent can give a task without an image mounts of its own."""
    return os.geteuid() == 0 and may_mount()


def _provide_mount_point() -> bool:
    """Make FIXED_PATH on the host, and return whether this agent can mount there. Raises OSError."""
    if not can_mount_for_tasks():
        return False

    try:
        Path(FIXED_PATH).mkdir(exist_ok=True)
    except OSError as error:
        if error.errno not in (errno.EROFS, errno.EACCES):  # a container around the agent protects its /run
            raise
        return False
    return True


def _move_files(launch: LaunchContainer, sandbox: str, folder: str) -> set[str]:
    """Move the user's files into the subfolder `folder`, and return the names that stay outside."""
    with closed_after(os.open(sandbox, _DIRECTORY)) as top:
        os.mkdir(_DRAFT, 0o700, dir_fd=top)
        with closed_after(os.open(_DRAFT, _DIRECTORY, dir_fd=top)) as work:
            names = set(os.listdir(top))  # noqa: PTH208 - by its descriptor
            outside = _OURS | _group_volumes_among(names, launch, sandbox, top)
            for name in names - outside:
                _move(name, top, work)
            _copy_rights(top, work)
        if folder != WORK:
            os.symlink(folder, WORK, dir_fd=top)
        os.rename(_DRAFT, folder, src_dir_fd=top, dst_dir_fd=top)

    # A move changes a file's ctime. An input's must be before the clock's present tick (disk/inputs.py).
    time.sleep(time.clock_getres(CLOCK_OF_FILES))
    return set(outside)


def _group_volumes_among(names: Collection[str], launch: LaunchContainer, sandbox: str, top: int) -> set[str]:
    """The directories that the task's sidecars use by their paths. No fetched directory is writable for everybody."""
    if not launch.group_container:
        return set()

    own = {source_of(volume, launch, sandbox).name for volume in launch.command.group_volumes}
    similar = (name for name in names if name.startswith(GROUP_PREFIX))
    return own | {name for name in similar if os.lstat(name, dir_fd=top).st_mode == stat.S_IFDIR | 0o777}


def _move(name: str, source: int, target: int) -> None:
    try:
        os.rename(name, name, src_dir_fd=source, dst_dir_fd=target)
    except PermissionError:  # only root may move a read-only directory
        with closed_after(os.open(name, _DIRECTORY, dir_fd=source)) as directory:
            mode = os.fstat(directory).st_mode
            os.fchmod(directory, mode | stat.S_IWUSR)
            os.rename(name, name, src_dir_fd=source, dst_dir_fd=target)
            os.fchmod(directory, mode)


def _copy_rights(model: int, directory: int) -> None:
    about = os.fstat(model)
    os.fchown(directory, about.st_uid, about.st_gid)
    os.fchmod(directory, stat.S_IMODE(about.st_mode))
    try:
        os.setxattr(directory, _ACCESS_LIST, os.getxattr(model, _ACCESS_LIST))  # for the other users of an image
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.EOPNOTSUPP):
            raise


def _follow_move(volume: dict[str, Any], sandbox: str, folder: str, left_outside: Collection[str]) -> dict[str, Any]:
    """Return a volume of the confinement with the place that its source has now."""
    if volume["source"] == sandbox and not volume["within"]:
        return volume | {"source": folder, "within": sandbox}
    if volume["within"] == sandbox and volume["source"] not in left_outside:
        return volume | {"source": f"{folder}/{volume['source']}"}
    return volume
