"""An agent's checkpoint folders: holds a launch until its folder is complete, and carries out the leader's steps.

master_parts/state/checkpoint_rules.py has the rules. A folder lies among the volumes, and a container gets it like a
volume. So no clean-up of sandboxes can take it. A directory is recorded as scratch before it is made, and as a part
only when it is on disk. Held launches and copies are only in memory: a restarted agent drops the tasks, and deletes the
scratch.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.agent_resources import TRANSFERS, VOLUMES
from mesos_actor.actors.agent_parts.file_syncs import SYNC
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, local
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.checkpoints import (
    LIVE,
    ROLE,
    CheckpointRecord,
    CheckpointReport,
    CheckpointSteps,
    CopyStep,
    DirectoriesMerged,
    HeldLaunch,
    HeldPart,
    LaunchStep,
    MergeDirectories,
    Writer,
    directory_of,
    key_of,
)
from mesos_actor.protocol.messages.containers import (
    ContainerFailed,
    FetchState,
    LaunchContainer,
    ReportSlowStarts,
    SlowContainer,
    SyncFiles,
)
from mesos_actor.protocol.messages.operations import (
    BoundVolume,
    EndTransfer,
    RunTransfer,
    TendVolume,
    TransferReport,
    VolumeDirectory,
    VolumeMove,
    VolumeTended,
)
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

PREFIX = "checkpoint/"
"""The prefix of the keys of the agent's checkpoint records."""
TIMER = "checkpoints"
"""The timer that deletes unused checkpoint directories and reports to the leader."""
BUSY_US = SECOND_US
"""The interval of checkpoint reports while a launch or a copy waits for the leader."""
IDLE_US = 10 * SECOND_US
"""The interval of complete checkpoint reports. Those in between list only the parts that have changed."""
FULL_DISK_US = 60 * SECOND_US
"""How long a disk must stay full before the checkpoints of ended jobs are deleted early, oldest first. Those of jobs
with unfetched output files stay.
"""
MAX_PARTS = 1_000
"""The most checkpoint parts of one user on one agent, since one message lists all parts. Beyond that, those of the
user's ended jobs go early, unless a job has unfetched output files.
"""


class _Held(msgspec.Struct):
    """The launches of one attempt that wait for its folder. Ranks on one host share the folder."""

    request: HeldLaunch
    since_us: int
    launches: dict[ContainerId, LaunchContainer] = {}
    text: str = ""


