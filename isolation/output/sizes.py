"""Measures how many bytes a task has written to its standard output and error."""

import contextlib
import os
import re

from mesos_actor.isolation.cgroups.files import read_file
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.output.files import STREAMS, OutputFiles, open_sandbox

MAX_CHILDREN = 4
"""The most children of a task's main process whose redirected output is measured."""
_POSITION = re.compile(rb"pos:\s*(\d+)")


def printed_bytes(sandbox: str, pid: int) -> int:
    """Return the size of a task's standard output and error, with what rotation has dropped. `pid` is the task's main
    process, or 0 after its end."""
    in_sandbox_bytes = sum(stream_bytes(sandbox, stream) for stream in STREAMS)
    return max(in_sandbox_bytes, _redirected_bytes(pid) if pid else 0)


def stream_bytes(sandbox: str, stream: str) -> int:
    """Return the size of one stream in a sandbox, with what rotation has dropped."""
    try:
        if os.access(f"{sandbox}/.{stream}.layout", os.F_OK, follow_symlinks=False):
            with closed_after(open_sandbox(sandbox)) as top:
                return OutputFiles(top, stream).read(0, 0).size_bytes
        return os.lstat(f"{sandbox}/{stream}").st_size
    except OSError:  # the task has removed the file, or its empty sandbox is gone
        return 0


def _redirected_bytes(pid: int) -> int:
    """Return the size of output that is redirected, as Slurm's jobs print to files anywhere. The descriptors' positions
    tell how much, without a question to a file server that may hang. Equal positions count once, because descriptors
    are usually shared.
    """
    pids = [pid]
    with contextlib.suppress(OSError):  # the process has ended
        pids += map(int, read_file(f"/proc/{pid}/task/{pid}/children").split()[:MAX_CHILDREN])

    positions: set[int] = set()
    for process in pids:
        with contextlib.suppress(OSError):
            for descriptor in (1, 2):
                positions.update(map(int, _POSITION.findall(read_file(f"/proc/{process}/fdinfo/{descriptor}"))))
    return sum(positions)
