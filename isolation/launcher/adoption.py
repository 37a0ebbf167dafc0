"""Adopts the containers of a previous launcher. They are not our children, so they are tracked by pidfd and /proc.

The exit status is available if the kernel reports it through a pidfd (Linux 6.15) and the new parent reaps the process;
otherwise it is reported as unknown. This module scans all of /proc, which is expensive but needed only after a launcher
was killed. The process that copies a container's output is watched in the same way. Standard library only: the launcher
imports this.

Source: PIDFD_GET_INFO in the kernel's include/uapi/linux/pidfd.h.
"""

import contextlib
import fcntl
import os
import signal
import struct
import time
from collections.abc import Callable

from mesos_actor.isolation.confinement.wait_loops import FAILED
from mesos_actor.isolation.launcher import cgroup_members
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.container import RELAY_KILLED, Container, signal_one
from mesos_actor.isolation.launcher.output_note import has_ended_orderly
from mesos_actor.isolation.launcher.wire import TEXT_DIED_STARTING, TEXT_HOST_RESTARTED, TEXT_LAUNCHER_DIED
from mesos_actor.runtime.system.portable_calls import pidfd_open

_INFO = struct.Struct("=QQ11Ii")
"""The first published `struct pidfd_info`: mask, cgroupid, eleven ids, exit_code."""
_GET_INFO = 3 << 30 | _INFO.size << 16 | 0xFF << 8 | 11
_INFO_EXIT = 1 << 3


def wait_status(descriptor: int) -> int | None:
    """The waitpid-style status of the exited process of a pidfd. None if its parent has not reaped it; retry later.

    Raises OSError if the kernel can never provide the status.
    """
    answer = fcntl.ioctl(descriptor, _GET_INFO, _INFO.pack(_INFO_EXIT, *[0] * 13))
    mask, *_, status = _INFO.unpack(answer)
    return status if mask & _INFO_EXIT else None


LOOK_AGAIN_S = 0.05
"""Interval between scans for an adopted container's processes while it is being killed."""

REAPED_WITHIN_S = 3.0
"""Timeout for the new parent to reap an adopted main process. The exit status is unknown until then, and stays unknown
if the parent never reaps, like process 1 of some containers."""

_WITHOUT_PIDFD_S = 1.0
"""Polling interval for a main process when no descriptor is available for a pidfd."""

_COPIERS_S = 1.0
"""Polling interval for the processes that copy the containers' output."""


