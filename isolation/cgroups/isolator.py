"""The isolator that gives each container a cgroup, applies its resource requests and limits, and reports its usage.

The cgroup is created with its limits before the launch, and the launcher's child joins it before exec. It remains until
the agent acknowledges the exit, so the cause of a kill can still be read, even after an agent restart. Kernel events
(events.py) are logged as they arrive.

A team's cgroup gets the CPU weight of its containers' requests together. A container's weight is at least that of 0.01
`cpus`, and its weight on a disk is 100; below its team's cgroup, many tiny ones get no more than one large one.

Mesos: src/slave/containerizer/mesos/isolators/cgroups2/ (cgroups2.cpp; controllers/cpu.cpp, memory.cpp).
"""

import asyncio
import contextlib
import functools
import threading
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupError
from mesos_actor.isolation.cgroups.events import CgroupEvents, KernelLog, OomKilled
from mesos_actor.isolation.cgroups.files import CgroupTotals, activity_of
from mesos_actor.isolation.cgroups.limits import (
    MEM_MIN_BYTES,
    MILLICPUS_PER_WEIGHT,
    WEIGHT_MAX,
    DeviceLimit,
    Limits,
    Write,
    weight_of,
    writes_of,
)
from mesos_actor.isolation.cgroups.out_of_memory import OOM_GROUP, explain_kills
from mesos_actor.isolation.cgroups.samples import read_last_peak, take_sample
from mesos_actor.isolation.cgroups.tree import CgroupTree, team_key
from mesos_actor.isolation.disk.block_device import Disk, NoDisk, disk_for, disk_of
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution, Ending, IsolatorContext, IsolatorError
from mesos_actor.isolation.pipeline.peaks import Sample
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import UNLIMITED, HugePages, Statistics
from mesos_actor.protocol.messages.values.commands import OOM_KILLS_TASK
from mesos_actor.protocol.validation.team_limits import default_pids


