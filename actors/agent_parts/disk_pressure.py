"""Disk pressure: while the disk of its work directory is full, the agent frees space and accepts no new tasks.

The port `sandbox` decides what goes (protocol/retention.py). It is first asked without the sizes of the running tasks,
which take long to measure. If the caches do not suffice, the tasks are measured, and the port is asked again. Requests
to the ports do not wait for the agent's pending writes, because those writes need the space that the requests free.

A launch can run out of space on a disk that does not count as full. Then the port is asked as well, and if it has made
space, the task is reported as dropped, so that its job launches it again.
"""

from collections.abc import Callable

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.agent_access import default_disk_mib
from mesos_actor.actors.agent_parts.client_requests import SANDBOX
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun, Workload
from mesos_actor.actors.composition import on_event
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, local
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    GarbageCollected,
    KillContainer,
    MakeRoom,
    RoomMade,
)
from mesos_actor.protocol.messages.disk import DiskSpace, LookAtDisk, MeasureSandboxes, SandboxSize, SandboxSizes
from mesos_actor.protocol.resources.bundle import MIB
from mesos_actor.protocol.senders import Sender

DISK = local("disk")
"""The address of the port that watches free disk space."""
CONDITION = "disk-full"
"""The kind of the condition that reports a full disk."""
MEASURE_AGAIN_US = 10_000_000
"""Delay before the next attempt, when nothing was worth deleting or killing."""
LAUNCH_SPACE_FACTOR = 4
"""The most space that launches of unknown size free, as a multiple of `disk_low_bytes`. A larger download takes so
long that the disk is seen to fill, and space is made while the download runs.
"""
MAX_RELAUNCHES = 5
"""The most times that a job's launch gets another chance after running out of space. Some files never fit."""
MAX_RELAUNCHED_JOBS = 100
"""The most jobs whose relaunches after a full disk are counted."""