class Checkpoints:
    """The agent's part that manages the checkpoint folders of its tasks."""

    def __init__(
        self,
        settings: AgentSettings,
        registration: Registration,
        workload: Workload,
        conditions: Conditions,
        unfetched_jobs: Callable[[], Collection[FrameworkId]],
    ) -> None:
        """`unfetched_jobs` returns the jobs with output files on this host that nobody has fetched."""
        self._unfetched_jobs = unfetched_jobs
        self.kept_ms = settings.gc_delay_ms
        self.evacuation: str | None = None
        """The leader's latest report on a drain, as in CheckpointSteps."""
        self._registration = registration
        self._workload = workload
        self._conditions = conditions
        self._records: dict[str, CheckpointRecord] = {}
        self._held: dict[tuple[str, int], _Held] = {}
        #: key -> the attempt whose folder the port is merging
        self._merging: dict[str, HeldLaunch] = {}
        #: The copies that run, by their ids, and the last report of each.
        self._copies: dict[str, CopyStep] = {}
        self._transfers: dict[str, TransferReport] = {}
        #: The id of each copy that has arrived for a held launch -> its key.
        self._arrived: dict[str, str] = {}
        self._round = 0
        #: key -> when its parts have last changed, if that was at or after `_since_us`
        self._changed: dict[str, int] = {}
        self._since_us = 0
        #: Whether the leader knows the parts as they were at `_since_us`, and so needs only the changes.
        self._is_heard = False
        self._complete_us = 0
        #: The keys whose records have scratch.
        self._untidy: dict[str, None] = {}
        self._was_awaited = False
        self._deleting: set[VolumeDirectory] = set()
        self._slow: tuple[SlowContainer, ...] = ()

    @property
    def delays_drain(self) -> bool:
        """Whether the leader has yet to copy this host's parts elsewhere, or to say why it cannot."""
        return self.evacuation is None and any(record.parts for record in self._records.values())

    def announce(self) -> bool:
        """Return `RegisterAgent.has_checkpoints`. If that was ever true, a report follows each registration."""
        self._was_awaited |= bool(self._records)
        return bool(self._records)

    @property
    def has_unfinished(self) -> bool:
        """Whether the host may have the only copy of a checkpoint with which an instance could go on."""
        return self.evacuation != "" and not all(part.has_finished for part in self._parts())

    # -- records

    @on_event("recovered")
    def load(self, _ctx: Context, records: Mapping[str, Record]) -> None:
        self._records = {record.key: record for record in records.values() if isinstance(record, CheckpointRecord)}
        self._untidy = {key: None for key, record in self._records.items() if record.scratch}

    def directories(self) -> Iterator[VolumeDirectory]:
        """Yield all directories that the agent has recorded, and so will delete in time."""
        for key, record in self._records.items():
            for version in (*record.scratch, *(part.version for part in record.parts)):
                yield directory_of(key, version)

    def _parts(self) -> list[HeldPart]:
        return [part for record in self._records.values() for part in record.parts]

    def _record_of(self, key: str) -> CheckpointRecord:
        return self._records.get(key) or CheckpointRecord(key)

    def _store(self, ctx: Context, record: CheckpointRecord) -> None:
        if record.parts != self._record_of(record.key).parts:
            self._changed[record.key] = ctx.now_us
        if record.scratch:
            self._untidy[record.key] = None
        else:
            self._untidy.pop(record.key, None)

        if record.parts or record.scratch:
            self._records[record.key] = record
            ctx.persist(PREFIX + record.key, record)
        elif self._records.pop(record.key, None) is not None:
            ctx.persist(PREFIX + record.key, None)

    def _live_part(self, key: str) -> HeldPart | None:
        return next((part for part in self._record_of(key).parts if part.version == LIVE), None)

    def _add_scratch(self, ctx: Context, key: str, version: str) -> None:
        """Give up the part in that directory, if there is one."""
        record = self._record_of(key)
        parts = tuple(part for part in record.parts if part.version != version)
        self._store(ctx, CheckpointRecord(key, parts, tuple(dict.fromkeys((*record.scratch, version)))))

    def _put_part(self, ctx: Context, part: HeldPart) -> None:
        record = self._record_of(part.key)
        others = (other for other in record.parts if other.version != part.version)
        scratch = tuple(version for version in record.scratch if version != part.version)
        self._store(ctx, CheckpointRecord(part.key, (*others, part), scratch))

    def _keys_in_use(self) -> set[str]:
        keys = set(self._merging)
        for run in self._workload.containers.values():
            if (
                isinstance(run, TaskRun)
                and run.task.command
                and run.task.command.checkpoint
                and not run.stream.terminal
            ):
                part = self._live_part(run.checkpoint_key)
                if part is not None and run.task.command.checkpoint.number <= part.number:  # a later one still waits
                    keys.add(part.key)
        return keys

    def _keys_being_read(self) -> set[str]:
        return {step.part.key for step in self._copies.values() if step.is_source}

    def _busy_keys(self) -> set[str]:
        return self._keys_in_use() | self._keys_being_read() | {key for key, _ in self._held}

    # -- launches

    def launch(self, ctx: Context, run: TaskRun, launch: LaunchContainer) -> None:
        """Send the launch to the containerizer: at once, or when its checkpoint is here."""
        checkpoint = launch.command.checkpoint
        if checkpoint is None:
            ctx.send(CONTAINERIZER, launch)
            return

        key = key_of(run.role, checkpoint.line)
        principal = self._workload.frameworks[run.framework_id].info.principal
        writer = Writer(run.framework_id, run.task.task_id, principal, launch.command.user, checkpoint.is_of_gang)
        if key not in self._records and self._is_full_for(principal):
            text = (
                f"The host holds {MAX_PARTS:,} checkpoints of this user's jobs, until those jobs have ended and their "
                "output files are fetched"
            )
            ctx.send(local(ctx.name), ContainerFailed(run.container_id, "checkpoint", text))
            return

        volume = BoundVolume(directory_of(key), checkpoint.path, read_only=False, shared=False)
        held = _Held(HeldLaunch(key, checkpoint, writer), ctx.now_us)
        held = self._held.setdefault((key, checkpoint.number), held)

        part = self._live_part(key)
        is_merged = part is not None and part.number == checkpoint.number
        first = part.writer if part is not None and is_merged else held.request.writer
        if (first.framework_id, first.user) != (writer.framework_id, writer.user):
            ctx.send(local(ctx.name), ContainerFailed(run.container_id, "sandbox", "Its checkpoint is another job's"))
            return

        held.launches[run.container_id] = replace(launch, volumes=(*launch.volumes, volume))
        if is_merged:  # for another rank
            self._start(ctx, key, checkpoint.number)
        ctx.set_timer(TIMER, 0)

    def _is_full_for(self, principal: str) -> bool:
        """Whether the user has MAX_PARTS parts here that must stay."""
        own = [part for part in self._parts() if part.writer.principal == principal]
        if len(own) < MAX_PARTS:
            return False

        unfetched = self._unfetched_jobs()
        return sum(not part.released_us or part.writer.framework_id in unfetched for part in own) >= MAX_PARTS

    def _start(self, ctx: Context, key: str, number: int) -> None:
        for container_id, launch in self._held.pop((key, number)).launches.items():
            run = self._workload.containers.get(container_id)
            is_wanted = isinstance(run, TaskRun) and run.kill_grace_ms is None
            if is_wanted and not self._workload.frameworks[launch.framework_id].leaving:
                ctx.send(CONTAINERIZER, replace(launch, lease=self._registration.lease))

    def _fail(self, ctx: Context, key: str, number: int, error: str, *, is_final: bool = False) -> None:
        reason = "sandbox" if is_final else "checkpoint"
        for container_id in self._held.pop((key, number)).launches:
            ctx.send(local(ctx.name), ContainerFailed(container_id, reason, f"The task did not start: {error}"))

    def _take_launch_step(self, ctx: Context, step: LaunchStep) -> None:
        held = self._held.get((step.key, step.number))
        if held is None or step.key in self._merging:
            return

        held.text = step.text
        if step.error:
            self._fail(ctx, step.key, step.number, step.error, is_final=step.is_final)
        elif step.versions is not None:
            self._merge(ctx, held.request, step.versions)

    def _merge(self, ctx: Context, request: HeldLaunch, versions: tuple[str, ...]) -> None:
        key = request.key
        record = self._record_of(key)
        if not {*self._arrived, *(part.version for part in record.parts)}.issuperset(versions):
            self._fail(ctx, key, request.checkpoint.number, "the copy of its checkpoint was given up")
            return
        if key in self._keys_in_use() | self._keys_being_read() or LIVE in record.scratch:
            return  # the leader repeats its step

        if LIVE not in versions:
            is_in_the_way = self._live_part(key) is not None
            self._add_scratch(ctx, key, LIVE)
            if is_in_the_way:
                return
        self._merging[key] = request
        sources = tuple(directory_of(key, version) for version in versions if version != LIVE)
        ctx.send(VOLUMES, MergeDirectories(directory_of(key), sources, has_peers=request.checkpoint.host_count > 1))

    @handles(DirectoriesMerged, sender=Sender.PORT)
    def on_merged(self, ctx: Context, _sender: Address, message: DirectoriesMerged) -> None:
        request = self._merging.pop(message.target.volume_id, None)
        if request is None:
            return

        key = request.key
        number = request.checkpoint.number
        if (key, number) in self._held and message.error:
            self._fail(ctx, key, number, f"its checkpoint folder could not be made: {message.error}")
        elif (key, number) in self._held:
            self._put_part(ctx, HeldPart(key, number, self._registration.agent_id, request.writer))
            self._start(ctx, key, number)
        self.tend(ctx)

    @on_event("task_updated")
    def note_end(self, ctx: Context, run: TaskRun, _status: object) -> None:
        key = run.checkpoint_key
        if not (key and run.stream.terminal):
            return

        for name, held in list(self._held.items()):
            held.launches.pop(run.container_id, None)
            if not held.launches:
                del self._held[name]

        part = self._live_part(key)
        if part is not None and run.stream.state is TaskState.FINISHED:
            self._put_part(ctx, replace(part, has_finished=True))
        elif part is not None:  # what a task has saved on its last signal must outlast a power cut too
            ctx.send_at_once(SYNC, SyncFiles(0, run.framework_id, run.container_id, volumes=(directory_of(key),)))
        self.evacuation = None
        self.tend(ctx)

    # -- the leader's steps

    @on_event("vacating")
    def on_vacating(self, ctx: Context, _request: object) -> None:
        if self._records:
            self.tend(ctx)

    @on_event("registered")
    def on_registered(self, ctx: Context, _message: object) -> None:
        self._round = 0
        self._is_heard = False
        if self._records or self._held or self._was_awaited:
            self.tend(ctx)

    @handles(CheckpointSteps, sender=Sender.LEADER)
    def on_steps(self, ctx: Context, _sender: Address, message: CheckpointSteps) -> None:
        if message.round <= self._round or not self._registration.connected:
            return
        self._round = message.round
        self.evacuation = message.evacuation
        self._is_heard = message.heard_us >= max(1, self._since_us)
        if self._is_heard:
            self._forget_changes_before(message.heard_us)

        named = {step.peer.move_id for step in message.copies}
        for move_id in [move_id for move_id in self._copies if move_id not in named]:
            self._end_copy(ctx, move_id)
        for copy in message.copies:
            self._take_copy_step(ctx, copy)
        for launch in message.launches:
            self._take_launch_step(ctx, launch)

        if message.is_review:
            busy = self._busy_keys()
            for part in message.superseded:
                if part.key not in busy and part in self._record_of(part.key).parts:
                    self._add_scratch(ctx, part.key, part.version)
            self._expire(ctx, set(message.released) - busy)
        self.tend(ctx)

    def _take_copy_step(self, ctx: Context, step: CopyStep) -> None:
        part = step.part
        move_id = step.peer.move_id
        known = {other.version: other.number for other in self._record_of(part.key).parts}
        if step.is_kept:
            if move_id not in known and move_id in self._transfers and self._transfers[move_id].digest:
                self._put_part(ctx, replace(part, version=move_id))
            elif move_id not in known:
                self._transfers[move_id] = TransferReport(move_id, error="the copy was given up")
            self._copies[move_id] = step
            return

        is_changing = part.version == LIVE and part.key in self._keys_in_use()
        is_restarted = move_id not in self._copies and bool(step.peer.endpoint or step.peer.is_ready)
        if step.is_source and (known.get(part.version) != part.number or is_changing):
            self._transfers[move_id] = TransferReport(move_id, error="the checkpoint has changed")
        elif is_restarted:
            self._transfers[move_id] = TransferReport(move_id, error="its agent was restarted")
        if move_id not in self._copies and not step.is_source:
            self._add_scratch(ctx, part.key, move_id)
            ctx.send(VOLUMES, TendVolume("create", directory_of(part.key, move_id)))
        self._copies[move_id] = step
        if move_id in self._transfers and self._transfers[move_id].error:
            return

        move = VolumeMove(move_id, ROLE, (), AgentId(""), AgentId(""), "sending" if step.is_source else "receiving")
        directory = directory_of(part.key, part.version if step.is_source else move_id)
        users = (part.writer.user,) if part.writer.user else ()
        ctx.send(TRANSFERS, RunTransfer(move, (directory,), step.peer, is_unused=True, users=users))

    def _end_copy(self, ctx: Context, move_id: str) -> None:
        step = self._copies.pop(move_id)
        last = self._transfers.pop(move_id, None)
        ctx.send(TRANSFERS, EndTransfer(move_id))
        if not step.is_source and last is not None and last.digest:
            self._arrived[move_id] = step.part.key

    @on_event("transfer_reported")
    def on_transfer_report(self, _ctx: Context, report: TransferReport) -> None:
        known = self._transfers.get(report.move_id)
        if report.move_id in self._copies and not (known and known.error):
            self._transfers[report.move_id] = report

    # -- deleting and reporting

    def parts_of(self, job: FrameworkId) -> list[HeldPart]:
        return [part for part in self._parts() if part.writer.framework_id == job]

    def delete_job(self, ctx: Context, job: FrameworkId) -> int:
        """Give up those of a job's parts that are not in use, and return their number."""
        busy = self._busy_keys()
        unused = [part for part in self.parts_of(job) if part.key not in busy]
        for part in unused:
            self._add_scratch(ctx, part.key, part.version)
        if unused:
            self.evacuation = None
            self.tend(ctx)
        return len(unused)

    def _expire(self, ctx: Context, released: set[str]) -> None:
        """Note which parts no job needs, and give up those whose time is over."""
        unneeded = []
        expired = []
        for part in self._parts():
            released_us = (part.released_us or ctx.now_us) if part.key in released else 0
            if released_us != part.released_us:
                self._put_part(ctx, replace(part, released_us=released_us))
            elif released_us and ctx.now_us >= released_us + self.kept_ms * 1_000:
                expired.append(part)
            elif released_us:
                unneeded.append(part)

        full = (condition for condition in self._conditions.all if condition.kind == "disk-full")
        stays_full = any(ctx.now_us >= condition.since_us + FULL_DISK_US for condition in full)
        is_deleting = any(record.scratch for record in self._records.values())
        counts = Counter(part.writer.principal for part in self._parts())
        needs_space = stays_full and not is_deleting
        early = [part for part in unneeded if needs_space or counts[part.writer.principal] > MAX_PARTS]

        # The folders of jobs with unfetched output files may hold finished models.
        unfetched = self._unfetched_jobs() if early or expired else ()
        expired = [part for part in expired if part.writer.framework_id not in unfetched]
        early = [part for part in early if part.writer.framework_id not in unfetched]
        for part in expired:
            self._add_scratch(ctx, part.key, part.version)
        for part in () if expired else sorted(early, key=lambda part: part.released_us):
            if needs_space or counts[part.writer.principal] > MAX_PARTS:
                ctx.warn("checkpoint_removed_early", framework=part.writer.framework_id, task=part.writer.task_id)
                self._add_scratch(ctx, part.key, part.version)
                counts[part.writer.principal] -= 1
                needs_space = False  # one may be enough

    @on_event("checkpoint_tended")
    def on_tended(self, ctx: Context, message: VolumeTended) -> None:
        """Forget a directory that is deleted. A failure is tried again, or shows in the copy."""
        directory = message.request.directory
        record = self._record_of(directory.volume_id)
        if message.error:
            ctx.warn("checkpoint_not_tended", action=message.request.action, text=message.error)
        elif message.request.action == "delete" and directory in self._deleting:
            scratch = tuple(version for version in record.scratch if version != directory.version)
            self._store(ctx, replace(record, scratch=scratch))
        self._deleting.discard(directory)

    @timer(TIMER)
    def tend(self, ctx: Context, _rest: str = "") -> None:
        """Delete the scratch that nothing uses, and report to the leader."""
        awaited = {*self._merging, *(key for key, _ in self._held)}
        self._arrived = {move_id: key for move_id, key in self._arrived.items() if key in awaited}
        for key in self._untidy:
            for version in self._records[key].scratch if key not in self._merging else ():
                directory = directory_of(key, version)
                if not (version in self._copies or version in self._arrived or directory in self._deleting):
                    self._deleting.add(directory)
                    ctx.send(VOLUMES, TendVolume("delete", directory))

        self._report_waits(ctx)
        if self._registration.connected:
            self._report(ctx)
        if self._held or self._copies:
            ctx.set_timer(TIMER, BUSY_US)
        elif self._records:
            ctx.set_timer(TIMER, IDLE_US)

    def _report(self, ctx: Context) -> None:
        """Send the changes that the leader has not confirmed, so that a lost report does no harm; at times, all
        parts.
        """
        requests = tuple(held.request for held in self._held.values())
        in_use = tuple(sorted(self._keys_in_use()))
        report = CheckpointReport(ctx.now_us, self._round, (), in_use, requests, (*self._transfers.values(),))
        if self._is_heard and ctx.now_us < self._complete_us + IDLE_US:
            parts = tuple(part for key in self._changed for part in self._record_of(key).parts)
            report = replace(report, parts=parts, changed=tuple(self._changed), since_us=self._since_us)
        else:
            report = replace(report, parts=tuple(self._parts()))
            self._complete_us = ctx.now_us
            self._forget_changes_before(ctx.now_us)
        ctx.send(self._registration.master, report)

    def _forget_changes_before(self, time_us: int) -> None:
        self._since_us = time_us
        self._changed = {key: changed_us for key, changed_us in self._changed.items() if changed_us >= time_us}

    def _report_waits(self, ctx: Context) -> None:
        """Report the launches that wait for a checkpoint. `why` shows a copy like a download, and a gang's
        `start_timeout` waits for it.
        """
        slow = tuple(
            SlowContainer(container_id, held.text, held.since_us, FetchState.ADVANCING)
            for held in self._held.values()
            if held.text
            for container_id in held.launches
        )
        if slow != self._slow:
            self._slow = slow
            ctx.send(local(ctx.name), ReportSlowStarts(TIMER, slow))
