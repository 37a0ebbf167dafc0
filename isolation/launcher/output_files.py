"""Redirects a command's standard output and error to the files of `Command.output_files`.

This runs in the launcher's child just before the exec, so it has the task's user, rights and view of the file system,
and creates nothing that the task could not create. Standard library only.
"""

import os
import stat
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress

from mesos_actor.isolation.inside import ROOT_LINKS, open_inside
from mesos_actor.isolation.launcher.lease import LEASE
from mesos_actor.isolation.launcher.output_note import describe_file, write_note
from mesos_actor.isolation.launcher.program import OutputFileFields

_DESCRIPTORS = {"stdout": 1, "stderr": 2}
_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
_NEW_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC


def redirect(
    files: list[OutputFileFields],
    env: Mapping[str, str],
    redirect_stream: Callable[[int, int], object] = os.dup2,
    lease: int = 0,
) -> None:
    """Redirect the streams of each OutputFile that can be created. The others stay in the sandbox, and the missing
    receipt tells the submitter to fetch them. `env` has the task's variables. Raises SpawnError if `lease` is over."""
    for file in files:
        with suppress(OSError), ExitStack() as stack:
            descriptor = _create(stack, file, env, lease)
            for stream in file["streams"]:
                redirect_stream(descriptor, _DESCRIPTORS[stream])
        if len(file["streams"]) > 1:
            os.dup2(1, 2)


def _create(stack: ExitStack, file: OutputFileFields, env: Mapping[str, str], lease: int) -> int:
    """Create the file, its receipt and its note, and return its descriptor. Follows no link of /proc, and none at all
    below the directory. Raises OSError, above all if the marker is missing."""

    def held(descriptor: int) -> int:
        stack.callback(os.close, descriptor)
        return descriptor

    directory = held(open_inside(held(os.open("/", _DIRECTORY)), file["directory"], _DIRECTORY, ROOT_LINKS))
    marker = held(os.open(_part(file["marker"]), _DIRECTORY | os.O_NOFOLLOW, dir_fd=directory))
    *folders, name = map(_part, file["name"].split("/"))
    if not os.access(".", os.W_OK, dir_fd=marker):
        raise PermissionError("no receipt can be left")
    mode = _mode_like(os.lstat("batch", dir_fd=marker))
    for folder in folders:
        with suppress(FileExistsError):
            os.mkdir(folder, dir_fd=directory)
        directory = held(os.open(folder, _DIRECTORY | os.O_NOFOLLOW, dir_fd=directory))
    earlier_name = _part(file.get("earlier_name", ""))
    earlier = None
    with suppress(FileNotFoundError):
        earlier = os.lstat(name, dir_fd=directory)

    with suppress(OSError):  # a harmless write, to wait here if the file system holds writes back
        os.utime(".", dir_fd=marker)
    LEASE.check(lease)

    if earlier is not None and stat.S_ISREG(earlier.st_mode):
        mode = _mode_like(earlier)
        with suppress(FileNotFoundError):  # never truncated: an attempt on a lost agent may still be writing to it
            if earlier_name and earlier.st_size:
                os.rename(name, earlier_name, src_dir_fd=directory, dst_dir_fd=directory)
            else:
                held(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory))  # so the new file gets another inode
                os.unlink(name, dir_fd=directory)
    startup_s = time.monotonic() - file["arrived_s"] if "arrived_s" in file else 0
    descriptor = held(os.open(name, _NEW_FILE, mode, dir_fd=directory))

    path = f"{file['directory']}/{file['name']}"
    receipt = held(os.open(_part(file["receipt"]), _NEW_FILE, 0o666, dir_fd=marker))
    try:
        os.write(receipt, describe_file(path, descriptor, startup_s))
        write_note(env, file["streams"][0], path, descriptor, startup_s)
    except OSError:
        os.unlink(file["receipt"], dir_fd=marker)
        raise
    return descriptor


def _mode_like(model: os.stat_result) -> int:
    """The mode that shows the output to nobody who may not read `model`. Raises OSError if that excludes its owner."""
    if model.st_uid != os.geteuid() and not model.st_mode & stat.S_IROTH:
        raise PermissionError("only the submitter can make this private file")
    return model.st_mode & 0o666


def _part(name: str) -> str:
    if name == ".." or "/" in name:
        raise OSError(f"{name!r} leads out of its directory")
    return name
