"""Runs the daily backup while this master leads, and reports its failure as a condition.

A child process does the work, so that neither a large history nor a directory on a dead file server holds up the
leader. The directory alone says which days are done, so a restart or a change of leader has nothing to recover.
"""

import subprocess
import sys
from collections.abc import Callable

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.history import DAY_US
from mesos_actor.protocol.ports import Outlet

TICK_US = 2 * SECOND_US
"""The interval at which the port checks its child process, and whether a backup is due."""
RETRY_US = 300 * SECOND_US
"""The least time between the starts of a failed backup and its retry."""
TIME_LIMIT_US = 3_600 * SECOND_US
"""The longest that a backup may take."""
MAX_PROBLEM_CHARS = 400
"""The most characters in the report of a failed backup."""
PROGRAM = (sys.executable, "-P", "-m", f"{__package__}.daily")
"""The command line of the child process that writes a backup."""


class BackupPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that are passed to the child process that writes the daily backup."""

    master: str
    """`host:port` of this master."""
    key_dir: str
    """Empty: the cluster has no keys."""
    directory: str
    count: int
    """How many backups are kept."""
    low_bytes: int
    """The free space that a backup must leave, since the registry may be on the same disk."""


class BackupPort:
    """A master's port that runs the daily backup, in at most one child process. `wall_us` reads the clock by which that
    process names its file.
    """

    def __init__(self, plan: Callable[[], BackupPlan], leads: Callable[[], bool], wall_us: Callable[[], int]) -> None:
        self._plan = plan
        self._leads = leads
        self._wall_us = wall_us
        self._child: subprocess.Popen[bytes] | None = None
        self._started_us = 0
        self._started_day = -1
        self._problem = ""
        self._is_closed = False

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        outlet.call_later(TICK_US, self._tick)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        """This port takes no requests. A master that has just stopped leading refuses a report, which does no harm."""

    def close(self) -> None:
        self._is_closed = True
        if self._child is not None:
            self._child.kill()

    def _tick(self) -> None:
        if self._is_closed:
            return
        self._outlet.call_later(TICK_US, self._tick)

        if self._child is not None:
            self._check(self._child)
        elif self._leads() and self._is_due():
            self._start_child()
        if self._problem:
            self._report()  # at each tick, because a new term begins without conditions

    def _is_due(self) -> bool:
        if self._problem:
            return self._outlet.now_us() - self._started_us >= RETRY_US
        return self._wall_us() // DAY_US != self._started_day

    def _start_child(self) -> None:
        self._started_us = self._outlet.now_us()
        self._started_day = self._wall_us() // DAY_US
        command = [*PROGRAM, msgspec.json.encode(self._plan()).decode()]
        try:
            self._child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        except OSError as error:
            self._fail(f"the backup process does not start: {error.strerror}")

    def _check(self, child: subprocess.Popen[bytes]) -> None:
        is_overdue = self._outlet.now_us() - self._started_us >= TIME_LIMIT_US
        if child.poll() is None:
            if is_overdue:
                child.kill()
                self._fail("the backup has not ended within an hour")
            return

        self._child = None
        line = child.communicate()[0].decode(errors="replace").strip()
        if child.returncode == 0:
            self._outlet.log("backup_done", file=line)
            self._problem = ""
            self._report()
        elif not (is_overdue and self._problem):
            self._fail(line or f"the backup process ended with status {child.returncode}")

    def _fail(self, cause: str) -> None:
        problem = f"the daily backup to {self._plan().directory} failed: {cause}"[:MAX_PROBLEM_CHARS]
        if problem != self._problem:
            self._outlet.log("backup_failed", "error", text=problem)
        self._problem = problem

    def _report(self) -> None:
        if self._leads():
            self._outlet.send(local("master"), ReportCondition(f"backup of {self._plan().master}", self._problem))