class TeamWeightsIsolator(BaseIsolator):
    """The isolator that gives each team's cgroup the CPU weight of its containers' requests together. Runs after the
    isolator that creates the cgroups. Logs `team_weight_not_set` if a write fails.
    """

    name = "team-weights"

    def __init__(self, tree: CgroupTree) -> None:
        self._tree = tree
        self._lock = threading.Lock()
        #: The team and the requested millicpus of each container that has not ended, and each team's sum.
        self._requests: dict[ContainerId, tuple[str, int]] = {}
        self._sums: Counter[str] = Counter()
        self._largest_milli = 0

    def start(self, watch: IsolatorContext) -> None:
        self._watch = watch
        self._loop = asyncio.get_running_loop()

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        self.update(launch.container_id, launch)
        return Contribution()

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        if team := self._tree.team_of(container_id):
            self._set(container_id, team, weighted_millicpus(launch))

    def started(self, container_id: ContainerId, pid: int) -> None:
        """After a restart, take a running container's request from its weight."""
        if container_id not in self._requests and (team := self._tree.team_of(container_id)):
            try:
                self._set(container_id, team, self._tree.of(container_id).node.cpu.weight * MILLICPUS_PER_WEIGHT)
            except OSError as error:
                self._watch.log("team_weight_not_set", level="warning", team=team, text=str(error))

    def ended(self, container_id: ContainerId) -> Ending:
        self.cleanup(container_id)
        return Ending()

    def cleanup(self, container_id: ContainerId) -> None:
        with self._lock:
            if (request := self._requests.pop(container_id, None)) is not None:
                self._add(request[0], -request[1])

    def _set(self, container_id: ContainerId, team: str, request_milli: int) -> None:
        with self._lock:
            _, before_milli = self._requests.get(container_id, (team, 0))
            self._requests[container_id] = (team, request_milli)
            self._add(team, request_milli - before_milli)

    def _add(self, team: str, change_milli: int) -> None:
        self._sums[team] += change_milli
        if not self._sums[team]:
            del self._sums[team]
        # Above the highest weight, all teams' weights are scaled down, which keeps their ratios.
        largest_milli = max((WEIGHT_MAX * MILLICPUS_PER_WEIGHT, *self._sums.values()))
        changed = {team} if largest_milli == self._largest_milli else {team, *self._sums}
        self._largest_milli = largest_milli
        for change in changed:
            self._write(change)

    def _write(self, team: str) -> None:
        weight = weight_of(self._sums[team] * WEIGHT_MAX * MILLICPUS_PER_WEIGHT // self._largest_milli)
        cgroup = self._tree.of_team(team)
        try:
            cgroup.apply((Write("cpu", "cpu.weight", str(weight)),))
        except CgroupError as error:
            if cgroup.exists():
                text = str(error)
                self._loop.call_soon_threadsafe(
                    lambda: self._watch.log("team_weight_not_set", level="warning", team=team, text=text)
                )


def weighted_millicpus(launch: LaunchContainer) -> int:
    """The request that gives a container its CPU weight. Revocable cpus have none."""
    return (launch.resources - launch.resources.revocable()).millicpus()


WATCH_AFTER_S = 1.0
"""Age at which a container starts being watched for events. Most exit sooner and are not worth two inotify
watches."""

CLEANUP_S = 10.0
"""Timeout for destroying one container's cgroup. A failure is reported and retried later."""


class CgroupIsolator(BaseIsolator):
    """The isolator that gives each container a cgroup with its limits. `pids_limit` is the default process limit.
    `sandboxes` identifies the disk for I/O limits when the container's own sandbox is no longer known.

    The tree must belong to this agent alone: anything in it that belongs to no container is killed.
    """

    name = "cgroups"
    keeps_limits = True
    measures = True

    def __init__(
        self,
        tree: CgroupTree,
        pids_limit: int = UNLIMITED,
        sandboxes: str = "/",
        find_disk: Callable[[str], Disk] = disk_of,
    ) -> None:
        self._tree = tree
        self._pids_limit = pids_limit
        self._sandboxes = sandboxes
        self._find_disk = find_disk
        #: All recently started containers that are not watched yet.
        self._unwatched: dict[ContainerId, None] = {}
        self._log = KernelLog()
        #: Each container's last sample, which holds while the container is idle and no limits are updated.
        self._samples: dict[ContainerId, tuple[object, Sample]] = {}
        self._updates = 0

    def start(self, watch: IsolatorContext) -> None:
        """Raises CgroupError when this user has too many inotify instances."""
        self._watch = watch
        self._events = CgroupEvents()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._events.fileno(), self._read_events)

    def close(self) -> None:
        self._unwatched.clear()
        if self._events.fileno() >= 0:
            self._loop.remove_reader(self._events.fileno())  # does nothing if the loop is closed
        self._events.close()
        self._log.close()

    # -- launching and limits ---------------------------------------------------------------------------------------

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        limits = limits_of(launch, self._pids_limit, self._disk(launch, sandbox))
        if launch.is_of_a_team and "hugetlb" in self._tree.controllers:
            limits = without_other_huge_pages(limits, _page_sizes_bytes())
        writes = _writes(limits)
        self._check_controllers(writes)
        try:
            cgroup = self._create(launch, writes)
        except CgroupError as error:
            raise IsolatorError("spawn", f"limits: {error}") from None
        return Contribution(cgroup=cgroup.procs_path)

    def _disk(self, launch: LaunchContainer, path: str) -> Disk | None:
        """The disk that holds `path`, if the launch has I/O limits. Raises IsolatorError."""
        try:
            return disk_for(launch.limits, path, self._find_disk)
        except NoDisk as error:
            raise IsolatorError("spawn", str(error)) from None

    def started(self, container_id: ContainerId, pid: int) -> None:
        """Watch the container after WATCH_AFTER_S. If it exits sooner, its files are read at the exit."""
        if not self._unwatched:
            self._loop.call_later(WATCH_AFTER_S, self._watch_all)
        self._unwatched[container_id] = None

    def _watch_all(self) -> None:
        unwatched, self._unwatched = self._unwatched, {}
        for container_id in unwatched:
            cgroup = self._tree.of(container_id)
            try:
                if cgroup.exists():
                    self._events.watch(cgroup)
            except CgroupError as error:
                # The files are still read at the exit, so the events are only delayed.
                self._warn("cgroup_not_watched", container=container_id, error=str(error))

    def _create(self, launch: LaunchContainer, writes: tuple[Write, ...]) -> Cgroup:
        team = team_key(launch.team_name) if launch.team_name else ""
        try:
            return self._tree.create(launch.container_id, writes, team=team)
        except CgroupError:
            left = self._tree.of(launch.container_id)
            if not left.exists() or left.is_populated():
                raise
            self._tree.destroy(left, 1.0)  # left by an agent that died after preparing this launch
            return self._tree.create(launch.container_id, writes, team=team)

    def _check_controllers(self, writes: tuple[Write, ...]) -> None:
        absent = sorted({write.controller for write in writes}.difference(self._tree.controllers))
        if absent:
            raise IsolatorError(
                "spawn",
                f"limits: the cgroup controllers {', '.join(absent)} are not available on this agent; leave out what "
                "needs them, or enable them in the cgroup above it",
            )

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        cgroup = self._tree.of(container_id)
        if not cgroup.exists():
            return
        writes = writes_of(limits_of(launch, self._pids_limit, self._disk(launch, self._sandboxes)))
        self._check_controllers(writes)
        try:
            # What is killed was chosen at the launch, or by a session since.
            writes = tuple(write for write in writes if write.file != OOM_GROUP and not self._would_kill(cgroup, write))
            cgroup.apply(writes)
            self._updates += 1
        except CgroupError as error:
            raise IsolatorError("spawn", f"limits: {error}") from None

    def _would_kill(self, cgroup: Cgroup, write: Write) -> bool:
        """Whether the write lowers the memory limit below current usage, which would kill the container. In that case
        only the request is lowered, as in Mesos (memory.cpp `update`)."""
        if write.file != "memory.max" or write.content == "max":
            return False
        usage = cgroup.usage()
        if usage is None or usage.memory_bytes is None or usage.memory_bytes < int(write.content):
            return False
        self._warn(
            "memory_limit_not_lowered",
            container=cgroup.name,
            in_use_bytes=usage.memory_bytes,
            limit_bytes=int(write.content),
        )
        return True

    # -- usage ------------------------------------------------------------------------------------------------------

    def measure(self, pids: Mapping[ContainerId, int], now_us: int) -> list[Sample]:
        samples = []
        for container_id in pids:
            with contextlib.suppress(CgroupError, OSError):  # the cgroup was just removed
                samples.append(self._sample(container_id, now_us))
        return samples

    def _sample(self, container_id: ContainerId, now_us: int) -> Sample:
        cgroup = self._tree.of(container_id)
        activity = (self._updates, activity_of(cgroup.directory))
        last_activity, sample = self._samples.get(container_id, (None, None))
        if sample is None or activity != last_activity:
            sample = take_sample(cgroup, now_us)
            self._samples[container_id] = (activity, sample)
            if not cgroup.exists():  # its cleanup has overtaken us
                self._samples.pop(container_id, None)
        return Sample(replace(sample.usage, timestamp_us=now_us), sample.reading)

    # -- finishing --------------------------------------------------------------------------------------------------

    def ended(self, container_id: ContainerId) -> Ending:
        self._unwatched.pop(container_id, None)
        self._events.unwatch(container_id)
        try:
            cgroup = self._tree.of(container_id)
            found = cgroup.totals()
            if found is None:
                return Ending()
            peak = read_last_peak(cgroup, found)
            ending = Ending()
            if found.oom_kills:
                ending = explain_kills(cgroup.directory, found, self._log.victims(cgroup.directory))
            note = ""
            if found.pids_max_events:
                most = cgroup.node.pids.max
                note = f"its limit of {most} processes (pids) was reached {_times(found.pids_max_events)}"
        except (CgroupError, InvalidInput, OSError) as error:
            self._warn("cgroup_end_not_read", container=container_id, error=str(error))
            return Ending()
        notes = "; ".join(filter(None, (ending.note, note)))
        return replace(ending, note=notes, statistics=_statistics(found), cgroup_peak=peak)

    def _read_events(self) -> None:
        for event in self._events.read():
            if isinstance(event, OomKilled):
                self._warn("container_oom_killed", container=event.container_id, processes=event.processes)
            else:
                self._warn("container_fork_refused", container=event.container_id, times=event.times)

    def _warn(self, event: str, **fields: object) -> None:
        self._watch.log(event, level="warning", **fields)

    # -- cleanup and recovery ---------------------------------------------------------------------------------------

    def cleanup(self, container_id: ContainerId) -> None:
        try:
            self._tree.destroy(self._tree.of(container_id), CLEANUP_S)
            self._samples.pop(container_id, None)
        except CgroupError as error:
            raise IsolatorError("spawn", str(error)) from None
        except InvalidInput:
            return  # an invalid id never had a cgroup

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        kept_directories = {self._tree.of(container_id).directory for container_id in kept}
        try:
            names = self._tree.names()
        except CgroupError as error:
            self._warn("cgroup_leftovers_not_read", error=str(error))
            return ()
        return [ContainerId(name) for name in names if self._tree.of(name).directory not in kept_directories]


