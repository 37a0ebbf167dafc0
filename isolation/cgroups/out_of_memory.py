"""The policy for a container that runs out of memory: which processes the kernel kills, and whether the task fails.

1. An unattended task is killed as a whole: a pool of processes could wait for a dead member for ever.
2. Otherwise one process is killed: by `Command.oom_kill`, with a terminal, or once a person's session has entered.
3. A session's processes go first (session_scores.py), and their death is no failure of the task.

All state is in the cgroup and in the kernel's log, and so outlasts the agent.
"""

import contextlib
import os
from collections.abc import Sequence

from mesos_actor.isolation.cgroups.events import KernelLog, Victim
from mesos_actor.isolation.cgroups.files import CgroupTotals, counter, read_file, totals_of
from mesos_actor.isolation.cgroups.session_scores import SESSION_SCORES, discount_present_memory
from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.isolation.pipeline.isolator import Ending, Limitation
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.messages.values.commands import OOM_KILLS_TASK, OOM_NOTE
from mesos_actor.protocol.resources.bundle import MIB

OOM_GROUP = "memory.oom.group"
"""The cgroup file that decides whether the OOM killer kills a whole container or one process."""
_ENTERED = "user.mesos-actor.entered"
"""An extended attribute of a cgroup that has had a person's session."""


def explain_kills(directory: str, found: CgroupTotals, victims: Sequence[Victim]) -> Ending:
    """Judge the exit of a container in which processes were killed. `victims` may be incomplete. Raises OSError."""
    victims = victims[-found.oom_kills :]  # any others were in an earlier cgroup of this name
    cause = _cause(directory, found)
    kills_all = int(read_file(f"{directory}/{OOM_GROUP}")) == 1
    if kills_all:
        if found.memory_peak_bytes:
            cause += f", peak {_mib(found.memory_peak_bytes)}"
        if victims:
            cause += f", biggest process {_describe_biggest(victims)}"
        return Ending(Limitation("memory", cause))

    own = [victim for victim in victims if victim.score_adjustment not in SESSION_SCORES]
    text = _kills_text(found.oom_kills, own or victims, cause)
    if own or _ENTERED not in os.listxattr(directory):
        return Ending(Limitation("memory", text))
    if len(victims) >= found.oom_kills:
        return Ending(note=text)
    return Ending(suspected=Limitation("memory", text))


class SessionWatch:
    """Detects the OOM kills in a container during one exec session. Its methods block."""

    def __init__(self) -> None:
        self._directory = ""
        self._kills = 0

    def enter(self, directory: str, command: Command) -> None:
        """Prepare the cgroup of a task with this command for a person's session. Raises OSError."""
        try:
            self._kills = _count_kills(directory)
        except FileNotFoundError:  # a plug-in's cgroup may lack the memory controller
            return

        if command.oom_kill != OOM_KILLS_TASK:
            os.setxattr(directory, _ENTERED, b"1")
            write_file(f"{directory}/{OOM_GROUP}", b"0")
            discount_present_memory(directory)
        self._directory = directory

    def take_notice(self) -> str:
        """Return a sentence about the kills since the last call; empty if there were none."""
        directory = self._directory
        try:
            if not directory or _count_kills(directory) == self._kills:
                return ""
            found = totals_of(directory)
            cause = _cause(directory, found)
        except OSError:  # the task has ended, and its status tells why
            return ""

        count = found.oom_kills - self._kills
        self._kills = found.oom_kills
        with contextlib.closing(KernelLog()) as log:
            victims = log.victims(directory)
        # If the log lacks some, its last entries may be of earlier kills.
        return _kills_text(count, victims[-count:] if len(victims) == found.oom_kills else (), cause)


def _count_kills(directory: str) -> int:
    return counter(read_file(f"{directory}/memory.events"), b"oom_kill")


def _cause(directory: str, found: CgroupTotals) -> str:
    limit = read_file(f"{directory}/memory.max").strip()
    if limit == b"max" or not found.oom_events:
        return "the host has no memory left"
    return f"memory limit of {_mib(int(limit))} exceeded"


def _kills_text(count: int, victims: Sequence[Victim], cause: str) -> str:
    if count == 1:
        what = _describe_biggest(victims) if victims else "a process"
    else:
        what = f"{count} processes, among them {_describe_biggest(victims)}" if victims else f"{count} processes"
    return f"{cause}, {OOM_NOTE} {what}"


def _describe_biggest(victims: Sequence[Victim]) -> str:
    victim = max(victims, key=lambda victim: victim.rss_bytes)
    place = " in a session" if victim.score_adjustment in SESSION_SCORES else ""
    return f"{victim.name!r} (pid {victim.pid}) with {_mib(victim.rss_bytes)}{place}"


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / MIB:.4g} MiB" if size_bytes < 1_000 * MIB else f"{size_bytes / MIB:.0f} MiB"
