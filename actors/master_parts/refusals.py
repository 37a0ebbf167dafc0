"""Keeps work away from what an agent has refused, so that the same launch is not repeated at once.

A port that another program has in use is offered to nobody. The pause doubles with each further refusal. Nothing is
persisted: a new leader is refused once more.
"""

from __future__ import annotations

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.scheduling import IN_USE
from mesos_actor.actors.master_parts.state.entries import AgentEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import FrameworkId, host_of
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.task_state import Source, TaskState

TIMER = "refusals"
"""The timer that ends pauses."""
FIRST_PAUSE_US = 15 * SECOND_US
"""The pause after a first refusal."""
MAX_PAUSE_US = 60 * SECOND_US
"""The longest pause, and so the longest that work waits after the cause has gone."""
FORGET_US = 600 * SECOND_US
"""How long after the end of its pause a refusal still lengthens the next pause."""


class _Pause(msgspec.Struct):
    """The time for which something that was refused is not tried again."""

    job: FrameworkId
    """The job that was refused last."""
    length_us: int
    until_us: int


class Refusals(TermPart):
    """The leader's part that avoids what agents have refused. `Tasks` calls `ended` for each unfinished task."""

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        super().__init__(tables)
        self._offers = offers
        #: (a host's IP address, a port that is in use there) -> its pause
        self._ports: dict[tuple[str, int], _Pause] = {}

    def ended(self, ctx: Context, agent: AgentEntry, task: TaskEntry, status: Status) -> None:
        """Begin a pause if the agent has refused the task."""
        if status.state is not TaskState.DROPPED or status.source is not Source.AGENT:
            return
        if not 0 < status.taken_port <= 65_535:
            return

        key = host_of(agent.info.address), status.taken_port
        before = self._ports.get(key)
        if before is None or before.until_us <= ctx.now_us:
            length_us = FIRST_PAUSE_US if before is None else min(2 * before.length_us, MAX_PAUSE_US)
            self._ports[key] = _Pause(task.framework_id, length_us, ctx.now_us + length_us)
            self.enforce(ctx)

    @on_event("job_instructed")
    def try_again(self, ctx: Context, job: FrameworkId) -> None:
        """End the job's pauses. Whoever asks for a retry or a change may have removed the cause."""
        others = {key: pause for key, pause in self._ports.items() if pause.job != job}
        if len(others) < len(self._ports):
            self._ports = others
            self.enforce(ctx)

    @timer(TIMER)
    def enforce(self, ctx: Context, _rest: str = "") -> None:
        """Tell the scheduler core what is paused now, and set the timer for the next change."""
        self._ports = {key: pause for key, pause in self._ports.items() if ctx.now_us < pause.until_us + FORGET_US}
        in_use: dict[str, list[tuple[int, int]]] = {}
        changes_us = []
        for (ip, port), pause in self._ports.items():
            is_paused = ctx.now_us < pause.until_us
            changes_us.append(pause.until_us if is_paused else pause.until_us + FORGET_US)
            if is_paused:
                in_use.setdefault(ip, []).append((port, port))

        self.scheduling.set_given_ports(IN_USE, {ip: ranges.canonical(ports) for ip, ports in in_use.items()})
        self._offers.schedule_allocation(ctx)
        if changes_us:
            self.timers.reset(ctx, TIMER, min(changes_us) - ctx.now_us)
