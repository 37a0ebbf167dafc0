"""Ends the command tasks that have been idle for their `idle_limit_ms`.

The rules:

1. A task is idle between two measurements if no session has carried data, and it has used next to no CPU, disk or GPU.
2. What was not measured is not idle. So the count begins anew after a gap, and after a restart of the agent.
3. A task is active while any task of its group is. The ranks of a gang are exempt: no agent sees all of them.
4. A warning comes first, and the whole time that it names passes before the kill.
"""

from collections.abc import Callable, Iterable, Mapping

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.agent_parts.client_requests import ClientRequests
from mesos_actor.actors.agent_parts.gpu_use import MAX_AGE_US, GpuUse
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.task_kills import TaskKills
from mesos_actor.actors.agent_parts.update_streams import WINDOW
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.environment import GANG_SIZE
from mesos_actor.protocol.ids import ContainerId, FrameworkId, TaskId
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import Usage
from mesos_actor.protocol.task_state import Notice, TaskState

IDLE_TIMER = "idle"
"""The timer for the next measurement of tasks with an idle limit."""
MIN_INTERVAL_US = 2 * SECOND_US
"""The shortest interval between measurements of a task with an idle limit."""
MAX_INTERVAL_US = 60 * SECOND_US
"""The longest interval between measurements of a task with an idle limit."""
MAX_NOTICE_S = 900
"""The longest time between an idle task's warning and its kill."""
MAX_IDLE_CPU_PERCENT = 2
"""The most CPU that an idle task uses, in percent of one core. A notebook server that only waits stays below this."""
MAX_IDLE_BYTES_PER_S = 100_000
"""The most disk traffic of a task that counts as idle."""
UNMEASURED = "The task's idle limit has no effect, because the use of its GPUs cannot be measured"


