"""Enforces the sizes of persistent volumes on an agent with cgroups. (Mesos: the isolator disk/du)

A volume is measured at intervals while it has a writer, after each writer, and when the agent starts. An **overfull**
volume loses its writers and gets no new ones, except a **cleaner**: a command whose rlimit `fsize` is 0. That rlimit
does not stop every allocation, so cleaners are refused too once the volume has grown under one. Nothing is deleted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator

from ...protocol.ids import ContainerId, local
from ...protocol.messages.containers import KillContainer
from ...protocol.messages.operations import UNMEASURED, TendVolume, VolumeDirectory, VolumeTended
from ...protocol.messages.values import Command, ExecutorInfo, Task
from ...protocol.resources.bundle import MIB, Resource, Resources
from ...protocol.validation.mounts import mounts_of
from ..actor import Context
from ..agent_parts.launches import CONTAINERIZER
from ..agent_parts.workload import Executor, TaskRun, Workload
from ..composition import timer
from ..settings import AgentSettings

VOLUMES = local("volumes")
REST_TIMER = "volume-rest:"
"""Timer prefix, followed by the volume's name."""
REST_FACTOR = 3
"""After a scan, a volume is not scanned for this many times as long, so short tasks cannot keep the agent scanning."""


class Gauge:
    """What the agent knows of one volume's use."""

    def __init__(self, directory: VolumeDirectory) -> None:
        self.directory = directory
        self.size_bytes = self.used_bytes = 0
        #: Why `used_bytes` is only a lower bound, if that counts as overfull.
        self.incomplete = ""
        #: It may have been written to since the last scan began.
        self.is_stale = False
        #: When the pending scan was requested.
        self.asked_us: int | None = None
        self.is_resting = False
        #: The use when the first cleaner started; None if none has since the volume was last within its size.
        self.ceiling_bytes: int | None = None

    @property
    def is_overfull(self) -> bool:
        return self.used_bytes > self.size_bytes or bool(self.incomplete)

    @property
    def admits_cleaner(self) -> bool:
        return self.ceiling_bytes is None or (self.used_bytes <= self.ceiling_bytes and not self.incomplete)

    @property
    def account(self) -> tuple[str, str]:
        """The top-level role and the disk."""
        return self.directory.role.partition("/")[0], self.directory.root


