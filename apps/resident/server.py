"""The resident process: a fork server that loads the commands once, and forks a worker for each command that is handed
over.

It never reads from a connection, and opens no key. So no worker finds anything of an earlier command in its memory.
It has no thread, and ends when it is idle, when its installation changes, or when its cgroup runs out of headroom.
"""

import contextlib
import gc
import os
import select
import signal
import socket
import time

from mesos_actor.apps.resident import headroom, peers, programs
from mesos_actor.apps.resident.installation import Installation

IDLE_S = 300.0
"""The time without a command after which the resident exits."""
LOOK_S = 0.5
"""The interval between checks of the headroom in a cgroup with limits."""
UNLIMITED_LOOK_S = 20.0
"""The interval between checks of the headroom in a cgroup without tight limits."""
MAX_WORKERS = 256
"""The most workers at once. Further commands run by themselves."""
_CLOCK_SLACK_NS = 20_000_000
"""The allowance for file times, which are coarser than the clock."""


class Resident:
    """The fork server that preloads the commands, and forks a worker for each. `listener` is bound, and refuses
    connections until `serve` is called.
    """

    def __init__(self, listener: socket.socket, started_ns: int) -> None:
        with peers.own_process() as own:
            self.circumstances = own.circumstances()
        programs.load()
        self._installation = Installation()
        self._is_open = not self._installation.was_changed_between(started_ns - _CLOCK_SLACK_NS, time.time_ns())
        self._listener = listener
        self._links: dict[int, socket.socket] = {}
        """A worker's pid -> its connection, on which we report an end that the worker cannot."""
        self._look_s = UNLIMITED_LOOK_S if headroom.has_headroom(headroom.UNLIMITED) else LOOK_S
        self._used_s = self._looked_s = time.monotonic()
        self._wakeup, self._waker = socket.socketpair()

    def serve(self) -> socket.socket | None:
        """Returns in each worker, with its connection. Returns None in the resident, when that has ended."""
        gc.collect()
        gc.freeze()  # a collection would write to every object, and so copy every page
        self._waker.settimeout(0)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        self._listener.settimeout(0)
        self._listener.listen(MAX_WORKERS)

        while self._is_open:
            readable = self._wait([self._listener])
            self._is_open = self._may_stay()
            if self._is_open and self._listener in readable and (link := self._accept()):
                self._leave_to_worker()
                return link

        self._listener.close()  # those who wait in its queue run their commands themselves
        while self._links:
            self._wait([])
        return None

    def _wait(self, sockets: list[socket.socket]) -> list[socket.socket]:
        """Return those that are readable before the next look, and see to the workers that have ended."""
        readable, _, _ = select.select([self._wakeup, *sockets], [], [], self._look_s)
        if self._wakeup in readable:
            self._wakeup.recv(MAX_WORKERS)
            self._reap()
        return readable

    def _reap(self) -> None:
        while self._links:
            pid, wait_status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
            # A front that has the worker's own report has gone. One that waits for READY takes this for a refusal.
            with self._links.pop(pid) as link, contextlib.suppress(OSError):
                link.send(b"%d" % os.waitstatus_to_exitcode(wait_status), socket.MSG_DONTWAIT)

    def _may_stay(self) -> bool:
        now_s = time.monotonic()
        if now_s - self._looked_s < self._look_s:
            return True
        self._looked_s = now_s
        return now_s - self._used_s < IDLE_S and headroom.has_headroom(headroom.TO_STAY)

    def _accept(self) -> socket.socket | None:
        """Fork a worker for the next front. Returns its connection in the worker, and None in the resident."""
        try:
            link, _ = self._listener.accept()
        except OSError:
            self._is_open = False  # no descriptor is left
            return None

        if len(self._links) >= MAX_WORKERS or not peers.seems_equal(link, self.circumstances):
            link.close()
            return None

        self._used_s = time.monotonic()
        try:
            pid = None if self._installation.has_changed() else os.fork()
        except OSError:
            pid = None  # the process that we occupy is needed

        if pid == 0:
            return link
        if pid is None:
            self._is_open = False
            link.close()
        else:
            self._links[pid] = link
        return None

    def _leave_to_worker(self) -> None:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for resource in (self._listener, self._wakeup, self._waker, *self._links.values()):
            resource.close()
