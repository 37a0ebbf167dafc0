"""Refuses standard input that was redirected to `submit`, since a batch's tasks would silently get an empty one.

Input that `submit` merely inherits is somebody else's, such as the list of a `while read` loop around it. A file is
somebody else's once a part of it was read. A pipe is somebody else's if the process that has started us reads it too.
"""

import contextlib
import fcntl
import os
import stat
import sys
import termios
from pathlib import Path

from mesos_actor.apps.cli.output import note
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime import standard_streams

_NOT_PASSED = "a batch's tasks do not get the standard input of `submit`"
_REFUSAL = (
    f"{_NOT_PASSED}; send a file, as in `--uri FILE --shell -- 'COMMAND <FILE'`, or use `mesos-actor run`; "
    "if the input is not meant for the tasks, add </dev/null"
)


def has_unread_input(descriptor: int = 0) -> bool:
    """Whether a file or pipe holds input that nobody has read yet."""
    if sys.stdin is None:  # descriptor 0 was closed, and the number may now refer to another file
        return False

    found = os.fstat(descriptor)
    if stat.S_ISREG(found.st_mode):
        return found.st_size > os.lseek(descriptor, 0, os.SEEK_CUR)
    return stat.S_ISFIFO(found.st_mode) and fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)) != bytes(4)


def refuse_unread_input() -> None:
    """Raise InvalidInput if input was meant for the tasks. Call this after everything else has read its input."""
    if sys.stdin is not None and stat.S_ISFIFO(os.fstat(0).st_mode):
        _refuse_pipe()
    elif has_unread_input() and os.lseek(0, 0, os.SEEK_CUR) == 0:
        raise InvalidInput(_REFUSAL)


def _refuse_pipe() -> None:
    # An empty pipe alone means nothing: ssh and cron give one to every command.
    siblings = _find_siblings()
    if siblings is not None and (any(map(_writes_our_input, siblings)) or has_unread_input()):
        raise InvalidInput(_REFUSAL)
    if has_unread_input():
        note(f"mesos-actor: {_NOT_PASSED}, so that input is left unread")


def _find_siblings() -> list[int] | None:
    """Return the children of the process that has started us, among which are the other commands of a pipeline. None
    if that process has our input too, or the system does not tell."""
    try:
        fields = Path(f"/proc/{standard_streams.owner_pid()}/stat").read_bytes().rpartition(b")")[2].split()
        parent = int(fields[1])
        if os.path.samestat(Path(f"/proc/{parent}/fd/0").stat(), os.fstat(0)):
            return None
        return list(map(int, Path(f"/proc/{parent}/task/{parent}/children").read_bytes().split()))
    except OSError:
        return None


def _writes_our_input(pid: int) -> bool:
    with contextlib.suppress(OSError):  # it has ended, or is another user's
        return os.path.samestat(Path(f"/proc/{pid}/fd/1").stat(), os.fstat(0))
    return False
