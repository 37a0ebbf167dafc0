"""The `disk` port: monitors free space in the work directory's file system, and measures sandboxes.

It polls statvfs (about a microsecond) more often when free space falls faster, and notifies the agent when the disk
fills up or recovers. It also manages the process's disk reserve (runtime/storage/reserve.py): the reserve is kept full
while there is space and released gradually when there is none, so that records, including the launcher's, can still be
written.
"""

import contextlib
import os
from collections.abc import Callable, Mapping
from pathlib import Path

from mesos_actor.isolation.checkpoint_links import find_link
from mesos_actor.isolation.disk.fullness import FULL_LOOK_S, LOW_SHARE, Lacking, Space, lacking, next_look_s
from mesos_actor.isolation.disk.limit import shown_name, shown_size
from mesos_actor.isolation.disk.usage import DiskUsage, Look, LoopSchedule, Round, ScanTarget, Schedule
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.disk import DiskSpace, LookAtDisk, MeasureSandboxes, SandboxSize, SandboxSizes
from mesos_actor.protocol.ports import Outlet, TimerHandle
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.storage.reserve import Reserve, is_full, remedy
from mesos_actor.runtime.system import syscalls

RESERVE_AGAIN_S = 60.0
"""Interval between attempts to refill the reserve."""
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((MeasureSandboxes, LookAtDisk), Sender.PORT)
"""The messages that this port accepts, and who may send each."""
_witnesses: dict[int, int] = {}
"""Device -> a descriptor that reports every failed write there since `keep_write_errors`."""


def keep_write_errors(directory: Path) -> None:
    """Call this before a syncfs whose error is ignored, so that `sync_file_system` still raises that error. Linux does
    not repeat it for a descriptor that is opened later. Raises OSError."""
    device = directory.stat().st_dev
    if device not in _witnesses:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        if _witnesses.setdefault(device, descriptor) != descriptor:  # another thread was first
            os.close(descriptor)


def sync_file_system(path: Path) -> None:
    """Call syncfs(2) once instead of waiting for an fsync of thousands of files. Raises OSError."""
    with closed_after(os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)) as descriptor:
        syscalls.sync_file_system(descriptor)
    if (witness := _witnesses.get(path.stat().st_dev)) is not None:
        syscalls.sync_file_system(witness)


def space_of(path: Path) -> Space:
    """Return the space of the file system that holds `path`. Raises OSError."""
    found = os.statvfs(path)
    unit = found.f_frsize
    return Space(found.f_blocks * unit, found.f_bavail * unit, found.f_files, found.f_favail)


