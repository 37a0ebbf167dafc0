"""An agent's checkpoint folders: holds a launch until its folder is complete, and carries out the leader's steps.

master_parts/state/checkpoint_rules.py has the rules. A folder lies among the volumes, and a container gets it like a
volume. So no clean-up of sandboxes can take it. A directory is recorded as scratch before it is made, and as a part
only when it is on disk. Held launches and copies are only in memory: a restarted agent drops the tasks, and deletes the
scratch.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.agent_resources import TRANSFERS, VOLUMES
from mesos_actor.actors.agent_parts.file_syncs import SYNC
from mesos_actor.actors.agent_parts.handed_folders import LINKS, HandedFolders
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER
from mesos_actor.actors.agent_parts.part_store import PartStore
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, id_number, local
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.checkpoints import (
    LIVE,
    ROLE,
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
from mesos_actor.protocol.messages.values.commands import Checkpoint
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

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
MAX_HANDED_PARTS = 4_000
"""Likewise, the most parts that are only handed on."""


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
        self._store = PartStore()
        self._handed = HandedFolders(self._store, workload, self._launch_with_checkpoint)
        self._held: dict[tuple[str, int], _Held] = {}
        #: key -> the attempt whose folder the port is merging
        self._merging: dict[str, HeldLaunch] = {}
        #: The copies that run, by their ids, and the last report of each.
        self._copies: dict[str, CopyStep] = {}
        self._transfers: dict[str, TransferReport] = {}
        #: The id of each copy that has arrived for a held launch -> its key.
        self._arrived: dict[str, str] = {}
        self._round = 0
        #: The time from which the store remembers its changes.
        self._since_us = 0
        #: Whether the leader knows the parts as they were at `_since_us`, and so needs only the changes.
        self._is_heard = False
        self._complete_us = 0
        self._was_awaited = False
        self._deleting: set[VolumeDirectory] = set()
        self._slow: tuple[SlowContainer, ...] = ()

    @property
    def delays_drain(self) -> bool:
        """Whether the leader has yet to copy this host's parts elsewhere, or to say why it cannot."""
        return self.evacuation is None and any(record.parts for record in self._store.records.values())

    def announce(self) -> bool:
        """Return `RegisterAgent.has_checkpoints`. If that was ever true, a report follows each registration."""
        self._was_awaited |= bool(self._store.records)
        return bool(self._store.records)

    @property
    def has_unfinished(self) -> bool:
        """Whether the host may have the only copy of a folder with which a job could go on."""
        return self.evacuation != "" and any(
            part.is_for_later_attempts or (part.is_for_later_tasks and not part.released_us)
            for part in self._store.parts()
        )

    # -- records

    @on_event("recovered")
    def load(self, _ctx: Context, records: Mapping[str, Record]) -> None:
        self._store.load(records)

    def directories(self) -> Iterator[VolumeDirectory]:
        """Yield all directories that the agent has recorded, and so will delete in time."""
        for key, record in self._store.records.items():
            for version in (*record.scratch, *(part.version for part in record.parts)):
                yield directory_of(key, version)

    def _keys_in_use(self) -> set[str]:
        keys = set(self._merging)
        for run in self._workload.containers.values():
            if not isinstance(run, TaskRun) or run.stream.terminal or run.task.command is None:
                continue

            checkpoint = run.task.command.checkpoint
            part = self._store.live_part(run.checkpoint_key) if checkpoint else None
            if checkpoint is None or part is None or checkpoint.number > part.number:  # a later one still waits
                continue
            if checkpoint.is_resumable or (part.key, part.number) not in self._held:  # a restore can repeat a line
                keys.add(part.key)
        return keys

    def _keys_being_read(self) -> set[str]:
        return {part.key for step in self._copies.values() if step.is_source for part in step.parts}

    def _busy_keys(self) -> set[str]:
        return self._keys_in_use() | self._keys_being_read() | self._handed.keys() | {key for key, _ in self._held}

    # -- launches

    def launch(self, ctx: Context, run: TaskRun, launch: LaunchContainer) -> None:
        """Send the launch to the containerizer: at once, or when its folders are here."""
        if launch.command.handed is None:
            self._launch_with_checkpoint(ctx, run, launch)
        else:
            self._handed.hold(ctx, run, launch)
            ctx.set_timer(TIMER, 0)

    def _launch_with_checkpoint(self, ctx: Context, run: TaskRun, launch: LaunchContainer) -> None:
        checkpoint = launch.command.checkpoint
        if checkpoint is None:
            self._send_launch(ctx, launch)
            return

        key = key_of(run.role, checkpoint.line)
        principal = self._workload.frameworks[run.framework_id].info.principal
        writer = Writer(run.framework_id, run.task.task_id, principal, launch.command.user, checkpoint.is_of_gang)
        if key not in self._store.records and self._is_full_for(writer, checkpoint):
            kind = "checkpoints" if checkpoint.is_resumable else "handed-on folders"
            text = (
                f"The host holds {_most_parts(checkpoint):,} {kind} of this user's jobs, until those jobs have ended "
                "and their output files are fetched"
            )
            ctx.send(local(ctx.name), ContainerFailed(run.container_id, "checkpoint", text))
            return

        volume = BoundVolume(directory_of(key), checkpoint.path, read_only=False, shared=False)
        held = _Held(HeldLaunch(key, checkpoint, writer), ctx.now_us)
        held = self._held.setdefault((key, checkpoint.number), held)

        part = self._store.live_part(key)
        is_merged = part is not None and part.number == checkpoint.number
        first = part.writer if part is not None and is_merged else held.request.writer
        is_foreign = not (checkpoint.is_resumable or checkpoint.line.startswith(f"{run.framework_id}/"))
        if is_foreign or (first.framework_id, first.user) != (writer.framework_id, writer.user):
            ctx.send(local(ctx.name), ContainerFailed(run.container_id, "sandbox", "Its checkpoint is another job's"))
            return

        held.launches[run.container_id] = replace(launch, volumes=(*launch.volumes, volume))
        if is_merged and checkpoint.is_resumable:  # for another rank
            self._start(ctx, key, checkpoint.number)
        ctx.set_timer(TIMER, 0)

    def _is_full_for(self, writer: Writer, checkpoint: Checkpoint) -> bool:
        """Whether the user has as many parts of this sort as may be here, and all must stay."""
        most = _most_parts(checkpoint)
        if len(self._store.records) < most:
            return False

        unfetched = self._unfetched_jobs()
        own = (part for part in self._store.parts() if _account_of(part) == (writer.principal, checkpoint.is_resumable))
        staying = [part for part in own if not part.released_us or part.writer.framework_id in unfetched]
        if len(staying) < most:
            return False

        # A job needs all its folders to end. So the oldest goes on, or several could wait for one another for ever.
        jobs = (part.writer.framework_id for part in staying if not part.released_us)
        return checkpoint.is_resumable or id_number(writer.framework_id) > min(map(id_number, jobs), default=-1)

    def _start(self, ctx: Context, key: str, number: int) -> None:
        for launch in self._held.pop((key, number)).launches.values():
            self._send_launch(ctx, launch)

    def _send_launch(self, ctx: Context, launch: LaunchContainer) -> None:
        if not launch.command.has_folders:
            ctx.send(CONTAINERIZER, launch)
            return

        run = self._workload.containers.get(launch.container_id)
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
        record = self._store.record_of(key)
        if not {*self._arrived, *(part.version for part in record.parts)}.issuperset(versions):
            self._fail(ctx, key, request.checkpoint.number, "the copy of its checkpoint was given up")
            return
        if key in self._keys_in_use() | self._keys_being_read() or LIVE in record.scratch:
            return  # the leader repeats its step

        if LIVE not in versions:
            is_in_the_way = self._store.live_part(key) is not None
            self._store.add_scratch(ctx, key, LIVE)
            if is_in_the_way:
                return
        self._merging[key] = request
        sources = tuple(directory_of(key, version) for version in versions if version != LIVE)
        ctx.send(VOLUMES, MergeDirectories(directory_of(key), sources, has_peers=request.checkpoint.host_count > 1))

    @handles(DirectoriesMerged, sender=Sender.PORT)
    def on_merged(self, ctx: Context, _sender: Address, message: DirectoriesMerged) -> None:
        if message.target.version == LINKS:
            self._handed.on_linked(ctx, message)
            self.tend(ctx)
            return

        request = self._merging.pop(message.target.volume_id, None)
        if request is None:
            return

        key = request.key
        number = request.checkpoint.number
        if (key, number) in self._held and message.error:
            self._fail(ctx, key, number, f"its checkpoint folder could not be made: {message.error}")
        elif (key, number) in self._held:
            part = HeldPart(
                key,
                number,
                self._registration.agent_id,
                request.writer,
                is_handed_on=request.checkpoint.is_handed_on,
                is_resumable=request.checkpoint.is_resumable,
            )
            self._store.put_part(ctx, part)
            self._start(ctx, key, number)
        self.tend(ctx)

    @on_event("task_updated")
    def note_end(self, ctx: Context, run: TaskRun, _status: object) -> None:
        if not (run.stream.terminal and run.task.command and run.task.command.has_folders):
            return

        key = run.checkpoint_key
        self._handed.forget(run.container_id)
        for name, held in list(self._held.items()):
            held.launches.pop(run.container_id, None)
            if not held.launches:
                del self._held[name]

        part = self._store.live_part(key)
        if part is not None and run.stream.state is TaskState.FINISHED:
            self._store.put_part(ctx, replace(part, has_finished=True))
        elif part is not None and part.is_resumable:
            # What a task has saved on its last signal must outlast a power cut too.
            ctx.send_at_once(SYNC, SyncFiles(0, run.framework_id, run.container_id, volumes=(directory_of(key),)))
        self.evacuation = None
        self.tend(ctx)

    # -- the leader's steps

    @on_event("vacating")
    def on_vacating(self, ctx: Context, _request: object) -> None:
        if self._store.records:
            self.tend(ctx)

    @on_event("registered")
    def on_registered(self, ctx: Context, _message: object) -> None:
        self._round = 0
        self._is_heard = False
        if self._store.records or self._held or self._handed.waiting or self._was_awaited:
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
        for awaited in message.awaited:
            self._handed.take_step(ctx, awaited)

        if message.is_review:
            busy = self._busy_keys()
            for part in message.superseded:
                if part.key not in busy and part in self._store.record_of(part.key).parts:
                    self._store.add_scratch(ctx, part.key, part.version)
            self._expire(ctx, set(message.released) - busy)
        self.tend(ctx)

    def _take_copy_step(self, ctx: Context, step: CopyStep) -> None:
        part = step.part
        move_id = step.peer.move_id
        known = {other.version for other in self._store.record_of(part.key).parts}
        if step.is_kept:
            if move_id not in known and move_id in self._transfers and self._transfers[move_id].digest:
                for kept in step.parts:
                    self._store.put_part(ctx, replace(kept, version=move_id))
            elif move_id not in known:
                self._transfers[move_id] = TransferReport(move_id, error="the copy was given up")
            self._copies[move_id] = step
            return

        is_changing = part.version == LIVE and part.key in self._keys_in_use()
        is_restarted = move_id not in self._copies and bool(step.peer.endpoint or step.peer.is_ready)
        if step.is_source and (is_changing or not all(map(self._store.holds, step.parts))):
            self._transfers[move_id] = TransferReport(move_id, error="the checkpoint has changed")
        elif is_restarted:
            self._transfers[move_id] = TransferReport(move_id, error="its agent was restarted")
        if move_id not in self._copies and not step.is_source:
            for coming in step.parts:
                self._store.add_scratch(ctx, coming.key, move_id)
                ctx.send(VOLUMES, TendVolume("create", directory_of(coming.key, move_id)))
        self._copies[move_id] = step
        if move_id in self._transfers and self._transfers[move_id].error:
            return

        move = VolumeMove(move_id, ROLE, (), AgentId(""), AgentId(""), "sending" if step.is_source else "receiving")
        directories = tuple(directory_of(each.key, each.version if step.is_source else move_id) for each in step.parts)
        users = (part.writer.user,) if part.writer.user else ()
        ctx.send(TRANSFERS, RunTransfer(move, directories, step.peer, is_unused=True, users=users))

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
        return [part for part in self._store.parts() if part.writer.framework_id == job]

    def delete_job(self, ctx: Context, job: FrameworkId) -> int:
        """Give up those of a job's parts that are not in use, and return their number."""
        busy = self._busy_keys()
        unused = [part for part in self.parts_of(job) if part.key not in busy]
        for part in unused:
            self._store.add_scratch(ctx, part.key, part.version)
        if unused:
            self.evacuation = None
            self.tend(ctx)
        return len(unused)

    def _expire(self, ctx: Context, released: set[str]) -> None:
        """Note which parts no job needs, and give up those whose time is over."""
        unneeded = []
        expired = []
        for part in self._store.parts():
            released_us = (part.released_us or ctx.now_us) if part.key in released else 0
            if released_us != part.released_us:
                self._store.put_part(ctx, replace(part, released_us=released_us))
            elif released_us and ctx.now_us >= released_us + self.kept_ms * 1_000:
                expired.append(part)
            elif released_us:
                unneeded.append(part)

        full = (condition for condition in self._conditions.all if condition.kind == "disk-full")
        stays_full = any(ctx.now_us >= condition.since_us + FULL_DISK_US for condition in full)
        is_deleting = any(not self._handed.is_in_use(key) for key in self._store.untidy)
        counts = Counter(map(_account_of, self._store.parts()))
        needs_space = stays_full and not is_deleting
        early = [part for part in unneeded if needs_space or counts[_account_of(part)] > _most_parts(part)]

        # The folders of jobs with unfetched output files may hold finished models.
        unfetched = self._unfetched_jobs() if early or expired else ()
        expired = [part for part in expired if part.writer.framework_id not in unfetched]
        early = [part for part in early if part.writer.framework_id not in unfetched]
        for part in expired:
            self._store.add_scratch(ctx, part.key, part.version)
        for part in () if expired else sorted(early, key=lambda part: part.released_us):
            if needs_space or counts[_account_of(part)] > _most_parts(part):
                ctx.warn("checkpoint_removed_early", framework=part.writer.framework_id, task=part.writer.task_id)
                self._store.add_scratch(ctx, part.key, part.version)
                counts[_account_of(part)] -= 1
                needs_space = False  # one may be enough

    @on_event("checkpoint_tended")
    def on_tended(self, ctx: Context, message: VolumeTended) -> None:
        """Forget a directory that is deleted. A failure is tried again, or shows in the copy."""
        directory = message.request.directory
        record = self._store.record_of(directory.volume_id)
        if message.error:
            ctx.warn("checkpoint_not_tended", action=message.request.action, text=message.error)
        elif message.request.action == "delete" and directory in self._deleting:
            scratch = tuple(version for version in record.scratch if version != directory.version)
            self._store.save(ctx, replace(record, scratch=scratch))
        self._deleting.discard(directory)

    @timer(TIMER)
    def tend(self, ctx: Context, _rest: str = "") -> None:
        """Go on with the launches that need no leader, delete the scratch that nothing uses, and report."""
        self._handed.advance(ctx)
        for held in list(self._held.values()):
            if not (held.request.checkpoint.is_resumable or held.request.key in self._merging):
                self._merge(ctx, held.request, ())

        awaited = {*self._merging, *(key for key, _ in self._held)}
        self._arrived = {move_id: key for move_id, key in self._arrived.items() if key in awaited}
        for key in self._store.untidy:
            is_in_use = key in self._merging or self._handed.is_in_use(key)
            for version in () if is_in_use else self._store.records[key].scratch:
                directory = directory_of(key, version)
                if not (version in self._copies or version in self._arrived or directory in self._deleting):
                    self._deleting.add(directory)
                    ctx.send(VOLUMES, TendVolume("delete", directory))

        self._report_waits(ctx)
        if self._registration.connected:
            self._report(ctx)
        if self._held or self._copies or self._handed.waiting:
            ctx.set_timer(TIMER, BUSY_US)
        elif self._store.records:
            ctx.set_timer(TIMER, IDLE_US)

    def _report(self, ctx: Context) -> None:
        """Send the changes that the leader has not confirmed, so that a lost report does no harm; at times, all
        parts.
        """
        requests = tuple(held.request for held in self._held.values() if held.request.checkpoint.is_resumable)
        in_use = tuple(sorted(self._keys_in_use()))
        transfers = tuple(self._transfers.values())
        report = CheckpointReport(
            ctx.now_us, self._round, (), in_use, requests, transfers, awaited=self._handed.awaited()
        )
        if self._is_heard and ctx.now_us < self._complete_us + IDLE_US:
            parts = tuple(part for key in self._store.changed for part in self._store.record_of(key).parts)
            report = replace(report, parts=parts, changed=tuple(self._store.changed), since_us=self._since_us)
        else:
            report = replace(report, parts=tuple(self._store.parts()))
            self._complete_us = ctx.now_us
            self._forget_changes_before(ctx.now_us)
        ctx.send(self._registration.master, report)

    def _forget_changes_before(self, time_us: int) -> None:
        self._since_us = time_us
        self._store.changed = {
            key: changed_us for key, changed_us in self._store.changed.items() if changed_us >= time_us
        }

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
        slow += self._handed.slow_starts()
        if slow != self._slow:
            self._slow = slow
            ctx.send(local(ctx.name), ReportSlowStarts(TIMER, slow))


def _account_of(part: HeldPart) -> tuple[str, bool]:
    """The parts of one account share a limit."""
    return part.writer.principal, part.is_resumable


def _most_parts(sort: HeldPart | Checkpoint) -> int:
    return MAX_PARTS if sort.is_resumable else MAX_HANDED_PARTS
