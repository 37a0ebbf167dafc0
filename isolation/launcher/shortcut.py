"""Starts a program without the wrapper that a task's command names, by doing what that wrapper would do.

This runs just before the exec, so it has the task's user, rights and view of the file system. If a step fails, the
task's own command runs instead, and reports the error in its own words. Standard library only.
"""

# ruff: noqa: PTH102, PTH103, PTH112, PTH120
import os
import signal
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from mesos_actor.isolation.inside import ROOT_LINKS, closed_after, open_inside
from mesos_actor.isolation.launcher.lease import LEASE
from mesos_actor.isolation.launcher.limits import set_limit
from mesos_actor.isolation.launcher.output_note import find_private_directory, write_notes
from mesos_actor.isolation.launcher.program import UNLIMITED_BYTES, Program, Shortcut
from mesos_actor.isolation.launcher.soft_limits import raise_soft_limits

SHORTCUT_FIELDS = frozenset(
    ("argv", "env", "cwd", "chdir", "out", "err", "user", "limits", "cgroup", "confine", "team", "reuse", "max_reused")
) | {"processors", "lease"}
"""The fields that a shortcut stands in for, or that are applied before it runs. A program that sets any other field
gets no shortcut."""

_NULL_DEVICE = os.makedev(1, 3)


def with_shortcut(program: Program, shortcut: Shortcut) -> Program:
    """Return `program` with `shortcut`, or unchanged if the shortcut would drop one of its fields."""
    candidate = program
    if program.stop_signal == signal.SIGTERM:
        candidate = program._replace(stop_signal=0)  # no wrapper passes the signal on, so all processes get SIGTERM
    if program.output_capacity_bytes == UNLIMITED_BYTES:
        candidate = candidate._replace(output_capacity_bytes=0)  # the program's streams are files of its own

    if not candidate.sets_only(SHORTCUT_FIELDS):
        return program
    return candidate._replace(shortcut=shortcut)


@contextmanager
def prepare(shortcut: Shortcut, lease: int) -> Iterator[dict[str, str]]:
    """Enter the program's directory, take its umask, limits and streams for a while, and yield its variables. Raises
    OSError or ValueError, and SpawnError if `lease` is over."""
    if any(find_private_directory(shortcut.env, path) for path in shortcut.streams[1:]):
        raise ValueError("nobody would see the output")
    _create_files(shortcut)
    os.chdir(shortcut.directory)

    with ExitStack() as undo:
        undo.callback(os.umask, os.umask(shortcut.umask))
        for kind, previous in raise_soft_limits(shortcut.least_limits).items():
            undo.callback(set_limit, kind, previous)
        for stream in range(3):
            original = _closed_by(undo, os.dup(stream))
            undo.callback(os.dup2, original, stream)

        _redirect_streams(shortcut, lease)
        env = shortcut.env | {name: path for name, path in shortcut.directory_env.items() if os.path.isdir(path)}
        LEASE.check(lease)
        yield env


def _closed_by(stack: ExitStack, descriptor: int) -> int:
    """`ExitStack.enter_context` imports `inspect`, which a confined child may be unable to do."""
    stack.callback(os.close, descriptor)
    return descriptor


def _create_files(shortcut: Shortcut) -> None:
    for path in shortcut.folders:
        os.mkdir(path)

    for path, content in shortcut.scripts.items():
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o777), "wb") as file:
            file.write(content)

    for path, target in shortcut.links.items():
        os.link(target, path)


def _redirect_streams(shortcut: Shortcut, lease: int) -> None:
    input_path, output_path, error_path = shortcut.streams
    with ExitStack() as opened:
        source = _closed_by(opened, _open_existing(input_path, os.O_RDONLY))
        outputs = {
            path: _closed_by(opened, _open_output(path, lease, appends=shortcut.appends))
            for path in {output_path, error_path}
        }

        write_notes(shortcut.env, output_path, error_path, outputs)
        for stream, descriptor in enumerate((source, outputs[output_path], outputs[error_path])):
            os.dup2(descriptor, stream)


def _open_output(path: str, lease: int, *, appends: bool) -> int:
    directory = os.path.dirname(path)
    if not os.path.isdir(directory):
        os.makedirs(directory, exist_ok=True)

    flags = os.O_WRONLY | os.O_APPEND
    try:
        return os.open(path, flags | os.O_CREAT | os.O_EXCL, 0o666)
    except FileExistsError:
        LEASE.check(lease)  # the failed attempt has waited for the file system
        return _open_existing(path, flags if appends else flags | os.O_TRUNC)


def _open_existing(path: str, flags: int) -> int:
    """Open /dev/null or an ordinary file. A FIFO would delay the start for any time, and /proc would give the task
    this process, which has the launcher's memory."""
    with (
        closed_after(os.open("/", os.O_PATH)) as root,
        closed_after(open_inside(root, path, os.O_PATH, ROOT_LINKS)) as place,
    ):
        found = os.fstat(place)
        is_null = stat.S_ISCHR(found.st_mode) and found.st_rdev == _NULL_DEVICE
        is_stored = stat.S_ISREG(found.st_mode) and os.fstatvfs(place).f_blocks > 0
        if not (is_null or is_stored):
            raise OSError(f"{path} is no ordinary file")
        if is_stored and flags & os.O_WRONLY and found.st_uid != os.geteuid():
            raise OSError(f"{path} is another user's")  # opening it this way would evade fs.protected_regular
        return os.open(f"/proc/self/fd/{place}", flags)
