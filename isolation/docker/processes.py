"""Inspects and kills a Docker container's processes on the host, without asking the engine."""

from contextlib import suppress
from pathlib import Path
from signal import SIGKILL

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.process_tree import stat_of
from mesos_actor.runtime.system.portable_calls import pidfd_open, pidfd_send_signal


def is_in_container(pid: int, engine_id: str) -> bool:
    """Whether the process belongs to the container. Always false if the engine is in another pid namespace."""
    try:
        return engine_id in Path(f"/proc/{pid}/cgroup").read_text()
    except OSError:
        return False


def runs_in_container(pid: int, engine_id: str) -> bool:
    """Like `is_in_container`, but false for a process that has ended and that nobody has reaped."""
    stat = stat_of(pid)
    return stat is not None and stat.alive and is_in_container(pid, engine_id)


def kill_container(pid: int, engine_id: str) -> None:
    """Kill the container with this process 1, if the agent may do so and the container still runs."""
    with suppress(OSError), closed_after(pidfd_open(pid)) as pidfd:
        if is_in_container(pid, engine_id):
            pidfd_send_signal(pidfd, SIGKILL)
