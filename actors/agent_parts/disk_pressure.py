"""Disk pressure: while the disk of its work directory is full, the agent frees space and accepts no new tasks.

It first removes old sandboxes, oldest first. If that is not enough, it terminates the container that exceeds its disk
request the most and removes its sandbox, then the next one. Orders to the ports do not wait for the agent's pending
writes, because those writes need the space that the orders free.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ...protocol.ids import Address, ContainerId, local
from ...protocol.messages.containers import (
    CollectGarbage,
    DiskSpace,
    GarbageCollected,
    KillContainer,
    LookAtDisk,
    MeasureSandboxes,
    SandboxSize,
    SandboxSizes,
)
from ...protocol.senders import Sender
from ..actor import Context, handles
from ..conditions import Conditions
from .client_requests import SANDBOX
from .launches import CONTAINERIZER
from .workload import Executor, Workload

DISK = local("disk")
CONDITION = "disk-full"
MEASURE_AGAIN_US = 10_000_000
"""Delay before sandboxes are measured again, when no container was worth terminating."""
MIN_FREED_SHARE = 10
"""A container is terminated only if that frees at least 1/MIN_FREED_SHARE of the missing space."""


class DiskPressure:
    """Tracks whether the disk is full, and the pending requests to free space."""

    def __init__(self, workload: Workload, conditions: Conditions) -> None:
        #: The latest report. An empty `lacking` means that there is enough space.
        self.space = DiskSpace(0, 0)
        self._workload = workload
        self._conditions = conditions
        #: The container that is being terminated to free space.
        self._ending = ContainerId("")
        self._collecting = self._measuring = False
        #: Whether the last collection has found something to remove.
        self._collected = True
        self._not_before_us = 0

    @property
    def full(self) -> bool:
        return bool(self.space.lacking)

    @handles(DiskSpace, sender=Sender.PORT)
    def on_space(self, ctx: Context, _sender: Address, message: DiskSpace) -> None:
        """Record the free space, and take the next step if the disk is full."""
        changed = bool(message.lacking) != self.full
        self.space = message
        if changed and message.lacking:
            self._collecting = self._measuring = False
            self._collected = True
            self._not_before_us = 0
            self._conditions.report(ctx, CONDITION, f"{message.text}; the agent makes room", blocks_launches=True)
        elif not message.lacking:
            self._conditions.clear(ctx, CONDITION)
        if message.lacking:
            self._make_room(ctx)

    def on_refused(self, ctx: Context, text: str) -> None:
        """A launch ran out of space. Assume a full disk until it is measured: further launches would fail too."""
        if not self.full:
            self._conditions.report(ctx, CONDITION, text, blocks_launches=True)
            ctx.send_at_once(DISK, LookAtDisk())

    def _make_room(self, ctx: Context) -> None:
        if self._ending in self._workload.containers or self._collecting or self._measuring:
            return
        if self._collected or self._ending:
            self._ending = ContainerId("")
            self._collecting = True
            wanted_bytes = self.space.free_bytes + self.space.missing_bytes
            in_use = self._workload.sandboxes_in_use()
            ctx.send_at_once(SANDBOX, CollectGarbage(0, in_use, wanted_bytes, self.space.missing_inodes))
        elif ctx.now_us >= self._not_before_us and self._workload.containers:
            self._measuring = True
            sandboxes = tuple((entry.framework_id, name) for name, entry in self._workload.containers.items())
            ctx.send_at_once(DISK, MeasureSandboxes(sandboxes))

    def on_collected(self, message: GarbageCollected) -> None:
        """Old sandboxes were removed. The next DiskSpace shows whether that was enough."""
        if self._collecting:
            self._collecting = False
            self._collected = bool(message.removed)

    @handles(SandboxSizes, sender=Sender.PORT)
    def on_sizes(self, ctx: Context, _sender: Address, message: SandboxSizes) -> None:
        """Terminate the container that has written the most, if the disk is still full."""
        if not self._measuring:
            return
        self._measuring = False
        if not self.full:
            return
        asked = {name: self._requested_bytes(name) for name in self._workload.containers}
        sizes = [size for size in message.sizes if size.container_id in asked]
        missing = self.space.missing_inodes or self.space.missing_bytes
        found = biggest_writer(sizes, asked, self.space.lacking, missing)
        if found is None:
            self._not_before_us = ctx.now_us + MEASURE_AGAIN_US
            text = f"{self.space.text}; the tasks use little of this disk: free some space"
            self._conditions.report(ctx, CONDITION, text, blocks_launches=True)
            return
        self._ending = found.container_id
        text = f"{self.space.text}, and nothing else here had written as much: {found.text}"
        ctx.warn("biggest_writer_ended", container=found.container_id, text=text)
        ctx.send_at_once(CONTAINERIZER, KillContainer(found.container_id, 0, "disk", text))

    def _requested_bytes(self, name: ContainerId) -> int:
        entry = self._workload.containers[name]
        resources = entry.total.now()[0] if isinstance(entry, Executor) else entry.task.resources
        return resources.disk_bytes()


def biggest_writer(
    sizes: Sequence[SandboxSize], requested_bytes: Mapping[ContainerId, int], what: str, missing: int
) -> SandboxSize | None:
    """Return the sandbox that exceeds its disk request the most, or that has the most files if `what` is `inodes`. None
    if terminating its container would not help."""

    def excess(size: SandboxSize) -> int:
        return size.inodes if what == "inodes" else size.used_bytes - requested_bytes.get(size.container_id, 0)

    found = max(sizes, key=excess, default=None)
    return found if found is not None and excess(found) > 0 and excess(found) * MIN_FREED_SHARE >= missing else None
