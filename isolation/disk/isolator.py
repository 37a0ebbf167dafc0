"""The isolator that enforces disk limits: it kills a container whose sandbox is too large, and reports why.

If the work directory supports project quotas (quota.py), each sandbox is a project. Usage is then known immediately,
includes deleted but open files, and cannot exceed the limit by more than HEADROOM_BYTES. Otherwise each sandbox is
scanned every `interval_s` and can exceed its limit between scans. A task that requests no disk has no limit.

In both modes the limit is checked periodically, and at the container's exit if the usage is known. A limit lowered
below current usage takes effect only after usage drops, so shrinking never kills a container.

A task can take its files out of the project, as their owner, so every WALK_EVERY-th check of a project also scans the
sandbox. What a container has written to its image is always scanned, and added. Other writes are not counted.

Source: Mesos src/slave/containerizer/mesos/isolators/posix/disk.cpp, xfs/disk.cpp.
"""

import contextlib
import os
import stat
import threading
from collections.abc import Callable, Collection, Iterable
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.checkpoint_links import find_link
from mesos_actor.isolation.disk.limit import HEADROOM_BYTES, ProjectIds, disk_limitation
from mesos_actor.isolation.disk.quota import ProjectQuotas
from mesos_actor.isolation.disk.usage import DiskUsage, LoopSchedule, Round, ScanTarget, Schedule, WalkPacer, measured
from mesos_actor.isolation.images.directory import Parts, Tree
from mesos_actor.isolation.images.errors import FULL_ERRNOS
from mesos_actor.isolation.inside import closed_after, open_inside
from mesos_actor.isolation.pipeline.isolator import (
    BaseIsolator,
    Contribution,
    Ending,
    IsolatorContext,
    IsolatorError,
    Limitation,
)
from mesos_actor.isolation.pipeline.paths import sandbox_of, sandboxes_of, writable_layer_of
from mesos_actor.isolation.pipeline.records import ContainerRecords
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer, Usage
from mesos_actor.protocol.ports import TimerHandle

MAX_TRIES = 64
"""The most project ids that are tried to find one with no remaining usage."""
MAX_DEPTH = 100
"""Maximum directory depth of the files fetched into a sandbox, as in usage.py."""


class DiskProjects:
    """Manages the project quotas that limit sandboxes' disk usage. The caller holds the isolator's lock."""

    def __init__(self, quotas: ProjectQuotas, used: Iterable[int] = ()) -> None:
        self.quotas = quotas
        self._ids = ProjectIds(used=used)

    def add(self, sandbox: str, limit_bytes: int | None) -> int:
        """Charge the sandbox's current and future files to a new project. The sandbox must not be in use yet. Returns
        the project id, or 0 if all ids are taken or still have usage.

        Raises OSError, with EDQUOT if the sandbox already exceeds the limit.
        """
        project = self._empty()
        if project:
            try:
                self.limit(project, limit_bytes)
                self.assign(sandbox, project)
            except BaseException:
                self.release(project)
                raise
        return project

    def _empty(self) -> int:
        for _ in range(MAX_TRIES):
            project = self._ids.allocate()
            if project is None:
                return 0
            if not self.quotas.used_bytes(project):
                return project
            self._ids.release(project)  # an uncollected sandbox is still charged to this id
        return 0

    def assign(self, sandbox: str, project: int) -> None:
        """Assign the directory and the files already fetched into it to `project`."""
        waiting: list[Parts] = [()]
        with Tree(sandbox) as tree:
            while waiting:
                at = waiting.pop()
                if len(at) > MAX_DEPTH:
                    raise OSError(f"what was fetched is more than {MAX_DEPTH} directories deep: {sandbox}")
                folder = tree.directory(at)
                self.quotas.assign(folder, project)
                for name in os.listdir(folder):  # noqa: PTH208
                    mode = os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode
                    if stat.S_ISDIR(mode):
                        waiting.append((*at, name))
                    elif stat.S_ISREG(mode):
                        with closed_after(open_inside(folder, name, os.O_RDONLY | os.O_NONBLOCK)) as file:
                            self.quotas.assign(file, project)

    def limit(self, project: int, limit_bytes: int | None) -> None:
        """Set the hard quota to the limit plus headroom; None removes it. Raises OSError."""
        self.quotas.set_limit(project, 0 if limit_bytes is None else limit_bytes + HEADROOM_BYTES)

    def release(self, project: int) -> None:
        """Release the project. Files left in the sandbox are no longer limited."""
        with contextlib.suppress(OSError):
            self.quotas.set_limit(project, 0)
        self._ids.release(project)


