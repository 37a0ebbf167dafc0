"""Keeps work away from what an agent has refused, so that the same launch is not repeated at once.

An agent may refuse a launch, or the copy of a checkpoint. The job is then kept from that host: no offer, plan or
preemption counts on it. If only a port was in use, every job is kept from that port instead. The pause doubles with
each refusal in a row. Nothing is persisted: a new leader is refused once more.
"""

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.scheduling import IN_USE
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.actors.master_parts.state.pauses import WHOLE_HOST, Pause
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.task_history import MAX_TEXT
from mesos_actor.protocol.ids import AgentId, FrameworkId, host_of
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.resources import ranges

TIMER = "refusals"
"""The prefix of the timers that end a pause, and later forget it."""
FIRST_PAUSE_US = 2 * SECOND_US
"""A job's first pause on a host. It is short, since many causes pass at once."""
FIRST_PORT_PAUSE_US = 15 * SECOND_US
"""A port's first pause. It must outlast the launches that try the next ports."""
MAX_PAUSE_US = 60 * SECOND_US
"""The longest pause, and so the longest that work waits after the cause has gone."""
FORGET_US = 600 * SECOND_US
"""How long after the end of its pause a refusal still lengthens the next pause."""


class Refusals(TermPart):
    """The leader's part that avoids what agents have refused. `Tasks` and `Checkpoints` report to it."""

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        super().__init__(tables)
        self._offers = offers
        self._pauses = tables.cluster.pauses
        #: The timer of each port's pause that is on -> its host's IP address, and the port.
        self._ports: dict[str, tuple[str, int]] = {}

    # -- evidence

    def ended(self, ctx: Context, task: TaskEntry, status: Status) -> None:
        """Begin a pause if the task's agent has refused it."""
        if not status.is_refused_by_host:
            return

        port = status.taken_port if 0 < status.taken_port <= 65_535 else WHOLE_HOST
        pause = self._pauses.find(task.framework_id, task.agent_id, port)
        if pause is None or task.number > pause.last_number:
            self.refused(ctx, task.framework_id, task.agent_id, status.message or status.reason, port)

    def refused(self, ctx: Context, job: FrameworkId, agent_id: AgentId, text: str, port: int = WHOLE_HOST) -> None:
        """Begin a pause, unless one is on."""
        pause = self._pauses.find_or_add(job, agent_id, port, ctx.now_us)
        pause.text = text[:MAX_TEXT]
        pause.last_number = self.cluster.last_number
        if pause.is_on:
            return

        first_us = FIRST_PAUSE_US if port == WHOLE_HOST else FIRST_PORT_PAUSE_US
        doublings = min(pause.count, MAX_PAUSE_US.bit_length())
        pause.count += 1
        self._switch(ctx, pause, is_on=True)
        self.timers.reset(ctx, _timer_of(pause), min(first_us << doublings, MAX_PAUSE_US))

    def excuse(self, ctx: Context, job: FrameworkId, agent_id: AgentId) -> None:
        """Blame the agent for none of the job's present launches: it drops them because of another host."""
        pause = self._pauses.find_or_add(job, agent_id, WHOLE_HOST, ctx.now_us)
        pause.last_number = self.cluster.last_number
        self.timers.arm(ctx, _timer_of(pause), FORGET_US)

    def started(self, ctx: Context, task: TaskEntry) -> None:
        """Begin the count anew, since the agent takes some of the job's tasks. So one instance that does not fit keeps
        the others from the host only for moments.
        """
        pause = self._pauses.find(task.framework_id, task.agent_id)
        if pause is not None:
            pause.count = 0
            pause.since_us = ctx.now_us
            if pause.is_on:
                self.timers.advance(ctx, _timer_of(pause), FIRST_PAUSE_US)

    @on_event("job_instructed")
    def try_again(self, ctx: Context, job: FrameworkId) -> None:
        """End the job's pauses. Whoever asks for a retry or a change may have removed the cause."""
        for pause in self._pauses.of_job.get(job, {}).values():
            if pause.is_on:
                self._end(ctx, pause)

    # -- pauses

    @timer(TIMER)
    def expire(self, ctx: Context, name: str) -> None:
        job, agent_id, port = name.split(" ")
        pause = self._pauses.of_job[FrameworkId(job)][AgentId(agent_id), int(port)]
        if pause.is_on:
            self._end(ctx, pause)
        else:
            self._pauses.remove(pause)

    def _end(self, ctx: Context, pause: Pause) -> None:
        self._switch(ctx, pause, is_on=False)
        self.timers.reset(ctx, _timer_of(pause), FORGET_US)

    def _switch(self, ctx: Context, pause: Pause, *, is_on: bool) -> None:
        self._pauses.switch(pause, is_on=is_on)
        if pause.port != WHOLE_HOST:
            self._close_ports(pause)
        self._offers.schedule_allocation(ctx)

    def _close_ports(self, changed: Pause) -> None:
        self._ports.pop(_timer_of(changed), None)
        if changed.is_on:
            address = self.cluster.agents[changed.agent_id].info.address
            self._ports[_timer_of(changed)] = host_of(address), changed.port

        in_use: dict[str, list[tuple[int, int]]] = {}
        for ip, port in self._ports.values():
            in_use.setdefault(ip, []).append((port, port))
        self.scheduling.set_given_ports(IN_USE, {ip: ranges.canonical(ports) for ip, ports in in_use.items()})


def _timer_of(pause: Pause) -> str:
    return f"{TIMER}:{pause.job} {pause.agent_id} {pause.port}"
