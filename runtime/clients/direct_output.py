"""Reads a file to which a task has written its output directly, if this machine has that very file.

The file's inode tells it from another of the same name. A time never vouches for a file whose inode is known, but can
speak against it: Slurm's jobs write their files anew in place, and a file system uses inodes again.
"""

import glob
import os
import stat
from pathlib import Path
from typing import cast

from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import DirectOutput
from mesos_actor.protocol.task_state import TaskState
lazy from mesos_actor.protocol.rows.tasks import LocatedTask, TaskRow

CLOCK_SLACK_US = 5_000_000
"""How far a file server's clock may differ from the cluster's, if no note has measured that."""
COARSEST_TIME_US = 1_000_000
"""The coarsest resolution of file times that is allowed for."""
TICK_US = 20_000
"""The largest clock step of a file system that keeps fractions of a second."""
_SEEN_TO_END = (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED)


class OutputElsewhere(NotFound):
    """The error for a task's output file that cannot be read on this machine, or that has other content by now."""

    def __init__(self, task: LocatedTask, direct: DirectOutput, obstacle: str) -> None:
        super().__init__(f"{task['task_id']} has written its output directly to {direct.path}, {obstacle}")


def is_output_of(task: LocatedTask, direct: DirectOutput, found: os.stat_result) -> bool:
    """Whether a local file is the one that the task has opened, and nobody has written it after the task's end."""
    if not _is_same_file(direct, found):
        return False

    written_us = found.st_mtime_ns // 1_000
    launched_us = cast("TaskRow", task).get("launched_us", 0)
    if direct.opened_us and launched_us:
        started_us = launched_us + direct.startup_us
        earliest_us = direct.opened_us - COARSEST_TIME_US
        clock_lead_us = max(0, direct.opened_us - started_us) + _tolerance_us(task, direct, launched_us)
    else:
        earliest_us = (direct.opened_us or launched_us) - CLOCK_SLACK_US
        clock_lead_us = CLOCK_SLACK_US
    is_rewritten = task["state"] in _SEEN_TO_END and written_us > task["updated_us"] + clock_lead_us
    return written_us >= earliest_us and not is_rewritten


def _is_same_file(direct: DirectOutput, found: os.stat_result) -> bool:
    return stat.S_ISREG(found.st_mode) and direct.inode in ("", str(found.st_ino))


def _tolerance_us(task: LocatedTask, direct: DirectOutput, launched_us: int) -> int:
    """How much later than the task's end its own last write can seem. Two clocks drift by less than a thousandth."""
    if direct.opened_us % COARSEST_TIME_US == 0 or direct.opened_us < launched_us - TICK_US:
        return COARSEST_TIME_US
    return min(COARSEST_TIME_US, TICK_US + (task["updated_us"] - launched_us) // 1_000)


def read_direct(
    task: LocatedTask, direct: DirectOutput, offset_bytes: int, length_bytes: int, may_be_shared: bool = False
) -> FileData:
    """Return a part of the file; a negative offset counts from the end. With `may_be_shared`, a write after the task's
    end gives only a warning. Raises OutputElsewhere."""
    try:
        path = Path(os.path.realpath(_locate(direct)))
        _check(task, direct, path, path.stat(), may_be_shared)  # even opening a device can have an effect
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY), "rb") as file:
            found = os.fstat(file.fileno())
            _check(task, direct, path, found, may_be_shared)
            begin = max(0, found.st_size + offset_bytes) if offset_bytes < 0 else offset_bytes
            data = os.pread(file.fileno(), max(0, min(length_bytes, found.st_size - begin)), begin)
    except OSError as error:
        obstacle = f"which cannot be read here: {error.strerror}; look for the file on {task['hostname']}"
        raise OutputElsewhere(task, direct, obstacle) from None

    warning = ""
    if not is_output_of(task, direct, found):
        warning = f"{direct.path} was written after this task's end, so some or all of it is the output of others"
    return FileData(OperationId(""), begin, found.st_size, data, direct=direct, warning=warning)


def _locate(direct: DirectOutput) -> Path:
    """Find the output file, which a later attempt may have moved to a hidden name."""
    path = Path(direct.path)
    if direct.inode in ("", str(path.stat().st_ino)):
        return path
    earlier = path.parent.glob(f".{glob.escape(path.name)}.before-*")
    return next((other for other in earlier if str(other.lstat().st_ino) == direct.inode), path)


def _check(task: LocatedTask, direct: DirectOutput, path: Path, found: os.stat_result, may_be_shared: bool) -> None:
    is_shared = may_be_shared and direct.inode and _is_same_file(direct, found)
    if not (is_shared or is_output_of(task, direct, found)):
        raise OutputElsewhere(task, direct, "but the file of that name here is another one, or was written again since")

    # A task can forge its note, and must not get a private file of the reader into a copy of its output.
    if direct.user_id not in (-1, found.st_uid) and not (direct.inode and _is_public(path, found)):
        raise OutputElsewhere(task, direct, "but that file is not of the task's user; open it yourself")


def _is_public(path: Path, found: os.stat_result) -> bool:
    """Whether everybody can read the file. Most private files are readable by all, and only a folder above them is
    closed.
    """
    return bool(found.st_mode & stat.S_IROTH) and all(folder.stat().st_mode & stat.S_IXOTH for folder in path.parents)
