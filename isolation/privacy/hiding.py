"""Hides directories and other processes from the launcher's child. Standard library only. Raises SpawnError.

Kernel documents: Documentation/filesystems/mount_api.rst and Documentation/userspace-api/landlock.rst.
"""

# ruff: noqa: PTH103
import contextlib
import ctypes
import os
import stat
import struct
from collections.abc import Mapping, Sequence
from typing import Any

from mesos_actor.isolation.inside import make_inside, open_inside
from mesos_actor.isolation.spawn_errors import SpawnError, step
from mesos_actor.runtime.system import syscalls as linux_calls

_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
_CREATE_RULESET = 444
_ADD_RULE = 445
_RESTRICT_SELF = 446
_ASK_VERSION = _RULE_PATH_BENEATH = 1
_ACCESS_REFER = 1 << 13
_SCOPE_SIGNAL = 1 << 1
_ABI_REFER = 2
_ABI_SCOPES = 6


def hide(
    hidden: Sequence[Sequence[Any]], kept: Sequence[str], own_memory: str = "", mount_points: Sequence[str] = ()
) -> None:
    """Cover each `(path, device, inode)` of `hidden` with an empty file system, in which only the directories `kept`
    and the empty `mount_points` remain, and the directory `own_memory` with a writable one. The caller must be in its
    own mount namespace. Afterwards it must call `close_directories`, and leave a hidden working directory."""
    path = ""
    try:
        targets = [open_hidden(path := hidden_path[0], hidden_path[1], hidden_path[2]) for hidden_path in hidden]
        clones = [linux_calls.clone_mount(os.open(path := kept_path, _DIRECTORY)) for kept_path in kept]
        covers = [linux_calls.new_mount("tmpfs", {"mode": "755"}, linux_calls.MOUNT_ATTR_NODEV) for _ in targets]
        for cover, target in zip(covers, targets, strict=True):
            linux_calls.attach_mount(cover, target)
        if own_memory:
            flags = linux_calls.MOUNT_ATTR_NODEV | linux_calls.MOUNT_ATTR_NOSUID
            memory = linux_calls.new_mount("tmpfs", {"mode": "1777"}, flags)
            linux_calls.attach_mount(memory, os.open(path := own_memory, _DIRECTORY))
        for path, clone in zip(kept, clones, strict=True):
            os.makedirs(path, exist_ok=True)
            linux_calls.attach_mount(clone, os.open(path, _DIRECTORY))
        for path in mount_points:
            os.makedirs(path, exist_ok=True)
        for cover in covers:
            linux_calls.change_mount(cover, linux_calls.MOUNT_ATTR_RDONLY, recursive=False)
    except OSError as error:
        raise SpawnError("spawn", f"cannot hide the agent's directories, at {path}: {error.strerror}") from None


def replace_temporary(sandbox: str, names: Mapping[str, str], kept: Sequence[str]) -> list[int]:
    """Replace each directory in `names` with the sandbox's subdirectory of that name, in which the paths `kept` remain.
    Call it after `hide`, so that what is hidden within a kept path stays hidden. It too leaves descriptors open,
    and returns those of the replacements."""
    replacements = []
    path = sandbox
    mask = os.umask(0)
    try:
        top = os.open(sandbox, _DIRECTORY)
        clones = {
            kept_path: linux_calls.clone_mount(os.open(path := kept_path, os.O_PATH | os.O_CLOEXEC))
            for kept_path in kept
        }
        for directory, name in names.items():
            path = directory
            with contextlib.suppress(FileExistsError):
                os.mkdir(name, 0o1777, dir_fd=top)
            own = linux_calls.clone_mount(open_inside(top, name, _DIRECTORY))  # an archive may have left links here
            linux_calls.attach_mount(own, os.open(directory, _DIRECTORY))
            replacements.append(own)
            for path, clone in clones.items():
                if path.startswith(f"{directory}/"):
                    is_file = not stat.S_ISDIR(os.fstat(clone).st_mode)
                    linux_calls.attach_mount(clone, make_inside(own, path.removeprefix(directory), is_file=is_file))
    except OSError as error:
        raise SpawnError("spawn", f"cannot give the task its own {path}: {error.strerror}") from None
    os.umask(mask)
    return replacements


def close_directories() -> None:
    """Close all descriptors of directories. Close-on-exec is too late: the program's own path could lead through
    /proc/self/fd to a hidden directory.
    """
    for descriptor in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208
        with contextlib.suppress(OSError):  # the listing's own descriptor is closed already
            if stat.S_ISDIR(os.fstat(descriptor).st_mode):
                os.close(descriptor)


def open_hidden(path: str, device: int, inode: int) -> int:
    """Open a directory to hide. A task could otherwise rename its parent, and have the next task read it there."""
    descriptor = os.open(path, _DIRECTORY)
    found = os.fstat(descriptor)
    if (found.st_dev, found.st_ino) != (device, inode):
        raise SpawnError("spawn", f"{path} is another directory than at the agent's start; restart the agent")
    return descriptor


def enter_landlock_domain(*, required: bool) -> None:
    """Enter a Landlock domain that allows all files. No process in it can trace one outside, or read its memory,
    environment or root through /proc; from Linux 6.12 on it cannot signal one either. Needs no_new_privs. If the kernel
    lacks Landlock and it is not `required`, does nothing."""
    try:
        version = linux_calls.syscall(_CREATE_RULESET, 0, 0, _ASK_VERSION)
    except OSError:
        version = 0
    if version < _ABI_REFER:
        if required:
            fix = "start the agent with --confine-all, or give a task of root another Unix user"
            raise SpawnError("spawn", f"this task needs Landlock (Linux 5.19) to hide other processes; {fix}")
        return
    with step("enter a Landlock domain"):
        handled = struct.pack("3Q", 0, 0, _SCOPE_SIGNAL) if version >= _ABI_SCOPES else struct.pack("Q", _ACCESS_REFER)
        ruleset = linux_calls.syscall(_CREATE_RULESET, ctypes.create_string_buffer(handled), len(handled), 0)
        if version < _ABI_SCOPES:  # a ruleset must handle something, which this rule allows again
            rule = struct.pack("=Qi", _ACCESS_REFER, os.open("/", _DIRECTORY))
            linux_calls.syscall(_ADD_RULE, ruleset, _RULE_PATH_BENEATH, ctypes.create_string_buffer(rule), 0)
        linux_calls.syscall(_RESTRICT_SELF, ruleset, 0)
        os.close(ruleset)
