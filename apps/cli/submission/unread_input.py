"""Refuses standard input that was redirected to `submit`, since a batch's tasks would silently get an empty one.

Input that `submit` merely inherits is somebody else's, such as the list of a `while read` loop around it. A file is
somebody else's once a part of it was read. A pipe is somebody else's if the process that has started us reads it too.
"""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path

from mesos_actor.apps.cli.output import note
from mesos_actor.apps.cli.submission.task_streams import TaskInput
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime import standard_streams

_NOT_PASSED = "a batch's tasks do not get the standard input of `submit`"
_REFUSAL = (
    f"{_NOT_PASSED}; send a file, as in `--uri FILE --shell -- 'COMMAND <FILE'`, or use `mesos-actor run`; "
    "if the input is not meant for the tasks, add </dev/null"
)


def refuse_unread_input() -> None:
    """Raise InvalidInput if input was meant for the tasks. Call this after everything else has read its input."""
    own_input = TaskInput()
    if own_input.repeatable:
        if own_input.waits() and os.lseek(0, 0, os.SEEK_CUR) == 0:
            raise InvalidInput(_REFUSAL)
    elif own_input.here and stat.S_ISFIFO(os.fstat(0).st_mode):
        _refuse_pipe(own_input)


def _refuse_pipe(own_input: TaskInput) -> None:
    # An empty pipe alone means nothing: ssh and cron give one to every command.
    siblings = _find_siblings()
    if siblings is not None and (any(map(_writes_our_input, siblings)) or own_input.waits()):
        raise InvalidInput(_REFUSAL)
    if own_input.waits():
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