INTERVAL_S = 15.0
"""The interval between two checks of sandboxes' disk usage (Mesos: --container_disk_watch_interval, 15 s)."""
WALK_EVERY = 8
"""The number of checks of a project quota for each one that also scans the sandbox."""


class DiskRecord(msgspec.Struct, frozen=True):
    """A container's disk state, persisted across agent restarts."""

    container_id: ContainerId
    sandbox: bytes
    """The sandbox's path."""
    limit_bytes: int | None
    """The limit in effect; None: no limit."""
    wanted_bytes: int | None
    """The last requested limit. Lower than `limit_bytes` while usage still exceeds it."""
    project: int = 0
    """The project id; 0 if the sandbox is scanned instead."""
    limitation: str = ""
    """Why the container was killed; empty if it was not."""
    layer_start_bytes: int | None = None
    """The size of its image's writable layer at the launch, which may be a whole copy. None: it is not counted."""


class _Tracked(msgspec.Struct):
    """A container that has a limit, or may get one: an executor grows with its tasks."""

    record: DiskRecord
    running: bool = False
    used_bytes: int = 0
    """Usage at the last check."""
    looks: int = 0
    checkpoint: DiskUsage = DiskUsage(0, 0)
    layer: DiskUsage = DiskUsage(0, 0)
    """The growth of its writable layer at the last check."""