class Adoption:
    """Tracks the running containers that a launcher has adopted from its predecessor, and calls `end(container)` when
    one exits.
    """

    def __init__(self, end: Callable[[Container], None], say: Callable[[str], None]) -> None:
        self._end = end
        self._say = say
        self._open: dict[str, Container] = {}
        #: pidfd -> container. The caller polls these descriptors and calls `on_pidfd`.
        self.pidfds: dict[int, Container] = {}
        #: pidfd of an exited, unreaped process -> deadline for reaping.
        self._unreaped: dict[int, float] = {}
        #: Container -> the pidfd of its `copier`, or -1.
        self._copiers: dict[Container, int] = {}
        #: Container whose copier has exited -> deadline for reaping.
        self._unreaped_copiers: dict[Container, float] = {}
        #: Monotonic time of the next scan for processes of terminating containers.
        self.look_again_at: float | None = None

    def adopt(self, containers: list[Container], boots: dict[str, str]) -> None:
        """Watch the `containers` that are still running, and mark the others as exited.

        A container that was about to start and has no processes also counts as exited: it may have run, and running a
        task twice is worse than losing it.
        """
        this_boot = tree.boot_id()
        unplaced = {c.id for c in containers if not c.cgroup}
        families = tree.marked(unplaced) if unplaced else {}
        families |= {c.id: cgroup_members.pids_in(c.cgroup) for c in containers if c.cgroup}
        for container in containers:
            container.adopted = True
            if boots[container.id] not in (this_boot, ""):  # empty: the boot record was damaged
                container.note(TEXT_HOST_RESTARTED)
                self._finish(container)
                continue
            if not container.pid and not self._identify(container, families.get(container.id, [])):
                container.note(TEXT_DIED_STARTING)
                self._finish(container)
                continue
            self._open[container.id] = container
            if not container.main_gone:
                self._watch(container)
                self._watch_copier(container)
            if container.main_gone:
                self._settle(container)

    def _identify(self, container: Container, family: list[int]) -> bool:
        """Find the main process if the previous launcher died after spawning it but before recording its pid."""
        stats = {pid: stat for pid in family if (stat := tree.stat_of(pid)) is not None}
        leaders = [pid for pid, stat in stats.items() if stat.session == pid]
        if not stats:
            return False
        container.pid = min(leaders or stats)
        container.times = (stats[container.pid].start_ticks, stats[container.pid].start_ticks)
        return True

    def _watch(self, container: Container) -> None:
        try:
            container.pidfd = pidfd_open(container.pid)
        except ProcessLookupError:
            self._main_is_gone(container)
            return
        except OSError:
            self._rescan(_WITHOUT_PIDFD_S)
            return
        if self._is_main(container, tree.stat_of(container.pid)):
            self.pidfds[container.pidfd] = container
        else:
            self._main_is_gone(container)

    def _watch_copier(self, container: Container) -> None:
        if container.copier[0]:
            self._copiers[container] = -1
            with contextlib.suppress(OSError):  # then its exit status stays unknown
                self._copiers[container] = pidfd_open(container.copier[0])
            self._check_copier(container)

    def _check_copier(self, container: Container) -> None:
        """Kill a running command whose output nobody copies any more, unless it has closed its streams itself."""
        pid, last_ticks = container.copier
        stat = tree.stat_of(pid)
        if stat is not None and stat.start_ticks <= last_ticks:
            now = time.monotonic()
            if stat.alive or now < self._unreaped_copiers.setdefault(container, now + REAPED_WITHIN_S):
                self._rescan(_COPIERS_S)
                return

        if not self._is_main(container, tree.stat_of(container.pid)):
            return
        if self._take_copiers_code(container) == 0 or has_ended_orderly(container.cwd):
            container.copier = (0, 0)
        else:
            container.output_loss = RELAY_KILLED
            self.signal(container, signal.SIGKILL)

    def _take_copiers_code(self, container: Container) -> int | None:
        """Stop watching the container's copier, and return its exit code if that is known."""
        self._unreaped_copiers.pop(container, None)
        descriptor = self._copiers.pop(container, -1)
        if descriptor < 0:
            return None
        try:
            status = wait_status(descriptor)
        except OSError:
            return None
        finally:
            os.close(descriptor)
        return None if status is None else os.waitstatus_to_exitcode(status)

    def note_copiers_end(self, container: Container) -> None:
        """At a container's end: note if its copier has failed. A runner that outlives its launcher ends with FAILED."""
        code = self._take_copiers_code(container)
        if code and code != FAILED:
            container.output_loss = os.strerror(code) if code > 0 else RELAY_KILLED

    @staticmethod
    def _is_main(container: Container, stat: tree.Stat | None) -> bool:
        return stat is not None and stat.alive and container.times[0] <= stat.start_ticks <= container.times[1]

    def _main_is_gone(self, container: Container) -> None:
        if container.pidfd >= 0:
            self.pidfds.pop(container.pidfd, None)
            self._unreaped.pop(container.pidfd, None)
            os.close(container.pidfd)
            container.pidfd = -1
        container.main_gone = True
        if container.code is None:
            container.note(TEXT_LAUNCHER_DIED)

    def on_pidfd(self, descriptor: int) -> None:
        """Handle the exit of a main process."""
        if descriptor in self.pidfds:
            self._unreaped[descriptor] = time.monotonic() + REAPED_WITHIN_S
            self._read_exit_status(descriptor)

    def _read_exit_status(self, descriptor: int) -> None:
        """Query the exit status. Marks the main process as gone once the status is known or can never be known."""
        try:
            status = wait_status(descriptor)
        except OSError:
            status = None
        else:
            if status is None and time.monotonic() < self._unreaped[descriptor]:
                self._rescan(LOOK_AGAIN_S)
                return
        container = self.pidfds[descriptor]
        if status is not None:
            container.code = os.waitstatus_to_exitcode(status)
        self._main_is_gone(container)
        self._settle(container)

    def on_time(self) -> None:
        """Scan again if a scan is due."""
        if self.look_again_at is None or self.look_again_at > time.monotonic():
            return
        self.look_again_at = None
        for descriptor in list(self._unreaped):
            self._read_exit_status(descriptor)
        for container in list(self._copiers):
            self._check_copier(container)
        for container in list(self._open.values()):
            if container.main_gone:
                self._settle(container)
            elif container.pidfd < 0:
                if self._is_main(container, tree.stat_of(container.pid)):
                    self._rescan(_WITHOUT_PIDFD_S)
                else:
                    self._main_is_gone(container)
                    self._settle(container)

    def _rescan(self, delay_s: float) -> None:
        at = time.monotonic() + delay_s
        self.look_again_at = at if self.look_again_at is None else min(at, self.look_again_at)

    def _settle(self, container: Container) -> None:
        """After the main process exits, mark the container as exited or kill its remaining processes."""
        family = self._family(container)
        if not family:
            self._finish(container)
            return
        if container.is_due():
            self.signal(container, signal.SIGKILL, family)
        self._rescan(LOOK_AGAIN_S)

    def _family(self, container: Container) -> dict[int, tree.Stat]:
        if container.cgroup:
            found = {pid: tree.stat_of(pid) for pid in cgroup_members.pids_in(container.cgroup)}
            return {pid: stat for pid, stat in found.items() if stat is not None and stat.alive}
        family = tree.family_of(container.pid, container.times, container.id)
        return {pid: stat for pid, stat in family.items() if pid not in container.spared}

    def signal(self, container: Container, number: int, family: dict[int, tree.Stat] | None = None) -> None:
        """Signal all processes of the container. `family` has them if they were just looked for."""
        if container.cgroup and number == signal.SIGKILL:
            cgroup_members.kill_all(container.cgroup)
            return
        for pid, stat in (family or self._family(container)).items():
            signal_one(container, pid, stat, number, self._say)

    def _finish(self, container: Container) -> None:
        self._open.pop(container.id, None)
        container.main_gone = True
        self._end(container)