def _interval_us(run: TaskRun) -> int:
    return min(MAX_INTERVAL_US, max(MIN_INTERVAL_US, run.task.idle_limit_ms * 1_000 // 10))


def _notice_us(run: TaskRun) -> int:
    quarter_s = run.task.idle_limit_ms // 4_000
    return min(MAX_NOTICE_S, max(1, quarter_s)) * SECOND_US


def _was_quiet(before: Usage | None, now: Usage | None, interval_us: int) -> bool:
    if before is None or now is None:
        return False

    elapsed_us = now.timestamp_us - before.timestamp_us
    if not 0 < elapsed_us <= 4 * interval_us:  # the average of a long time could hide work at its end
        return False

    # Without cgroups, the total shrinks when a process ends, and then says nothing about the other processes.
    own_ms = now.cpu_time_ms - before.cpu_time_ms
    orphans_ms = now.orphans_cpu_time_ms - before.orphans_cpu_time_ms
    if own_ms < 0 or orphans_ms < 0:
        return False

    cpu_percent = 100_000 * (own_ms + orphans_ms) / elapsed_us
    moved_bytes = now.read_bytes + now.write_bytes - before.read_bytes - before.write_bytes
    return cpu_percent <= MAX_IDLE_CPU_PERCENT and moved_bytes * SECOND_US / elapsed_us <= MAX_IDLE_BYTES_PER_S


class _Watch(msgspec.Struct):
    """The measurements and the warning of one task with an idle limit."""

    run: TaskRun
    began_us: int
    active_us: int
    notice: Notice
    """What its last update has said about the limit."""
    warned_us: int | None = None
    measured_us: int = 0
    usages: dict[ContainerId, Usage | None] = {}
    """The usage of each task of its group, at `measured_us`."""


class IdleLimits:
    """The agent's part that warns and kills idle tasks. Measures only while a task has an idle limit, and all
    containers at once.
    """

    def __init__(
        self,
        reports: StatusUpdates,
        kills: TaskKills,
        requests: ClientRequests,
        gpu_use: GpuUse,
        workload: Workload,
        send_pong: Callable[[Context], None],
    ) -> None:
        self._send_pong = send_pong
        self._reports = reports
        self._kills = kills
        self._requests = requests
        self._gpu_use = gpu_use
        self._workload = workload
        self._watches: dict[ContainerId, _Watch] = {}
        self._due_us: int | None = None

    @on_event("task_running")
    def watch(self, ctx: Context, run: TaskRun) -> None:
        """Make sure that a task which has started, or was found running, is measured in time."""
        if not run.task.idle_limit_ms:
            return

        due_us = ctx.now_us + _interval_us(run)
        if self._due_us is None or due_us < self._due_us:
            self._due_us = due_us
            ctx.set_timer(IDLE_TIMER, due_us - ctx.now_us)

    def warned_tasks(self) -> tuple[tuple[FrameworkId, TaskId], ...]:
        """Return the tasks that were warned of their idle limit, for `Pong.idle_tasks`."""
        runs = [watch.run for watch in self._watches.values() if watch.warned_us is not None]
        return tuple((run.framework_id, run.task.task_id) for run in runs[:MAX_FEW])

    @timer(IDLE_TIMER)
    def on_idle_timer(self, ctx: Context, _rest: str) -> None:
        self._due_us = None
        before = self._watches
        self._watches = {}
        for container_id, run in self._workload.containers.items():
            if isinstance(run, TaskRun) and self._is_limited(run):
                self._watches[container_id] = before.get(container_id) or _begin_watch(run, ctx.now_us)
                self.watch(ctx, run)

        if self._watches:
            self._requests.measure(ctx, self._on_usage)

    def _is_limited(self, run: TaskRun) -> bool:
        command = run.task.command
        if not run.task.idle_limit_ms or command is None or command.env.get(GANG_SIZE, "1") != "1":
            return False
        if not run.pid or run.stream.terminal or run.overdue or run.kill_grace_ms is not None:
            return False
        return not self._workload.frameworks[run.framework_id].leaving

    def _on_usage(self, ctx: Context, usages: Mapping[ContainerId, Usage]) -> None:
        warned = self.warned_tasks()
        for watch in self._watches.values():
            # Another task's short limit must not make this one's average so short that a moment's work counts.
            is_due = ctx.now_us - watch.measured_us >= _interval_us(watch.run) // 2
            if is_due and self._is_limited(watch.run) and watch.run.stream.state is TaskState.RUNNING:
                self._note_activity(watch, usages, ctx.now_us)
                self._apply_limit(ctx, watch)

        if self.warned_tasks() != warned:
            self._send_pong(ctx)

    def _members(self, run: TaskRun) -> Iterable[TaskRun]:
        group = self._workload.frameworks[run.framework_id].groups.get(run.task.group)
        return [member for member in group.values() if not member.stream.terminal] if group else [run]

    def _note_activity(self, watch: _Watch, usages: Mapping[ContainerId, Usage], now_us: int) -> None:
        for member in self._members(watch.run):
            name = member.container_id
            is_quiet = _was_quiet(watch.usages.get(name), usages.get(name), _interval_us(watch.run))
            watch.active_us = max(watch.active_us, member.traffic_us if is_quiet else now_us)
            watch.usages[name] = usages.get(name)

            if member.task.resources.scalar("gpus"):
                gpus = self._gpu_use.of(name, now_us)
                watch.active_us = max(watch.active_us, now_us if gpus is None else gpus.idle_since_us)
        watch.measured_us = now_us

    def _apply_limit(self, ctx: Context, watch: _Watch) -> None:
        run = watch.run
        notice_us = _notice_us(run)
        idle_us = ctx.now_us - watch.active_us
        if run.gpus:
            idle_us -= self._gpu_use.age_us(ctx.now_us)  # the GPUs may have worked since their last reading
        if watch.warned_us is not None and watch.active_us >= watch.warned_us:
            watch.warned_us = None

        if watch.warned_us is not None:
            if ctx.now_us >= watch.warned_us + notice_us and idle_us >= run.task.idle_limit_ms * 1_000:
                self._kill(ctx, run)
        elif idle_us > max(0, run.task.idle_limit_ms * 1_000 - notice_us):
            text = f"Idle, and will be ended {exact_text(notice_us // 1_000)} after this warning unless it is used"
            if self._tell(ctx, watch, Notice.IDLE_WARNING, text):
                watch.warned_us = ctx.now_us
        else:
            lacks_reading = bool(run.gpus) and self._gpu_use.of(run.container_id, ctx.now_us) is None
            if lacks_reading and ctx.now_us > watch.began_us + MAX_AGE_US:
                self._tell(ctx, watch, Notice.IDLE_UNMEASURED, UNMEASURED)
            else:
                self._tell(ctx, watch, Notice.NONE, "")

    def _tell(self, ctx: Context, watch: _Watch, notice: Notice, message: str) -> bool:
        """Give the task this message, unless too many of its updates are unacknowledged. Returns whether it has it."""
        if notice != watch.notice and len(watch.run.stream.pending) < WINDOW:
            watch.notice = notice
            self._reports.send_state(ctx, watch.run, TaskState.RUNNING, message, notice)
        return notice == watch.notice

    def _kill(self, ctx: Context, run: TaskRun) -> None:
        ctx.log("idle_limit_reached", task=run.task.task_id, framework=run.framework_id)
        run.stream.is_idle = True  # persisted with KILLING, so the cause survives a restart
        self._kills.kill(ctx, run, max(0, run.task.kill_grace_ms))


def _begin_watch(run: TaskRun, now_us: int) -> _Watch:
    """Begin to watch a task. A warning from before the agent's restart must be withdrawn."""
    reason = next((reason for _, _, reason, _ in reversed(run.stream.history)), "")
    is_about_limit = reason in (Notice.IDLE_WARNING, Notice.IDLE_UNMEASURED)
    return _Watch(run, now_us, now_us, Notice(reason) if is_about_limit else Notice.NONE)
