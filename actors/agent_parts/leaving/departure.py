"""The departure of an ephemeral agent from the cluster.

A notice, its end time or idleness makes it ask the leader for a drain with removal. It repeats that until the leader
shuts it down, so a lost message or a new leader needs nothing else. It exits unasked only when its time is up, or when
it has had no master for long: once it is gone its key is refused, and nobody could tell it.
"""

from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.checkpoints import Checkpoints
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.task_kills import TaskKills
from mesos_actor.actors.agent_parts.workload import PoolLifetime, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.agents import Vacate
from mesos_actor.protocol.messages.hosts import EVERY_HOST, POOL_ATTRIBUTE, DrainSelf, HostEnding
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import DRAIN
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

TIMER = "departure"
"""The timer that checks whether a departure is due."""
MAX_NOTICE_US = 60 * SECOND_US
"""How long before an agent's end time its drain begins. The drain takes at most a fifth of the agent's life."""
MAX_CHECKPOINT_NOTICE_US = 600 * SECOND_US
"""How long before an agent's end time its drain begins if the host has checkpoints, which may be large and must reach
another host.
"""
MAX_CLOSING_US = 30 * SECOND_US
"""How long before an agent's end time its tasks are stopped. Half of it is their grace period, and half is for saving
results.
"""
MAX_FRESH_US = 30 * SECOND_US
"""The time after a host's start within which a launched task counts as having the host's whole life. The launch must
also be within the first fifth of that life.
"""
END_TIME = "its end time is near"
"""The reason for a departure at the agent's end time."""
IDLE_DEADLINE_MS = 3_600_000
"""How long a task may run that was launched just as the idle agent asked to leave."""


