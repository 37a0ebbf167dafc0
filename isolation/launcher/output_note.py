"""Writes the notes beside a task's output: our warnings, and where a stream goes directly. Standard library only."""

# ruff: noqa: PTH100, PTH115, PTH116, PTH120
import errno
import os
import stat
from collections.abc import Mapping
from contextlib import suppress

from mesos_actor.isolation.inside import ROOT_LINKS, closed_after, open_inside
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY, WORK

NOTE_NAMES = {"stdout": ".stdout.direct", "stderr": ".stderr.direct"}
"""The names of the files in the sandbox that say where each stream goes directly."""
WARNINGS_NAME = ".warnings"
"""The name of the file in the sandbox that holds our warnings about a task."""
LOSS_LINK = ".output.lost"
"""The name of a symbolic link in the sandbox, whose text is the errno of a write of the task's output that has failed.
Unlike a file, a link usually fits on a full disk. Unlike an exit status, it reaches a later launcher too. A relay that
outlives its launcher and has lost nothing leaves the text 0, since an older kernel does not tell how it has ended.
"""


def describe_file(path: str, descriptor: int, startup_s: float = 0) -> bytes:
    """Return the note for a file that was just opened, at least `startup_s` after the launch. Raises OSError."""
    file = os.fstat(descriptor)
    folder = os.stat(os.path.dirname(path))
    opened_us = file.st_mtime_ns // 1_000
    return b"%d %d %d %d %b" % (file.st_ino, folder.st_ino, opened_us, startup_s * 1e6, os.fsencode(path))


def write_note(env: Mapping[str, str], stream: str, path: str, descriptor: int, startup_s: float = 0) -> None:
    """Note in the sandbox of the task with these variables where `stream` goes, unless to a device. Raises OSError."""
    sandbox = env.get("MESOS_SANDBOX")
    if sandbox is None or not stat.S_ISREG(os.fstat(descriptor).st_mode):
        return

    _write(sandbox, NOTE_NAMES[stream], os.O_TRUNC, describe_file(path, descriptor, startup_s))


def add_warning(sandbox: str, text: str) -> None:
    """Add a warning that is shown to the readers of the task's output. Raises OSError."""
    _write(sandbox, WARNINGS_NAME, os.O_APPEND, os.fsencode(f"{text}\n"))


def note_loss(error: OSError, sandbox: str = ".", dir_fd: int | None = None) -> bool:
    """Tell the launcher that some of a task's output could not be written. Returns whether that has worked."""
    try:
        os.symlink(str(error.errno or errno.EIO), f"{sandbox}/{LOSS_LINK}", dir_fd=dir_fd)
    except OSError as refusal:
        return refusal.errno == errno.EEXIST
    return True


def note_orderly_end(dir_fd: int) -> None:
    """Tell a later launcher that the task has closed its streams, and that all its output is written."""
    with suppress(OSError):  # the launcher then takes the output for incomplete
        os.symlink("0", LOSS_LINK, dir_fd=dir_fd)


def has_ended_orderly(sandbox: str) -> bool:
    """Whether `note_orderly_end` has left its link."""
    return _read_loss(sandbox) == 0


def find_loss(sandbox: str) -> str:
    """Return the cause that `note_loss` has left; empty if there is none."""
    number = _read_loss(sandbox)
    return os.strerror(number) if number else ""


def _read_loss(sandbox: str) -> int | None:
    for top in {sandbox, files_of(sandbox)}:
        with suppress(OSError, ValueError):  # usually there is no link
            return min(abs(int(os.readlink(f"{top}/{LOSS_LINK}"))), 255)  # a task can make the link too
    return None


def _write(sandbox: str, name: str, flags: int, data: bytes) -> None:
    flags |= os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
    above = os.path.dirname(sandbox)
    if files_of(above) == sandbox:  # for a task with a workdir, the copy is the sandbox
        sandbox = above

    with (
        closed_after(os.open("/", os.O_PATH)) as root,
        closed_after(open_inside(root, sandbox, os.O_PATH | os.O_DIRECTORY, ROOT_LINKS)) as folder,
        open(os.open(name, flags, 0o644, dir_fd=folder), "wb") as note,
    ):
        found = os.fstat(note.fileno())
        if not stat.S_ISREG(found.st_mode) or found.st_nlink > 1:  # the agent writes with more rights than the task
            raise OSError(errno.EPERM, f"the task has replaced {name}")
        note.write(data)


def write_notes(env: Mapping[str, str], output_path: str, error_path: str, descriptors: Mapping[str, int]) -> None:
    """Like `write_note`, for both streams of a Slurm job. `descriptors` has the open files by their paths."""
    for path, stream in {error_path: "stderr", output_path: "stdout"}.items():
        with suppress(OSError):  # the job must get its files even if the sandbox's disk is full
            write_note(env, stream, os.path.abspath(path), descriptors[path])


def find_private_directory(env: Mapping[str, str], path: str) -> str:
    """Return the private directory, such as /tmp, that would hold a file of the task with these variables; empty if
    there is none. A volume that is mounted below such a directory is not private."""
    sandbox = env.get("MESOS_SANDBOX")
    if sandbox is None:
        return ""

    folder = os.path.dirname(os.path.realpath(path))
    for directory, name in TEMPORARY.items():
        top = os.path.realpath(directory)
        if not f"{folder}/".startswith(f"{top}/"):
            continue

        while folder != top and not os.access(folder, os.F_OK):
            folder = os.path.dirname(folder)
        with suppress(OSError):  # the sandbox has no such place
            in_sandbox = os.stat(f"{sandbox}/{name}{folder.removeprefix(top)}")
            return directory if os.path.samestat(os.stat(folder), in_sandbox) else ""
    return ""


def has_note(sandbox: str, stream: str) -> bool:
    """Whether a reader of the stream has something to learn even if the stream is empty."""
    # A container with an image sees only WORK, and leaves its notes there.
    paths = (f"{top}/{name}" for top in {sandbox, files_of(sandbox)} for name in (NOTE_NAMES[stream], WARNINGS_NAME))
    return any(os.access(path, os.F_OK, follow_symlinks=False) for path in paths)


def files_of(sandbox: str) -> str:
    """Return the directory with the task's own files. Open it without following a link, since the task owns it."""
    work = f"{sandbox}/{WORK}"
    try:
        name = os.readlink(work)
    except OSError as error:
        return work if error.errno == errno.EINVAL else sandbox
    return work if "/" in name or name.startswith(".") else f"{sandbox}/{name}"
