"""Sets the OOM scores of exec sessions' processes, so that the kernel kills them before the task's own.

The kernel kills the process with the highest sum of its memory, in thousandths of the limit, and its oom_score_adj.
A session's process starts with nearly 1,000, and so goes before the task's own. When the next session enters, what the
process holds is taken off its score. So the victim is the command that has grown since, and not the training in tmux.
"""

import contextlib
import os
from pathlib import Path

from mesos_actor.isolation.cgroups.files import read_file
from mesos_actor.isolation.inside import closed_after
from mesos_actor.runtime.system.memory_use import read_process_memory

SESSION_SCORES = range(997, 0, -10)
"""The oom_score_adj values of sessions' processes, indexed by the per cent of the memory limit that is discounted. In
the kernel's log, only the score marks a session's process. So these avoid the round numbers that systemd, Ray and
Chromium give to processes.
"""
DISCOUNT_PERCENT = 95
"""The part of a process's present memory that is taken off its score. It is less than all, so that the largest process
is killed if none has grown.
"""


def session_score(resident_bytes: int, limit_bytes: int) -> int:
    """Return the oom_score_adj of a session's process that has this much memory when another session enters."""
    return SESSION_SCORES[min(resident_bytes, limit_bytes) * DISCOUNT_PERCENT // limit_bytes]


def discount_present_memory(directory: str) -> None:
    """Set the scores of the processes that earlier sessions have started in this cgroup. Raises OSError."""
    limit = read_file(f"{directory}/memory.max").strip()
    if limit in (b"max", b"0"):
        return

    for pid in map(int, Path(directory, "cgroup.procs").read_bytes().split()):
        # The process may have ended, or hide from an agent that is not root, as ssh-agent does.
        with (
            contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError),
            closed_after(os.open(f"/proc/{pid}/oom_score_adj", os.O_RDWR)) as score,
        ):
            if int(os.read(score, 16)) in SESSION_SCORES:
                memory = read_process_memory(pid)
                os.write(score, b"%d" % session_score(memory.held_bytes + memory.mapped_bytes, int(limit)))