class VolumeSizes:
    """Measures the volumes, and decides who may write to them. `tell` sends `report` to the leader."""

    def __init__(self, settings: AgentSettings, workload: Workload, tell: Callable[[Context], None]) -> None:
        self._is_enforced = settings.isolation != "process"
        self._interval_us = settings.disk_watch_interval_ms * 1_000
        self._workload = workload
        self._tell = tell
        self._gauges: dict[str, Gauge] = {}

    def follow(self, ctx: Context, volumes: dict[VolumeDirectory, Resource], *, is_restart: bool = False) -> None:
        """Adopt the agent's current volumes, after their directories were requested."""
        if not self._is_enforced:
            return
        before, self._gauges = self._gauges, {}
        for directory, volume in volumes.items():
            name = _name(directory.role, directory.volume_id)
            known = before.get(name)
            gauge = self._gauges[name] = known if known and known.directory == directory else Gauge(directory)
            if (size_bytes := Resources((volume,)).disk_bytes()) != gauge.size_bytes:
                gauge.size_bytes = size_bytes
                gauge.ceiling_bytes = gauge.ceiling_bytes if gauge.is_overfull else None
                ctx.send(VOLUMES, TendVolume("limit", directory, size_bytes))
            if is_restart:
                self._measure(ctx, gauge)
        if self._gauges and not before:
            ctx.set_timer("measure-volumes", self._interval_us)

    def report(self) -> tuple[tuple[str, str, int], ...]:
        """The value of `Pong.volumes`."""
        return tuple(
            (one.directory.role, one.directory.volume_id, used)
            for one in self._gauges.values()
            if (used := UNMEASURED if one.is_stale or one.asked_us is not None else one.used_bytes)
        )

    # -- measuring

    @timer("measure-volumes")
    def on_interval(self, ctx: Context, _rest: str) -> None:
        written = {gauge for _, _, gauge in self._writers()}
        for gauge in self._gauges.values():
            if gauge.asked_us is not None:
                ctx.send(VOLUMES, TendVolume("measure", gauge.directory))  # the port ignores it while it scans
            elif gauge in written or gauge.is_stale or gauge.is_overfull:  # an operator may have deleted files
                self._measure(ctx, gauge)
        if self._gauges:
            ctx.set_timer("measure-volumes", self._interval_us)

    def on_ended(self, ctx: Context, container_id: ContainerId) -> None:
        """Measure the volumes that a container could write to. The leader learns that before it learns of the end."""
        entry = self._workload.containers.get(container_id)
        written = [gauge for _, gauge in self._written_by(_owner(entry))] if entry is not None else []
        for gauge in written:
            self._measure(ctx, gauge)
        if written:
            self._tell(ctx)

    def _measure(self, ctx: Context, gauge: Gauge) -> None:
        gauge.is_stale = gauge.is_resting or gauge.asked_us is not None
        if not gauge.is_stale:
            gauge.asked_us = ctx.now_us
            ctx.send(VOLUMES, TendVolume("measure", gauge.directory))

    @timer(REST_TIMER)
    def on_rested(self, ctx: Context, name: str) -> None:
        if (gauge := self._gauges.get(name)) is not None:
            gauge.is_resting = False
            if gauge.is_stale:
                self._measure(ctx, gauge)

    def on_measured(self, ctx: Context, answer: VolumeTended) -> None:
        """Record a scan's result, and kill the containers that may no longer write."""
        directory = answer.request.directory
        name = _name(directory.role, directory.volume_id)
        gauge = self._gauges.get(name)
        if gauge is None or gauge.directory != directory or gauge.asked_us is None:
            return
        ctx.set_timer(REST_TIMER + name, REST_FACTOR * max(0, ctx.now_us - gauge.asked_us))
        gauge.asked_us, gauge.is_resting = None, True
        if answer.error:
            ctx.warn("volume_not_measured", volume=name, text=answer.error)
        else:
            gauge.used_bytes = answer.used_bytes
            gauge.incomplete = answer.incomplete if self._workload.access.enforced else ""
        if not gauge.is_overfull:
            gauge.ceiling_bytes = None
        writers, excess = list(self._writers()), self._excess()
        for container_id, command, written in writers:
            if text := _problem(written, command, excess):
                ctx.send(CONTAINERIZER, KillContainer(container_id, 0, "disk", text))
        if all(written is not gauge for _, _, written in writers):
            self._tell(ctx)

    # -- writers

    def admit(self, owner: Task | ExecutorInfo) -> str | None:
        """Why a container may not write to its volumes. If it may, it counts as started."""
        written = list(self._written_by(owner))
        excess = self._excess() if written else Counter[tuple[str, str]]()
        for command, gauge in written:
            if text := _problem(gauge, command, excess):
                return text
        for _, gauge in written:
            if gauge.is_overfull and gauge.ceiling_bytes is None:
                gauge.ceiling_bytes = gauge.used_bytes
        return None

    def _excess(self) -> Counter[tuple[str, str]]:
        """For each team and disk, its volumes' use minus their sizes. Or a team could overfill one after another."""
        excess: Counter[tuple[str, str]] = Counter()
        for gauge in self._gauges.values() if self._workload.access.enforced else ():
            excess[gauge.account] += gauge.used_bytes - gauge.size_bytes
        return excess

    def _writers(self) -> Iterator[tuple[ContainerId, Command, Gauge]]:
        for container_id, entry in self._workload.containers.items():
            for command, gauge in self._written_by(_owner(entry)):
                yield container_id, command, gauge

    def _written_by(self, owner: Task | ExecutorInfo) -> Iterator[tuple[Command, Gauge]]:
        if owner.command is not None:
            for mount in mounts_of(owner.command, owner.resources):
                if not mount.read_only and (gauge := self._gauges.get(_name(mount.role, mount.volume_id))):
                    yield owner.command, gauge


def _name(role: str, volume_id: str) -> str:
    return f"{role}/{volume_id}"  # an id has no slash


def _owner(entry: TaskRun | Executor) -> Task | ExecutorInfo:
    return entry.info if isinstance(entry, Executor) else entry.task


def _problem(gauge: Gauge, command: Command, excess: Counter[tuple[str, str]]) -> str:
    """Why `command` may not write to the volume; empty if it may."""
    if not gauge.is_overfull:
        if (over := excess[gauge.account]) <= 0:
            return ""
        text = f"The volumes of '{gauge.account[0]}' on this disk hold {-(-over // MIB)} MB more than their sizes"
        return f"{text}; grow, clean or destroy the overfull ones"
    if gauge.admits_cleaner and any(one.kind == "fsize" and one.hard == 0 for one in command.rlimits):
        return ""
    text = f"holds {-(-gauge.used_bytes // MIB)} MB, and its size is {gauge.size_bytes // MIB} MB"
    if gauge.incomplete:
        text = f"cannot be measured, because {gauge.incomplete}"
    fix = "destroy it" if gauge.incomplete else "grow or destroy it"
    cleaner = ", or delete files in a task with the rlimit fsize=0" if gauge.admits_cleaner else ""
    return f"Volume '{gauge.directory.volume_id}' {text}; {fix}{cleaner}"
