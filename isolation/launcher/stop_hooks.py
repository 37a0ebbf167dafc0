"""Pre-stop hooks: runs a command for a container that is being killed, before its processes get the stop signal.

The hook has the container's user, confinement, sandbox and cgroup, and counts as one of its processes. It is not in
the exit log, so an adopted container has none. Times are monotonic. Standard library only: the launcher imports this.
"""

import os
import time
from typing import NamedTuple

from mesos_actor.isolation.launcher.container import Container
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.launcher.spawn import DEFAULT_PATH, spawn
from mesos_actor.protocol.environment import CONTAINER_ID, SANDBOX

MAX_WAIT_S = 5.0
"""The longest time that the stop signal waits for a hook. It also waits at most half the grace period."""


class _Awaited(NamedTuple):
    container: Container
    due_s: float


def hook_of(program: Program) -> Program | None:
    """Return the stop hook of `program`, if it has one. The hook keeps every field that is not replaced here."""
    if program.shortcut is None:
        return None

    env = {name: program.env[name] for name in (CONTAINER_ID, SANDBOX)} | {"PATH": DEFAULT_PATH}
    return program._replace(
        argv=program.shortcut.stop_hook,
        env=env,
        chdir="",
        out=".stop-hook.out",
        err=".stop-hook.err",
        wrapper=[],
        shortcut=None,
        lease=0,
    )


class StopHooks:
    """Tracks the running pre-stop hooks of containers, for which their stop signals wait."""

    def __init__(self) -> None:
        self._by_pid: dict[int, _Awaited] = {}

    def start(self, container: Container, grace_s: float) -> int:
        """Start the container's hook, and return its pid. Changes our working directory. Raises SpawnError."""
        assert container.stop_hook is not None
        pid, report = spawn(container.stop_hook)
        if report >= 0:
            os.close(report)  # its exit status tells of a failure too

        self._by_pid[pid] = _Awaited(container, time.monotonic() + min(MAX_WAIT_S, grace_s / 2))
        return pid

    def take_ended(self, pid: int) -> Container | None:
        """Return the container that has waited for this reaped child, if any."""
        awaited = self._by_pid.pop(pid, None)
        return awaited.container if awaited else None

    def take_overdue(self, now_s: float) -> list[Container]:
        """Return the containers that have waited long enough."""
        pids = [pid for pid, awaited in self._by_pid.items() if awaited.due_s <= now_s]
        return [self._by_pid.pop(pid).container for pid in pids]

    def next_time(self) -> float | None:
        """When the next hook is overdue."""
        return min(awaited.due_s for awaited in self._by_pid.values()) if self._by_pid else None
