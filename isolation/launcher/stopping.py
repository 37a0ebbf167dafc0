"""Finds the processes that get a container's stop signal. Standard library only: the launcher imports this.

A server ends its workers itself, so only its main process is signalled. A shell passes no signal on, so the commands
that it runs are signalled with it, unless it runs a script that handles the signal.
"""

import os

from mesos_actor.isolation.launcher import process_tree as tree

SHELLS = (b"sh", b"ash", b"bash", b"dash", b"ksh", b"zsh")
"""The names of the programs that count as shells."""
MAX_HELPERS = 3
"""The most helper processes above a container's command: a terminal's relay, and the waiter and init of a pid
namespace.
"""
MAX_RECEIVERS = 1_000
"""The most processes of a container that are chosen for a signal."""


def receivers(pid: int, number: int) -> dict[int, tree.Stat]:
    """Return the processes to signal in the container whose first process is `pid`, parents first."""
    found: dict[int, tree.Stat] = {}
    waiting = [pid]
    while waiting and len(found) < MAX_RECEIVERS:
        pid = waiting.pop()
        if (stat := tree.stat_of(pid)) is not None and stat.alive:
            found[pid] = stat
            if _is_plain_shell(pid, number):
                waiting += tree.children_of(pid)
    return found


def programs(pid: int, number: int) -> list[int]:
    """Return the processes for a signal that is not meant to end them: the command or, in place of a shell that the
    signal would kill, the programs that it runs. If some handle it, the others, such as `tee`, are spared."""
    found = []
    waiting = [pid]
    for _ in range(MAX_RECEIVERS):
        if not waiting:
            break
        pid = waiting.pop()
        if _is_plain_shell(pid, number, any_line=False) and (children := tree.children_of(pid)):
            waiting += children
        else:
            found.append(pid)
    return [pid for pid in found if _is_in_masks(pid, number, b"SigCgt")] or found


def helpers_and_command(pid: int) -> tuple[dict[int, tree.Stat], int]:
    """Return the forks of the launcher that stand between a container's first process and its command, and
    the command.
    """
    helpers: dict[int, tree.Stat] = {}
    while len(helpers) < MAX_HELPERS and (stat := tree.stat_of(pid)) is not None and not stat.has_executed:
        if not (children := tree.children_of(pid)):
            break
        helpers[pid] = stat
        pid = children[0]  # the later ones are orphans that init has adopted
    return helpers, pid


def is_any_alive(processes: dict[int, tree.Stat]) -> bool:
    """Return whether one of these processes still runs."""
    return any(
        (now := tree.stat_of(pid)) is not None and now.alive and now.start_ticks == stat.start_ticks
        for pid, stat in processes.items()
    )


def _is_plain_shell(pid: int, number: int, any_line: bool = True) -> bool:
    """Whether the process is a shell without a trap for the signal or, with `any_line`, one that runs a line."""
    try:
        program, *arguments = tree.read(f"/proc/{pid}/cmdline", 256).split(b"\0")
        if os.path.basename(program) not in SHELLS:  # noqa: PTH119
            return False
        if any_line and any(word.startswith(b"-") and word.endswith(b"c") for word in arguments[:2]):
            return True
        return not _is_in_masks(pid, number, b"SigCgt", b"SigIgn")
    except OSError:
        return False  # it has just exited


def _is_in_masks(pid: int, number: int, *keys: bytes) -> bool:
    try:
        status = tree.read(f"/proc/{pid}/status")
        return any(int(status.partition(b"\n%b:" % key)[2].split()[0], 16) >> number - 1 & 1 for key in keys)
    except OSError, IndexError:
        return False  # it has just exited