class DiskIsolator(BaseIsolator):
    """The isolator that kills a container whose sandbox exceeds its disk limit; see the module docstring. `only_images`
    leaves commands without an image unlimited. `schedule` and `open_quotas` are for tests.
    """

    name = "disk"

    def __init__(
        self,
        work_dir: Path,
        interval_s: float = INTERVAL_S,
        *,
        only_images: bool = False,
        schedule: Callable[[], Schedule] = LoopSchedule,
        open_quotas: Callable[[str], ProjectQuotas] = ProjectQuotas,
    ) -> None:
        self._work_dir = work_dir.absolute()
        self._interval_s = interval_s
        self._only_images = only_images
        self._new_schedule = schedule
        self._open_quotas = open_quotas
        self._records = ContainerRecords(self._work_dir / "disk", DiskRecord)
        self._projects: DiskProjects | None = None
        self._lock = threading.Lock()
        #: Bounded by the containerizer's limit. The lock guards the map and its entries.
        self._tracked: dict[ContainerId, _Tracked] = {}
        self._timer: TimerHandle | None = None
        self._pacer = WalkPacer()
        #: The containers of the present round.
        self._due: set[ContainerId] = set()
        self._round: Round | None = None

    def start(self, watch: IsolatorContext) -> None:
        """Raises OSError when the work directory cannot be used."""
        self._watch = watch
        self._schedule = self._new_schedule()
        self._records.start()
        for record in self._records.read():
            self._tracked[record.container_id] = _Tracked(record)
        used = [kept.record.project for kept in self._tracked.values() if kept.record.project]
        try:
            self._projects = DiskProjects(self._open_quotas(str(sandboxes_of(self._work_dir))), used)
        except (InvalidInput, OSError) as error:
            text = f"sandboxes are looked at every {self._interval_s:g} s instead"
            self._watch.log("disk_not_counted", why=str(error), text=text)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._schedule.close()
        if self._round is not None:
            self._round.close()
        with self._lock:
            projects, self._projects = self._projects, None
        if projects is not None:
            projects.quotas.close()

    # -- launching and limits ---------------------------------------------------------------------------------------

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        wanted = launch.resources.disk_bytes() or None
        if (wanted is None and not launch.executor) or self._is_exempt(launch):
            return Contribution()
        try:
            layer = launch.command.image and writable_layer_of(self._work_dir, launch.container_id)
            layer_bytes = measured(layer).used_bytes if layer else None
            with self._lock:
                record = DiskRecord(
                    launch.container_id, os.fsencode(sandbox), wanted, wanted, layer_start_bytes=layer_bytes
                )
                kept = self._tracked[launch.container_id] = _Tracked(record)
                if self._projects is not None:
                    kept.record = replace(record, project=self._projects.add(sandbox, wanted))
                self._records.write(launch.container_id, kept.record)
        except OSError as error:
            reason = "full" if error.errno in FULL_ERRNOS else "spawn"
            raise IsolatorError(reason, f"disk: the limit cannot be set: {error}") from None
        return Contribution()

    def _is_exempt(self, launch: LaunchContainer) -> bool:
        return self._only_images and not launch.command.image

    def started(self, container_id: ContainerId, pid: int) -> None:
        kept = self._tracked.get(container_id)
        if kept is not None:
            kept.running = True
            if self._projects is not None and not kept.record.project:
                self._watch.log("disk_not_counted", container=container_id, why="all project ids are in use")
            self._schedule_check()

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        wanted = launch.resources.disk_bytes() or None
        with self._lock:
            kept = self._tracked.get(container_id)
            if kept is None and wanted is not None and not self._is_exempt(launch):
                kept = self._track_running(container_id, launch)
            if kept is None or kept.record.wanted_bytes == wanted:
                return
            limit = kept.record.limit_bytes
            grows = wanted is None or (limit is not None and wanted >= limit)
            try:
                self._change(kept, wanted, wanted if grows else limit)
            except OSError as error:
                raise IsolatorError("spawn", f"disk: the limit cannot be changed: {error}") from None
            counted = self._counted(kept)
            if counted is not None:
                self._lower(kept, DiskUsage(counted, 0))
        self._schedule_check()

    def _track_running(self, container_id: ContainerId, launch: LaunchContainer) -> _Tracked:
        """Track a running container that had no limit. It already has files, so it is scanned and gets no project."""
        if not launch.framework_id:
            raise IsolatorError(
                "spawn",
                "disk: the task was launched without a disk limit before the agent's restart; launch the task again",
            )
        sandbox = sandbox_of(self._work_dir, launch.framework_id, container_id)
        kept = self._tracked[container_id] = _Tracked(DiskRecord(container_id, os.fsencode(sandbox), None, None))
        kept.running = True
        return kept

    def _change(self, kept: _Tracked, wanted: int | None, limit: int | None) -> None:
        """Change the limit, completely or not at all. Raises OSError."""
        before = kept.record
        after = replace(before, wanted_bytes=wanted, limit_bytes=limit)
        if self._projects is not None and before.project and limit != before.limit_bytes:
            self._projects.limit(before.project, limit)
        self._records.write(after.container_id, after)
        kept.record = after

    # -- scanning ---------------------------------------------------------------------------------------------------

    def _schedule_check(self, delay_s: float | None = None) -> None:
        with self._lock:
            is_needed = any(map(self._is_watched, self._tracked.values()))
        if is_needed and self._timer is None and self._round is None:
            self._timer = self._schedule.call_later(self._interval_s if delay_s is None else delay_s, self._start_round)

    @staticmethod
    def _is_watched(kept: _Tracked) -> bool:
        return kept.running and not kept.record.limitation and kept.record.wanted_bytes is not None

    def _start_round(self) -> None:
        self._timer = None
        self._began_s = self._schedule.now_s()
        with self._lock:
            records = [kept.record for kept in self._tracked.values() if self._is_watched(kept)]
        self._due = set(self._pacer.select_due([record.container_id for record in records], self._began_s))
        due = (record for record in records if record.container_id in self._due)
        with_images = [record.container_id for record in due if record.layer_start_bytes is not None]
        if not with_images:
            self._check_checkpoints()
            return

        self._round = Round(ScanTarget(name, writable_layer_of(self._work_dir, name), 0) for name in with_images)
        self._round.run(self._schedule, lambda look: self._record_layer(*look), self._check_checkpoints)

    def _record_layer(self, container_id: ContainerId, usage: DiskUsage) -> None:
        with self._lock:
            kept = self._tracked.get(container_id)
            if kept is not None:
                grown_bytes = max(0, usage.used_bytes - (kept.record.layer_start_bytes or 0))
                biggest_bytes = usage.biggest_bytes if usage.biggest_bytes <= grown_bytes else 0  # or the image's own
                kept.layer = DiskUsage(grown_bytes, usage.entries, usage.incomplete, f"/{usage.biggest}", biggest_bytes)

    def _check_checkpoints(self) -> None:
        with self._lock:
            records = [kept.record for name, kept in self._tracked.items() if name in self._due]
        links = {record.container_id: find_link(os.fsdecode(record.sandbox)) for record in records}
        targets = [ScanTarget(name, link.directory, 0) for name, link in links.items() if link is not None]
        if not targets:
            self._check_sandboxes()
            return

        self._round = Round(targets)
        self._round.run(self._schedule, lambda look: self._record_checkpoint(*look), self._check_sandboxes)

    def _record_checkpoint(self, container_id: ContainerId, usage: DiskUsage) -> None:
        with self._lock:
            if container_id in self._tracked:
                self._tracked[container_id].checkpoint = usage

    def _check_sandboxes(self) -> None:
        with self._lock:
            due = (kept for name, kept in self._tracked.items() if name in self._due)
            targets = [self._target(kept) for kept in due if self._is_watched(kept)]
        self._round = Round(targets)
        self._round.run(self._schedule, lambda look: self._check(*look), self._end_round)

    def _target(self, kept: _Tracked) -> ScanTarget:
        record = kept.record
        kept.looks += 1
        counted = None
        if self._projects is not None and record.project and kept.looks % WALK_EVERY:
            counted = partial(self._projects.quotas.used_bytes, record.project)
        assert record.wanted_bytes is not None
        return ScanTarget(record.container_id, os.fsdecode(record.sandbox), record.wanted_bytes, counted)

    def _end_round(self) -> None:
        self._round = None
        # Spend at most half of the time scanning, however large the sandboxes are.
        took_s = self._schedule.now_s() - self._began_s
        self._schedule_check(max(self._interval_s - took_s, took_s))

    def _check(self, container_id: ContainerId, usage: DiskUsage) -> None:
        with self._lock:
            kept = self._tracked.get(container_id)
            if kept is None or not self._is_watched(kept):
                return
            usage += kept.layer + kept.checkpoint
            self._pacer.note(container_id, usage, self._schedule.now_s())
            kept.used_bytes = usage.used_bytes
            self._lower(kept, usage)
            limit = kept.record.limit_bytes
            limitation = None if limit is None else disk_limitation(limit, usage)
            if limitation is None:
                return
            self._persist_limitation(kept, limitation)
        self._watch.limit(container_id, limitation)

    def _lower(self, kept: _Tracked, usage: DiskUsage) -> None:
        """Lower the limit to the requested value if usage now fits."""
        wanted = kept.record.wanted_bytes
        limit = kept.record.limit_bytes
        if wanted is None or wanted == limit or usage.incomplete or usage.used_bytes > wanted:
            return
        try:
            self._change(kept, wanted, wanted)
        except OSError as error:
            self._watch.log("disk_limit_not_lowered", "warning", container=kept.record.container_id, error=str(error))

    def _persist_limitation(self, kept: _Tracked, limitation: Limitation) -> None:
        """Persist the limitation, because the agent may restart before it learns of the exit."""
        kept.record = replace(kept.record, limitation=limitation.text)
        try:
            self._records.write(kept.record.container_id, kept.record)
        except OSError as error:
            self._watch.log("disk_limitation_not_kept", "warning", container=kept.record.container_id, error=str(error))

    # -- usage and exit ---------------------------------------------------------------------------------------------

    def usage(self, usage: Usage) -> Usage:
        with self._lock:
            kept = self._tracked.get(usage.container_id)
            if kept is None:
                return usage
            counted = self._counted(kept)
            used = kept.used_bytes if counted is None else counted
            return replace(usage, disk_bytes=used, disk_limit_bytes=kept.record.limit_bytes or 0)

    def _counted(self, kept: _Tracked) -> int | None:
        if self._projects is None or not kept.record.project:
            return None
        try:
            return self._projects.quotas.used_bytes(kept.record.project) + kept.layer.used_bytes
        except OSError:
            return None

    def ended(self, container_id: ContainerId) -> Ending:
        with self._lock:
            kept = self._tracked.get(container_id)
            if kept is None:
                return Ending()
            kept.running = False
            limit = kept.record.limit_bytes
            counted = self._counted(kept)
            if not kept.record.limitation and limit is not None and counted is not None:
                limitation = disk_limitation(limit, DiskUsage(counted, 0))
                if limitation is not None:
                    self._persist_limitation(kept, limitation)
            return Ending(Limitation("disk", kept.record.limitation) if kept.record.limitation else None)

    def cleanup(self, container_id: ContainerId) -> None:
        with self._lock:
            kept = self._tracked.get(container_id)
            if kept is None:
                return
            self._records.remove(container_id)
            del self._tracked[container_id]
            if self._projects is not None and kept.record.project:
                self._projects.release(kept.record.project)

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        exists = set(kept)
        with self._lock:
            return [container_id for container_id in self._tracked if container_id not in exists]
