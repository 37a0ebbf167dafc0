"""Finds the state of a user's home directory, and so distinguishes a home that is not mounted from a user who has none.
Runs in a helper. Standard library only.

The first rule that applies decides:

    PRESENT    the home is a directory of the user's, and not an empty one that is still to be covered by a mount
    NONE       the account names /nonexistent, or has always named a directory with somebody else's files, such as /
    UNMOUNTED  the file system on which the home was last seen is not mounted, the home's file system returns errors,
               or the home lies below an automount or below a directory of /etc/fstab that is not mounted
    MISSING    the home was seen before, lies below an empty directory other than /home, or is a person's on a
               file server
    NONE       any other account, such as one of `useradd` without `--create-home`
"""

import contextlib
import enum
import os
from pathlib import Path

from mesos_actor.isolation.host_paths.rights import NOBODY
from mesos_actor.isolation.mount_table import LOCAL_KINDS, Mount, read_mounts, unescape

NO_HOME = "/nonexistent"
"""The home of a user that has none (Debian Policy 9.2.3)."""
FIRST_PERSON_ID = 1_000
"""The lowest user id of a person's account: UID_MIN of login.defs(5)."""
_DEFAULT_PARENT = Path("/home")


class HomeState(enum.StrEnum):
    """The state of a user's home directory on this host: present, unmounted, missing, or none at all."""

    PRESENT = "present"
    NONE = "none"
    """The user has no home, so the agent provides one."""
    UNMOUNTED = "unmounted"
    MISSING = "missing"
    """There should be a home, but nothing shows that it will be mounted."""


def find_home_state(home: str, user_id: int, seen_on: str, fstab: str = "/etc/fstab") -> HomeState:
    """Look at a user's home. `seen_on` is the mount point below which the home was last present; empty if it never
    was. Blocks for as long as the home's file system does."""
    path = Path(home)
    if not path.is_absolute() or path.is_relative_to(NO_HOME):
        return HomeState.NONE

    is_person = user_id >= FIRST_PERSON_ID and user_id != NOBODY
    try:
        # The slash triggers an automount. A file server may show another owner, and still let the user write.
        if os.stat(f"{home}/").st_uid == user_id or (is_person and os.access(home, os.W_OK)):  # noqa: PTH116
            is_mount_point = _is_empty(path) and _awaits_mount(path, fstab)
            return HomeState.UNMOUNTED if is_mount_point else HomeState.PRESENT
        if not (seen_on or _is_empty(path)):
            return HomeState.NONE
    except FileNotFoundError, NotADirectoryError, PermissionError:
        pass  # the rules below tell why
    except OSError:
        return HomeState.UNMOUNTED

    mounted = {mount.point for mount in read_mounts() if mount.kind != "autofs"}
    if seen_on not in ("", "/", *mounted) or _awaits_mount(path, fstab):
        return HomeState.UNMOUNTED

    nearest = next(parent for parent in path.parents if os.access(parent, os.F_OK))
    may_be_mount_point = nearest != _DEFAULT_PARENT and _is_empty(nearest)
    is_on_server = find_mount(str(nearest)).kind not in LOCAL_KINDS
    if seen_on or may_be_mount_point or (is_person and is_on_server):
        return HomeState.MISSING
    return HomeState.NONE


def find_mount(path: str) -> Mount:
    """Return the mount that holds `path`. Blocks for as long as its file system does."""
    mounts = {mount.point: mount for mount in read_mounts()}  # the last one covers the others
    real = Path(os.path.realpath(path))
    holders = (mounts[directory] for directory in map(str, (real, *real.parents)) if directory in mounts)
    return next(holders, Mount("/", "rootfs"))  # a chroot does not list its root


def _is_empty(directory: Path) -> bool:
    with contextlib.suppress(OSError), os.scandir(directory) as entries:
        return not any(entries)
    return False


def _awaits_mount(home: Path, fstab: str) -> bool:
    kinds = {mount.point: mount.kind for mount in read_mounts()}  # the last one covers the others
    listed = _listed_mount_points(fstab)
    real = Path(os.path.realpath(home))
    for directory in map(str, (real, *real.parents)):
        if directory in kinds:
            return kinds[directory] == "autofs"
        if directory in listed:
            return True
    return False


def _listed_mount_points(fstab: str) -> set[str]:
    try:
        lines = Path(fstab).read_text(errors="replace").splitlines()
    except OSError:
        return set()  # a host need not have the file

    entries = (line.split() for line in lines if not line.lstrip().startswith("#"))
    return {unescape(entry[1]).rstrip("/") for entry in entries if len(entry) > 3 and "noauto" not in entry[3]}