class DiskSpacePort:
    """The port (I/O adapter) that monitors a disk's free space, and notifies the local mailboxes in `low_bytes`. For
    each, the disk is full when less than its number of bytes is free (on a small disk, a twentieth of its size).
    """

    def __init__(
        self,
        work_dir: Path,
        reserve: Reserve,
        low_bytes: Mapping[Address, int],
        *,
        space: Callable[[Path], Space] = space_of,
        is_full: Callable[[Path], bool] = is_full,
        schedule: Callable[[], Schedule] = LoopSchedule,
    ) -> None:
        self._work_dir = work_dir.absolute()
        self._reserve = reserve
        self.low_bytes = low_bytes
        self.download_bytes: Callable[[Path], int] = lambda _sandbox: 0
        """Returns the size of a sandbox's download, which counts for it although it is outside."""
        self._space = space
        self._is_full = is_full
        self._new_schedule = schedule
        self._lacking: dict[Address, Lacking] = {}
        #: Whether a write failed for lack of space and none has succeeded since; whether a reply is due.
        self._refused = self._asked = False
        self._timer: TimerHandle | None = None
        self._round: Round | None = None
        self._closed = self._read_only = False

    def start(self, outlet: Outlet) -> None:
        """Start monitoring. Raises OSError if the work directory cannot be queried."""
        self._outlet = outlet
        self._schedule = self._new_schedule()
        self._last = self._space(self._work_dir)
        self._last_s = self._schedule.now_s()
        self._reserve_s = self._last_s
        self._reserve_whole = self._reserve.allocate()
        self._check()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, MeasureSandboxes):
            self._measure(sender, message)
        elif isinstance(message, LookAtDisk):
            self._refused = self._asked = True
            if self._timer is not None:
                self._timer.cancel()
            self._check()

    def close(self) -> None:
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._schedule.close()
        if self._round is not None:
            self._round.close()

    # -- the file system --------------------------------------------------------------------------------------------

    def _check(self) -> None:
        if self._closed:
            return
        wait_s = FULL_LOOK_S
        try:
            now = self._space(self._work_dir)
            now_s = self._schedule.now_s()
        except OSError as error:
            self._outlet.log("disk_not_looked_at", "warning", path=str(self._work_dir), error=str(error))
            wait_s = RESERVE_AGAIN_S
        else:
            self._refused = self._refused and self._is_full(self._work_dir)
            for listener in self.low_bytes:
                self._report_space(listener, now)
            self._asked = False
            if not any(self._lacking.values()):
                self._keep_reserve(now_s)
                wait_s = next_look_s(now, self._last, max(now_s - self._last_s, 0.001), max(self.low_bytes.values()))
            elif self._refused or not (now.free_bytes and (now.free_inodes or not now.inodes)):
                # Besides our store, the launcher needs space to record task exits.
                self._release_reserve()
                self._reserve_s = now_s + RESERVE_AGAIN_S  # do not take the released space back immediately
            self._last = now
            self._last_s = now_s
        self._report_read_only(self._reserve.read_only)
        self._timer = self._outlet.call_later(int(wait_s * 1_000_000), self._check)

    def _report_space(self, listener: Address, now: Space) -> None:
        was = self._lacking.get(listener, "")
        what, missing = lacking(now, self.low_bytes[listener], was)
        if self._refused and not what:
            what = "space"
            # The space left under a quota is not reported.
            missing = min(now.free_bytes // LOW_SHARE, self.low_bytes[listener])
        self._lacking[listener] = what
        if what or was or self._asked:
            self._outlet.send(listener, _space_report(self._work_dir, now, what, missing))

    def _report_read_only(self, read_only: bool) -> None:
        if read_only != self._read_only:
            self._read_only = read_only
            text = f"{self._work_dir}: {remedy(read_only)}" if read_only else ""
            for listener in self.low_bytes:
                self._outlet.send(listener, ReportCondition("disk-read-only", text, blocks_launches=True))

    def _release_reserve(self) -> None:
        if self._reserve.give_up():
            self._reserve_whole = False
            self._outlet.log("reserve_given_up", "warning", pieces_left=self._reserve.pieces)

    def _keep_reserve(self, now_s: float) -> None:
        """Refill the reserve. The store may also have released part of it."""
        if now_s - self._reserve_s < (RESERVE_AGAIN_S if self._reserve_whole else 1.0):
            return
        self._reserve_s = now_s
        self._reserve_whole = self._reserve.allocate()

    # -- sandboxes --------------------------------------------------------------------------------------------------

    def _measure(self, sender: Address, message: MeasureSandboxes) -> None:
        """Measure sandboxes. Requests do not overlap, because the agent waits for each reply."""
        if self._round is not None:
            return
        sandboxes: dict[ContainerId, str] = {}
        for framework_id, container_id in message.containers:
            with contextlib.suppress(InvalidInput):  # an invalid id has no sandbox
                sandboxes[container_id] = sandbox_of(self._work_dir, framework_id, container_id)
        usages: dict[ContainerId, DiskUsage] = {}

        def on_look(look: Look) -> None:
            name, usage = look
            usages[name] = usages[name] + usage if name in usages else usage

        def on_done() -> None:
            self._round = None
            sizes = (_size(name, usage, self.download_bytes(Path(sandboxes[name]))) for name, usage in usages.items())
            self._outlet.send(sender, SandboxSizes(tuple(sizes)))

        targets = [ScanTarget(name, sandbox, 0) for name, sandbox in sandboxes.items()]
        links = {name: find_link(sandbox) for name, sandbox in sandboxes.items()}
        targets += (ScanTarget(name, link.directory, 0) for name, link in links.items() if link is not None)
        self._round = Round(targets)
        self._round.run(self._schedule, on_look, on_done)


def _size(container_id: ContainerId, usage: DiskUsage, download_bytes: int) -> SandboxSize:
    where = f", {shown_size(usage.biggest_bytes)} of it in its directory {shown_name(usage.biggest)}"
    files = f" in {usage.entries} files" if usage.entries else ""
    text = shown_size(usage.used_bytes) + files + (where if usage.biggest_bytes else "")
    text += f", and more that cannot be measured, because {usage.incomplete}" if usage.incomplete else ""
    text += f", and a download of {shown_size(download_bytes)}" if download_bytes else ""
    used_bytes = usage.used_bytes + download_bytes
    return SandboxSize(container_id, used_bytes, usage.entries, text, usage.settled_bytes, usage.settled_entries)


def _space_report(work_dir: Path, now: Space, what: Lacking, missing: int) -> DiskSpace:
    if what == "inodes":
        text = f"the disk of {work_dir} is full: {now.free_inodes} of {now.inodes} inodes are free"
        return DiskSpace(now.free_bytes, 0, what, missing, text, now.free_inodes)
    state = "is full" if what else "has space again"
    text = f"the disk of {work_dir} {state}: {shown_size(now.free_bytes)} of {shown_size(now.size_bytes)} are free"
    return DiskSpace(now.free_bytes, missing, what, 0, text)