class DiskPressure:
    """The agent's part that tracks whether its disk is full, and its pending requests to free space. `on_removed` is
    told of removed sandboxes, and `report_failure` ends the task of a failed launch.
    """

    def __init__(
        self,
        settings: AgentSettings,
        workload: Workload,
        conditions: Conditions,
        on_removed: Callable[[Context, tuple[ContainerId, ...]], None],
        report_failure: Callable[[Context, ContainerFailed], None],
        unfetched: Callable[[], tuple[ContainerId, ...]],
    ) -> None:
        #: The latest report. An empty `lacking` means that there is enough space.
        self.space = DiskSpace(0, 0)
        self.low_bytes = settings.disk_low_bytes
        self._settings = settings
        self._workload = workload
        self._conditions = conditions
        self._on_removed = on_removed
        self._report_failure = report_failure
        self._unfetched = unfetched
        #: The request that the port has not answered yet, or for which the tasks are being measured.
        self._request: MakeRoom | None = None
        #: The container that is being terminated to free space.
        self._ending: tuple[FrameworkId, ContainerId] | None = None
        self._is_measuring = False
        self._must_measure = False
        self._sizes: dict[ContainerId, SandboxSize] = {}
        self._not_before_us = 0
        self._freed_us = -1
        self._launch_needs_space = False
        #: The fetches that ran out of space. Their tasks' ends depend on whether space can be made.
        self._failed_fetches: list[ContainerFailed] = []
        self._relaunches: dict[FrameworkId, int] = {}

    @property
    def full(self) -> bool:
        return bool(self.space.lacking)

    @handles(DiskSpace, sender=Sender.PORT)
    def on_space(self, ctx: Context, _sender: Address, message: DiskSpace) -> None:
        """Record the free space, and take the next step if the disk is full."""
        was_full = self.full
        self.space = message
        if not self.full:
            self._ending = None
            self._conditions.clear(ctx, CONDITION)
            return

        if not was_full:
            self._must_measure = False
            self._not_before_us = 0
            self._conditions.report(ctx, CONDITION, f"{message.text}; the agent makes space", blocks_launches=True)
        self._take_next_step(ctx)

    def _take_next_step(self, ctx: Context) -> None:
        is_killing = self._ending is not None and self._ending[1] in self._workload.containers
        if is_killing or self._request is not None or ctx.now_us < self._not_before_us:
            return

        request = self._request_for_full_disk()
        if self._must_measure:
            self._measure(ctx, request)
            return

        if self._ending is not None and self._ending[1] not in self._workload.sandboxes_in_use():
            request = replace(request, discard=(self._ending,))
        self._ending = None
        self._send(ctx, request)

    def _request_for_full_disk(self) -> MakeRoom:
        if self.space.lacking == "inodes":
            return MakeRoom(self.space.free_inodes + self.space.missing_inodes, counts_inodes=True)
        return MakeRoom(self.space.free_bytes + self.space.missing_bytes)

    def _send(self, ctx: Context, request: MakeRoom) -> None:
        self._request = replace(request, keep=self._workload.sandboxes_in_use(), unfetched=self._unfetched())
        ctx.send_at_once(SANDBOX, self._request)

    def _measure(self, ctx: Context, request: MakeRoom) -> None:
        """Measure the running tasks, and then send the request with their sizes."""
        self._request = request
        self._is_measuring = True
        sandboxes = tuple((entry.framework_id, name) for name, entry in self._workload.containers.items())
        ctx.send_at_once(DISK, MeasureSandboxes(sandboxes))

    @on_event("garbage_collected")
    def keep_headroom(self, ctx: Context, collected: GarbageCollected) -> None:
        if collected.headroom_bytes and self._request is None and not self.full:
            self._measure(ctx, MakeRoom(collected.headroom_bytes, is_for_headroom=True))

    @handles(SandboxSizes, sender=Sender.PORT)
    def on_sizes(self, ctx: Context, _sender: Address, message: SandboxSizes) -> None:
        """Ask the port with the running tasks' sizes, if space is still wanted."""
        was_measuring, self._is_measuring = self._is_measuring, False
        request = self._request
        if not was_measuring or request is None:
            return

        if self.full and not request.is_for_launch:
            request = self._request_for_full_disk()
        elif not (request.is_for_launch or request.is_for_headroom):
            self._request = None
            if self._launch_needs_space:
                self._ask_for_launch(ctx)
            return

        self._sizes = {size.container_id: size for size in message.sizes}
        excesses = []
        overuses = []
        for name, size in self._sizes.items():
            if name in self._workload.containers:
                excess, overuse = (
                    (size.inodes, size.inodes - size.settled_inodes)
                    if request.counts_inodes
                    else self._bytes_above(size)
                )
                excesses.append((name, excess))
                if overuse > 0:
                    overuses.append((name, overuse))
        if request.counts_inodes:  # nobody has a share of those, so many modest tasks must not add up to a cause
            overuses = sorted(overuses, key=lambda pair: pair[1])[-1:]
        self._send(ctx, replace(request, excesses=tuple(excesses), overuses=tuple(overuses)))

    @handles(RoomMade, sender=Sender.PORT)
    def on_space_made(self, ctx: Context, _sender: Address, message: RoomMade) -> None:
        """The port has done what it could. The next DiskSpace shows whether that was enough."""
        self._on_removed(ctx, message.removed)
        request, self._request = self._request, None
        if request is None:  # the agent has restarted since
            return

        if message.has_freed:
            self._freed_us = ctx.now_us
        if message.needs_sizes:
            self._measure(ctx, replace(request, discard=()))
            return
        if request.is_for_launch:
            self._end_failed_fetches(ctx)
            ctx.send_at_once(DISK, LookAtDisk())
            return

        # Shrunk caches do not count: a task could refill its own for ever, and so never be measured.
        self._must_measure = not (message.removed or message.to_kill or request.is_for_headroom)
        if self.full and message.to_kill in self._workload.containers and message.to_kill in self._sizes:
            self._kill(ctx, self._sizes[message.to_kill])
        elif self.full and self._must_measure and request.excesses is not None:
            self._not_before_us = ctx.now_us + MEASURE_AGAIN_US
            text = f"{self.space.text}; the tasks use little of this disk: free some space"
            self._conditions.report(ctx, CONDITION, text, blocks_launches=True)

        if self._launch_needs_space:
            self._ask_for_launch(ctx)

    def _kill(self, ctx: Context, writer: SandboxSize) -> None:
        name = writer.container_id
        self._ending = (self._workload.containers[name].framework_id, name)
        text = f"{self.space.text}, and no other task here was as far above its share of the disk: {writer.text}"
        ctx.warn("biggest_writer_ended", container=name, text=text)
        ctx.send_at_once(CONTAINERIZER, KillContainer(name, 0, "disk", text))

    @on_event("container_exited")
    def on_container_exited(self, _ctx: Context, exited: ContainerExited) -> None:
        """Handle a container's exit. A task that has succeeded before its kill arrived keeps its sandbox, like any
        other finished task.
        """
        has_succeeded = exited.exit_status == 0 and not (exited.killed or exited.limitation)
        if has_succeeded and self._ending is not None and self._ending[1] == exited.container_id:
            self._ending = None

    def _bytes_above(self, size: SandboxSize) -> tuple[int, int]:
        """Return how far a running container is above its disk request, and its overuse (protocol/retention.py)."""
        entry = self._workload.containers[size.container_id]
        resources = entry.total.now()[0] if isinstance(entry, Executor) else entry.task.resources
        share_bytes = resources.disk_bytes() or default_disk_mib(resources, self._settings.resources) * MIB
        return size.used_bytes - resources.disk_bytes(), size.used_bytes - max(share_bytes, size.settled_bytes)

    # -- launches ---------------------------------------------------------------------------------------------------

    def on_refused(self, ctx: Context, failure: ContainerFailed) -> None:
        """A launch ran out of space. Assume a full disk until space is made: further launches would fail too. The
        condition is reported before the task's end, which may trigger a relaunch."""
        if not self.full:
            self._conditions.report(ctx, CONDITION, failure.text, blocks_launches=True)

        if failure.reason == "fetch-full":
            self._failed_fetches.append(failure)
        else:
            self._report_failure(ctx, failure)

        self._launch_needs_space = True
        if self._request is None:
            self._ask_for_launch(ctx)

    def _ask_for_launch(self, ctx: Context) -> None:
        entries = (self._workload.containers.get(failure.container_id) for failure in self._failed_fetches)
        # The other members of a group may use the sandbox.
        alone = (entry for entry in entries if isinstance(entry, TaskRun) and not entry.group_container)
        discard = tuple((run.framework_id, run.container_id) for run in alone)
        # A launch that needs more than the least will ask again.
        wanted_bytes = min((failure.wanted_bytes for failure in self._failed_fetches), default=0)
        wanted = wanted_bytes or LAUNCH_SPACE_FACTOR * self.low_bytes
        self._send(ctx, MakeRoom(wanted, is_for_launch=True, discard=discard, is_exact=wanted_bytes > 0))

    def _end_failed_fetches(self, ctx: Context) -> None:
        self._launch_needs_space = False
        failures, self._failed_fetches = self._failed_fetches, []
        counts = dict(self._relaunches)
        for failure in failures:
            run = self._workload.containers.get(failure.container_id)
            if isinstance(run, TaskRun) and self._freed_us >= run.stream.launched_us:
                count = counts.get(run.framework_id, 0)
                if count < MAX_RELAUNCHES:
                    self._relaunches[run.framework_id] = count + 1
                    failure = replace(failure, reason="full")
            self._report_failure(ctx, failure)

        while len(self._relaunches) > MAX_RELAUNCHED_JOBS:
            del self._relaunches[next(iter(self._relaunches))]
