"""Measures the running tasks of a step on this node, for `sstat`."""

import contextlib
import json
import os
from collections import Counter
from typing import NamedTuple

from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.runtime.system.memory_use import read_process_memory
lazy from mesos_actor.isolation.launcher.process_tree import children_of, descendants_of, read

STEP_NUMBER = "MESOS_ACTOR_SLURM_MEASURED"
"""The variable that holds the number of the step to measure."""


class TaskUsage(NamedTuple):
    """The resources that one task of a step has used, with its descendants."""

    rank: int
    pids: list[int]
    amounts: dict[str, int]
    """By the names in `sstat`'s fields: `CPU` in ms, `Pages` as a count, others in bytes. What is hidden is absent."""


def _read_numbers(path: str) -> dict[str, int]:
    with open(path, errors="replace") as file:
        lines = [line.split() for line in file]
    return {words[0].rstrip(":"): int(words[1]) for words in lines if len(words) > 1 and words[1].isdecimal()}


def _measure_process(pid: int) -> dict[str, int]:
    """Memory is at its peak. The other amounts include the children that the process has reaped. Raises OSError."""
    # See proc_pid_stat(5). The list begins with its third field.
    stat = read(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    status = _read_numbers(f"/proc/{pid}/status")
    amounts = {
        "Pages": sum(map(int, stat[9:11])),
        "CPU": sum(map(int, stat[11:15])) * 1_000 // os.sysconf("SC_CLK_TCK"),
        "RSS": read_process_memory(pid).held_peak_bytes,
        "VMSize": status.get("VmPeak", 0) << 10,
    }

    with contextlib.suppress(PermissionError, FileNotFoundError):  # Landlock hides it, and some kernels lack it
        transferred = _read_numbers(f"/proc/{pid}/io")
        amounts["DiskRead"] = transferred["rchar"]
        amounts["DiskWrite"] = transferred["wchar"]
    return amounts


def _measure_task(rank: int, pid: int) -> TaskUsage:
    pids = [pid, *descendants_of(pid)]
    total: Counter[str] = Counter()
    for member in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            total.update(_measure_process(member))
    return TaskUsage(rank, pids, dict(total))


def main() -> int:
    """In an exec session: print a list of `TaskUsage` as JSON."""
    try:
        with open(sandbox.path_of(f"{sandbox.PIDS}{os.environ[STEP_NUMBER]}")) as file:
            parent, pids = json.load(file)
    except FileNotFoundError, ValueError:  # the step has no tasks here, or not yet
        print("[]")
        return 0

    running = children_of(parent)
    print(json.dumps([_measure_task(int(rank), pid) for rank, pid in pids.items() if pid in running]))
    return 0
