"""Handles a full disk on a replica: new work is refused, and failed writes are retried."""

from collections.abc import Callable

from msgspec.structs import replace

from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.disk import DiskSpace
from mesos_actor.protocol.messages.raft import Appended
from mesos_actor.protocol.messages.registry import NEW_WORK
from mesos_actor.raft.replica import Replica
from mesos_actor.raft.slow_disks import SyncTimer

RETRY_US = 200_000
"""The pause before a write that failed on a full disk is tried again."""
STEP_DOWN_US = 1_000_000
"""How long a leader with peers may be unable to write before it steps down."""


class DiskStatus:
    """The status of one replica's disk. `now_us` returns the current time."""

    def __init__(self, now_us: Callable[[], int]) -> None:
        self._now_us = now_us
        #: Why space is low (empty if it is not), and since when.
        self.text = ""
        self.since_us = 0
        #: Since when writes have been failing, and why; 0: the last write succeeded.
        self.blocked_since_us = 0
        self._blocked_by = ""
        #: The error text while the file system is read-only, even if no write was attempted.
        self.read_only = ""
        self.syncs = SyncTimer()

    def record_space(self, space: DiskSpace) -> bool:
        """Record a disk space report. Returns whether the disk has just become full."""
        became_full = bool(space.lacking) and not self.text
        if became_full:
            self.since_us = self._now_us()
        if bool(space.lacking) != bool(self.text):
            self.text = space.text if space.lacking else ""
        return became_full

    def on_disk(self, report: DiskSpace | ReportCondition, replica: Replica, log: Callable[..., None]) -> None:
        """Handle a report that the disk is full, read-only or healthy again. On a new problem a leader transfers
        leadership once; if the new leader's disk is also full, it continues on its reserve."""
        if isinstance(report, ReportCondition):
            if report.kind != "disk-read-only":
                log("unexpected_condition", "warning", kind=report.kind)
                return
            self.read_only = report.text
            self.since_us = self._now_us()
            event = "registry_disk_read_only"
            lacks = bool(report.text)
        else:
            event = "registry_disk_full"
            lacks = self.record_space(report)
        if lacks:
            log(event, "warning", text=report.text)
            if replica.engine.leads and replica.engine.others:
                refusal = replica.leadership.transfer("")
                log("registry_hands_over", text=refusal or "another master is asked to lead")

    def record_failure(self, text: str) -> bool:
        """Record a write that failed with reason `text`. Returns whether it is the first failure in a row."""
        self._blocked_by = text
        first = not self.blocked_since_us
        self.blocked_since_us = self.blocked_since_us or self._now_us()
        self.since_us = self.since_us if self.text else self.blocked_since_us
        return first

    def must_step_down(self) -> bool:
        """Whether writes have been failing for too long to remain leader."""
        return bool(self.blocked_since_us) and self._now_us() - self.blocked_since_us >= STEP_DOWN_US

    def refusal(self, command: Message) -> str:
        """Why `command` cannot be written now; empty if it may be tried."""
        if self.blocked_since_us or self.read_only:
            return f"This master can keep nothing now: {self.read_only or self._blocked_by}"
        if self.text and isinstance(command, NEW_WORK):
            return f"This master takes nothing new: {self.text}; free some space on it"
        return ""

    @property
    def condition(self) -> str:
        """The disk problem to report to operators; empty if none."""
        if self.blocked_since_us or self.read_only:
            return f"nothing can be kept: {self.read_only or self._blocked_by}"
        return self.text

    def with_disk_status(self, message: Message) -> Message:
        """Return `message`, with the disk's problem and speed if it is an answer to the leader."""
        if type(message) is Appended:
            return replace(message, disk_problem=self.condition, syncs=self.syncs.window.timings)
        return message