class Ending(NamedTuple):
    """The deadlines of an ephemeral agent's departure that cannot be put off."""

    reason: str
    drain_us: int
    exit_us: int

    @property
    def closing_us(self) -> int:
        """Return how long before the exit the tasks are stopped. Even a short notice leaves the tasks a fifth of it, to
        act on their warning signals.
        """
        return min(MAX_CLOSING_US, (self.exit_us - self.drain_us) * 4 // 5)

    @property
    def eviction_us(self) -> int:
        return self.exit_us - self.closing_us


class Departure:
    """The agent's part that makes an ephemeral agent leave the cluster. It does nothing on a permanent host."""

    def __init__(
        self,
        settings: AgentSettings,
        registration: Registration,
        workload: Workload,
        checkpoints: Checkpoints,
        kills: TaskKills,
    ) -> None:
        self._settings = settings
        self._registration = registration
        self._workload = workload
        self._checkpoints = checkpoints
        self._kills = kills
        self.ends_us = 0
        """When the agent must have left, as in AgentInfo."""
        self.is_released = False
        """Whether the leader has removed this agent."""
        self._endings: dict[str, Ending] = {}
        self._checkpoint_drain_us = 0
        self._is_draining_early = False
        self._is_idle = False
        self._busy_us = 0
        self._connected_us = 0

    def begin(self, ctx: Context) -> None:
        if not self._settings.ephemeral:
            return

        self._busy_us = self._connected_us = ctx.now_us
        exit_us = self._settings.ends_us
        if exit_us:
            longest_notice_us = max(0, exit_us - ctx.now_us) // 5
            self._checkpoint_drain_us = exit_us - min(MAX_CHECKPOINT_NOTICE_US, longest_notice_us)
            ending = Ending(END_TIME, exit_us - min(MAX_NOTICE_US, longest_notice_us), exit_us)
            self._endings[ending.reason] = ending
            self.ends_us = ending.eviction_us
            self._note_lifetime(ctx, ending)
        ctx.set_timer(TIMER, SECOND_US)

    def _note_lifetime(self, ctx: Context, ending: Ending) -> None:
        """Record the lifetime of a pool's host. All hosts of a pool last equally long. Of other hosts, the next one may
        last longer.
        """
        for attribute in self._settings.attributes:
            if attribute.name == POOL_ATTRIBUTE:
                fresh_us = min(MAX_FRESH_US, (ending.exit_us - ctx.now_us) // 5)
                self._workload.lifetime = PoolLifetime(attribute.value, ctx.now_us + fresh_us, ending.drain_us)

    def note_work(self, ctx: Context, framework: FrameworkInfo) -> None:
        """Start the idle time again, unless the framework runs on every host anyway."""
        if EVERY_HOST not in framework.labels:
            self._busy_us = ctx.now_us

    @handles(HostEnding, sender=Sender.PORT)
    def on_host_ending(self, ctx: Context, _sender: Address, message: HostEnding) -> None:
        if self._settings.ephemeral and message.reason not in self._endings:
            ctx.log("host_ending", text=message.reason, left_ms=message.left_ms)
            self._endings[message.reason] = Ending(message.reason, ctx.now_us, ctx.now_us + message.left_ms * 1_000)
            self._workload.is_host_ending = True
            self._workload.has_got_sigterm |= message.is_sigterm
            self.check(ctx)

    @timer(TIMER)
    def check(self, ctx: Context, _rest: str = "") -> None:
        """Ask for the drain that is due, or give up."""
        ctx.set_timer(TIMER, SECOND_US)
        self._track_idleness(ctx)
        self._drain_early_for_checkpoints(ctx)
        begun = (ending for ending in self._endings.values() if ending.drain_us <= ctx.now_us)
        ending = min(begun, key=lambda ending: ending.exit_us, default=None)

        registration = self._registration
        if ending is not None and ctx.now_us >= ending.exit_us:
            self._give_up(ctx, f"{ending.reason}, and its drain did not end in time")
        elif registration.connected:
            self._connected_us = ctx.now_us
            self._ask_for_drain(ctx, ending)
        elif ctx.now_us - self._connected_us >= self._settings.orphan_timeout_ms * 1_000:
            self._give_up(ctx, f"it has had no master for {self._settings.orphan_timeout_ms / 1_000:g} s")

    def _drain_early_for_checkpoints(self, ctx: Context) -> None:
        """Begin the drain earlier if the host has checkpoints. Only the start of the drain moves. Its deadline stays,
        and so the other tasks have all their time.
        """
        ending = self._endings.get(END_TIME)
        if ending is None or not self._checkpoint_drain_us <= ctx.now_us < ending.drain_us:
            return

        if self._checkpoints.has_unfinished:
            self._is_draining_early = True
            self._endings[END_TIME] = ending._replace(drain_us=ctx.now_us)
            if self._workload.lifetime is not None:
                self._workload.lifetime = self._workload.lifetime._replace(drain_us=ctx.now_us)

    @on_event("vacating")
    def stop_checkpoint_writers(self, ctx: Context, vacate: Vacate) -> None:
        """In an early drain, the tasks with checkpoints get at most half of the time. The rest is for the copies."""
        if not self._is_draining_early:
            return

        usual_grace_ms = self._endings[END_TIME].closing_us // 2_000
        within_ms = max(vacate.left_ms // 2, usual_grace_ms)
        for run in self._workload.runs():
            checkpoint = run.task.command.checkpoint if run.task.command else None
            if checkpoint is None or not checkpoint.is_resumable or run.overdue:
                continue

            if run.stream.state is TaskState.RUNNING:
                run.killed_by = DRAIN
                self._kills.evict(ctx, run, warning_ms=None, within_ms=within_ms)
            elif run.stop_signal_us and not run.stream.terminal:  # its warning may last until the drain's deadline
                self._kills.evict(ctx, run, warning_ms=None, within_ms=within_ms)

    def _track_idleness(self, ctx: Context) -> None:
        idle_us = self._settings.idle_exit_ms * 1_000
        if not idle_us:
            return

        for framework in self._workload.frameworks.values():
            if framework.executors or any(not run.stream.terminal for run in framework.runs.values()):
                self.note_work(ctx, framework.info)
        if not self._registration.connected:  # work may be waiting for it
            self._busy_us = ctx.now_us
        self._is_idle = ctx.now_us - self._busy_us >= idle_us

    def _ask_for_drain(self, ctx: Context, ending: Ending | None) -> None:
        leader = self._registration.master
        if ending is not None:
            deadline_ms = max(0, ending.eviction_us - ctx.now_us) // 1_000
            ctx.send(leader, DrainSelf(ending.reason, deadline_ms, max_grace_ms=ending.closing_us // 2_000))
        elif self._is_idle:
            ctx.send(leader, DrainSelf("it is idle", IDLE_DEADLINE_MS))

    def _give_up(self, ctx: Context, why: str) -> None:
        ctx.warn("agent_gives_up", text=why)
        self._registration.disconnect(ctx)
        ctx.stop(why)