def limits_of(launch: LaunchContainer, pids_limit: int = UNLIMITED, disk: Disk | None = None) -> Limits:
    """The cgroup settings of a launch: requests from its resources, plus its limits. I/O limits apply to `disk`, if
    given. Values are validated later by `writes_of`, which raises InvalidInput."""
    resources = launch.resources
    asked = launch.limits
    mem_limit = asked.mem_bytes
    if mem_limit is not None and mem_limit != UNLIMITED:
        mem_limit = max(mem_limit, MEM_MIN_BYTES)
    pids = asked.pids if asked.pids is not None else default_pids(resources, launch.team_name, pids_limit)
    rates = (asked.io_read_bytes, asked.io_write_bytes, asked.io_reads, asked.io_writes)
    device = None if disk is None else DeviceLimit(disk.major, disk.minor, *rates)
    return Limits(
        cpus_request_milli=weighted_millicpus(launch),
        cpus_limit_milli=asked.cpus_milli,
        cpus_burst_us=asked.cpus_burst_us or 0,
        mem_request_bytes=resources.mem_bytes(),
        mem_limit_bytes=mem_limit,
        mem_high_bytes=asked.mem_high_bytes,
        oom_kills_all=launch.command.oom_kill_at_start == OOM_KILLS_TASK,
        pids_limit=pids if pids > 0 else UNLIMITED,
        io_weight=asked.io_weight,
        swap_limit_bytes=asked.mem_swap_bytes or 0,
        huge_pages=asked.hugetlb,
        device=device,
    )


def without_other_huge_pages(limits: Limits, page_sizes_bytes: Collection[int]) -> Limits:
    """Return `limits` with a limit of 0 for each page size that it does not name. No memory limit counts huge pages."""
    named = {pages.page_bytes for pages in limits.huge_pages}
    others = (HugePages(size, 0) for size in sorted(page_sizes_bytes) if size not in named)
    return replace(limits, huge_pages=(*limits.huge_pages, *others))


@functools.cache
def _page_sizes_bytes() -> tuple[int, ...]:
    found = Path("/sys/kernel/mm/hugepages").glob("hugepages-*kB")
    return tuple(int(path.name.removeprefix("hugepages-").removesuffix("kB")) << 10 for path in found)


_writes = functools.lru_cache(maxsize=1_000)(writes_of)
"""A cache of the writes for given limits, because similar tasks have identical limits."""


def _statistics(found: CgroupTotals) -> Statistics:
    return Statistics(
        cpu_time_ms=found.cpu_us // 1_000,
        throttled_ms=found.throttled_us // 1_000,
        oom_kills=found.oom_kills,
        forks_refused=found.pids_max_events,
        read_bytes=found.read_bytes,
        write_bytes=found.write_bytes,
    )


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"
