"""The master's handling of lost agents: pings, re-registration deadlines, and marking agents unreachable or gone.

Source: Mesos src/master/master.cpp `SlaveObserver`, `markUnreachable`, `markGone`, `unregisterSlave`.
"""

from collections import deque
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, after_refusal, on_event, timer
from mesos_actor.actors.conditions import bounded, obstacles
from mesos_actor.actors.master_parts.chunks import ChunkedWork, Chunks
from mesos_actor.actors.master_parts.kills import kill_message
from mesos_actor.actors.master_parts.membership import removals
from mesos_actor.actors.master_parts.membership.history import History
from mesos_actor.actors.master_parts.membership.slow_starts import apply_slow_starts
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.reconciliation import (
    announcer_of_loss,
    explicit,
    known_with_result,
    patience_ms,
    status_of,
)
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.state.entries import AgentEntry, TaskEntry
from mesos_actor.actors.master_parts.state.failure_detector import SLICES, OutageDetector
from mesos_actor.actors.master_parts.state.losses import at_stake, files_of, volumes_at_stake
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.slow_hosts import SlowHosts
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol import releases
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, FrameworkId, Node, TaskId, node_of
from mesos_actor.protocol.messages.agents import (
    Ping,
    Pong,
    ReconcileTasks,
    ShutdownAgent,
    ShutdownFramework,
)
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.health import DISK_HANGS, LAUNCHER, has_lasted_too_long
from mesos_actor.protocol.messages.registry import (
    AgentRecord,
    Committed,
    Followers,
    MarkGone,
    MarkUnreachable,
    ProposalRefused,
    SetCordon,
)
from mesos_actor.protocol.messages.scheduler import AgentLost, OperationResult, Update
from mesos_actor.protocol.messages.values import Condition
from mesos_actor.protocol.ownership import GONE_TEXT, LOCAL
from mesos_actor.protocol.releases import Release, are_neighbours, parse_release
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState
from mesos_actor.protocol.validation.hosts import removal_error

STAGING_DOUBT_US = 10_000_000
"""The time after its launch at which a task that has had no update is reconciled with its agent."""
MAX_DOUBTS = 1_000
"""Limit on each of tasks, executors and kills checked per agent and ping; the rest follow later."""
MAX_MARKED_AT_ONCE = 1_000
"""Limit on agents marked unreachable per tick for a missed re-registration deadline; the rest follow in the next."""
CALL_AFTER_US = 1_000_000
"""Delay before a new leader contacts the agents that have not re-registered. Agents notice by themselves that the old
leader has died, but not that it hangs or is partitioned from the other masters."""
CALL_TICK_US = 100_000
"""The interval at which a new leader contacts further agents that have not re-registered."""
CALLS_A_TICK = 100
"""The most agents that a new leader contacts in one tick. Each call may open a connection, and a handshake costs 2 ms:
at most a fifth of a core.
"""
REGISTRATION_TIMER = "registration"
"""The timer for a registration that has met its agent's removal."""
REGISTRATION_PAUSE_US = 200_000
"""The pause before such a registration is validated again."""
CALL_ROUNDS = 3
"""The number of rounds in which a new leader contacts its missing agents. After these the agents' own links have timed
out, and they search for the leader themselves.
"""
AGENT_RECOVERY_US = 1_000
"""A new leader's CPU time to register one agent, without its tasks (benchmarks/cluster/large.py)."""
TASK_RECOVERY_US = 15
"""A new leader's CPU time for each task of a registering agent (benchmarks/cluster/large.py)."""
MIN_RECOVERY_MS = 1_000
"""The shortest recovery time that the leader announces to agents. Their default back-off covers a shorter one."""
LOST_EPHEMERAL_TIMER = "lost-ephemeral"
"""The name of the timer that removes ephemeral agents that stay unreachable."""
MACHINE_DOWN = "Machine is `DOWN` for maintenance; start the agent again after: mesos-actor maintenance up HOST"


# Finds the tasks, executors and kills that an agent has not confirmed, so that the master can ask again.
#
# Messages can be lost silently while a link stays up. An agent retries its unacknowledged updates, but only the master
# can detect requests that never reached the agent. (Mesos relies on TCP and on re-registration for this.)


def unconfirmed_tasks(agent: AgentEntry, now_us: int) -> list[tuple[FrameworkId, TaskId]]:
    """The tasks that the agent has not confirmed in time; those never reconciled come first."""
    since_us = now_us - STAGING_DOUBT_US
    found = [
        task
        for task in agent.tasks
        if (task.state is TaskState.STAGING and max(task.updated_us, task.asked_us) <= since_us)
        or (task.state is TaskState.DROPPED and _was_unknown_at_kill(agent, task))
    ]
    found.sort(key=lambda task: task.asked_us)
    for task in found[:MAX_DOUBTS]:
        task.asked_us = now_us
    return [(task.framework_id, task.task_id) for task in found[:MAX_DOUBTS]]


def _was_unknown_at_kill(agent: AgentEntry, task: TaskEntry) -> bool:
    """An agent answers the kill of an unknown task without an update id. Nobody can acknowledge that end, so the task
    stays, and its kill is repeated, until a reconciliation brings an update with an id."""
    return (task.framework_id, task.task_id) in agent.kills and not task.waiting and not task.reported


def idle_executors(agent: AgentEntry) -> list[tuple[FrameworkId, ExecutorId]]:
    """The executors without tasks. If one has ended, it holds its resources until the master learns of that."""
    if not agent.executors:
        return []
    busy = {(task.framework_id, task.executor_id) for task in agent.tasks if task.state not in TERMINAL}
    idle = [(f, e) for f, executors in agent.executors.items() for e in executors if (f, e) not in busy]
    return idle[:MAX_DOUBTS]


def due_kills(agent: AgentEntry) -> list[tuple[FrameworkId, TaskId, int]]:
    """The kills to resend at this ping: tasks that have not ended, with their grace periods."""
    due = [(framework, task, grace_ms) for (framework, task), grace_ms in list(agent.kills.items())[:MAX_DOUBTS]]
    for framework, task, grace_ms in due if len(due) < len(agent.kills) else ():
        del agent.kills[framework, task]  # to the end, so that the others have their turn
        agent.kills[framework, task] = grace_ms
    return due


def _can_be_called(ctx: Context, agent: AgentEntry) -> bool:
    """Whether the leader can open a connection to the agent. A master cannot dial an agent that has joined by an
    invitation, and reaches it only over that agent's link.
    """
    return not agent.key_id or bool(ctx.origin_of(node_of(agent.info.address)))


class AgentFailures(TermPart):
    """The leader's part that detects and handles disconnected and lost agents."""

    def __init__(
        self,
        tables: TermTables,
        registry: RegistryClient,
        chunks: ChunkedWork,
        sessions: Sessions,
        offers: Offers,
        history: History,
    ) -> None:
        super().__init__(tables)
        self.history = history
        self.registry = registry
        self.chunks = chunks
        self.sessions = sessions
        self.offers = offers
        #: agents not heard from in this term, to be contacted in this round of `call`
        self._calls: deque[AgentId] = deque()
        self._call_rounds = 0
        #: the agents of earlier terms that have neither registered in this one nor been given up
        self._expected: list[AgentEntry] = []
        #: why each pending MarkUnreachable or MarkGone was proposed
        self._causes: dict[AgentId, str] = {}
        self.recovered_agents = 0
        """Agents that the registry knew when this master began to lead."""
        self.held_removals = 0
        """Number of recovered agents past their deadline but not removed: see recovery_removal_limit_permille."""
        self._next_removal_us = 0
        """No agent is marked unreachable before this: see agent_removal_interval_ms."""
        self._outage = OutageDetector()
        self._followers: tuple[Node, ...] = ()

    @timer("ping")
    def ping(self, ctx: Context, _rest: str) -> None:
        """Ping one slice of the agents. Mark those unreachable that missed too many pings or their deadline."""
        may_blame = self.lag.may_blame(ctx)
        tick_us = self.settings.ping_interval_ms * 1_000 // SLICES
        self.timers.arm(ctx, "ping", tick_us)
        self.lag.tick(ctx, tick_us)

        due, lost = self.liveness.tick(counts=may_blame)
        self.cluster.speeds.disks.compare(ctx.now_us)
        self.cluster.speeds.processors.compare(ctx.now_us)
        here = self._make_ping()
        away = Ping(self.term.number, connected=False)
        for agent_id in due:
            entry = self.cluster.agents[agent_id]
            if entry.connected:
                is_in_doubt = self.liveness.missed(agent_id) > 1 or self.is_busy(agent_id)
                ctx.send(entry.address, replace(here, is_in_doubt=True) if is_in_doubt else here)
            elif entry.address and _can_be_called(ctx, entry):
                ctx.send(entry.address, away)
            if may_blame and entry.connected and (entry.tasks or entry.executors):
                self._repeat_unconfirmed(ctx, entry)
        if not may_blame:
            return

        agents = self.cluster.agents
        self._expected = [
            agent for agent in self._expected if agents.get(agent.agent_id) is agent and not agent.registered
        ]
        late = self.liveness.overdue(ctx.now_us, len(agents))
        if lost or late or self._expected or self._outage.since_us is not None:
            self._look_for_outage(ctx)

        lost = [agent_id for agent_id in lost if not self._is_spared(ctx, agent_id)]
        late = [agent_id for agent_id in late if not self._is_spared(ctx, agent_id)]
        late = list(dict.fromkeys((*late, *self._left_behind(ctx))))
        doomed = [(agent_id, self._why_silent(agents[agent_id])) for agent_id in lost]
        doomed += [(agent_id, "it did not register again in time") for agent_id in self._removable(ctx, late)]
        for agent_id, why in self._rate_limited(ctx, doomed):
            self._give_up(ctx, agent_id, why)

    def _why_silent(self, agent: AgentEntry) -> str:
        if agent.has_condition(DISK_HANGS):
            return "its disk hangs"
        if agent.has_condition(LAUNCHER):
            return "its launcher does not answer"
        return f"{self.settings.max_missed_pings} pings missed"

    @handles(Followers, sender=Sender.PORT)
    def on_followers(self, _ctx: Context, _sender: Address, message: Followers) -> None:
        self._followers = message.nodes
        self.cluster.follower_releases = message.releases

    def _is_spared(self, ctx: Context, agent_id: AgentId) -> bool:
        """Whether an outage protects the agent. Its own silence counts, so a network that keeps failing and recovering
        neither costs the work of the agents that come back, nor protects a dead one for ever."""
        if self._outage.since_us is None:
            return False
        silent_ms = (ctx.now_us - self.term.since_us) // 1_000
        if self.cluster.agents[agent_id].registered:
            silent_ms = (self.liveness.missed(agent_id) - 1) * self.settings.ping_interval_ms
        return silent_ms < self.settings.outage_window_ms

    @property
    def outage_until_us(self) -> int:
        """Until about then, the agents that fell silent with most others are not given up. 0 without an outage."""
        if self._outage.since_us is None:
            return 0
        noticed_after_ms = self.settings.ping_timeout_ms if not self._expected else 0
        return self._outage.since_us + (self.settings.outage_window_ms - noticed_after_ms) * 1_000

    def _return_us(self) -> int:
        """How long a working agent may take to reach this leader."""
        return (self.settings.ping_timeout_ms + self._recovery_ms()) * 1_000

    def _look_for_outage(self, ctx: Context) -> None:
        """Check whether most agents have fallen silent at once. Agents whose loss was announced are no sign of an
        outage, nor of its absence.
        """
        agents = [agent for agent in self.cluster.agents.values() if not (announcer_of_loss(agent) or agent.down)]
        silent = sum(not agent.connected or self.liveness.missed(agent.agent_id) > 1 for agent in agents)
        had_outage = self._outage.since_us is not None
        self._outage.update(ctx.now_us, silent, len(agents), self._return_us())

        # Every term begins without its agents, which is no news.
        if self._outage.since_us is not None and not had_outage and not self._expected:
            text = (
                f"{silent} of {len(agents)} agents are silent, so the network is suspected and no agent is given up yet"
            )
            ctx.warn("outage_suspected", text=text)

    def _left_behind(self, ctx: Context) -> list[AgentId]:
        """The agents that have not reached this leader, although at least half have, and long enough ago."""
        cluster = self.cluster
        are_most_back = 2 * len(self._expected) <= len(cluster.agents)
        if not are_most_back or self._outage.since_us is not None:
            return []
        if not self.lag.has_passed(ctx, self.term.since_us, self._return_us()):
            return []

        # After a restore, or an upgrade that shuts hosts out, an operator may still have to visit the hosts.
        if cluster.restore.is_recent(ctx.now_us, self.settings):
            return []
        missing = (agent for agent in self._expected if not self.chunks.is_under_way(("join", agent.agent_id)))
        return [agent.agent_id for agent in missing if are_neighbours(agent.info.agent_release, releases.THIS)]

    def _recovery_ms(self) -> int:
        """Return the value of `Ping.recovery_ms`."""
        tasks = self.cluster.task_count
        recovery_ms = (AGENT_RECOVERY_US * len(self.cluster.agents) + TASK_RECOVERY_US * tasks) // 1_000
        return recovery_ms if recovery_ms >= MIN_RECOVERY_MS else 0

    def expect_agents(self, ctx: Context) -> None:
        """At the start of a term, give agents a moment to re-register before contacting them."""
        self._expected = list(self.cluster.agents.values())
        self._calls = deque(self.cluster.not_reregistered)
        self._call_rounds = CALL_ROUNDS
        self.timers.arm(ctx, "call", CALL_AFTER_US + self._recovery_ms() * 1_000)

    @timer("call")
    def call(self, ctx: Context, _rest: str) -> None:
        """Announce this leader to some of the agents that have not re-registered, so that they register with it."""
        for _ in range(min(CALLS_A_TICK, len(self._calls))):
            agent_id = self._calls.popleft()
            if agent_id in self.cluster.not_reregistered and _can_be_called(ctx, self.cluster.agents[agent_id]):
                ctx.send(self.cluster.agents[agent_id].info.address, Ping(self.term.number, connected=False))
        if self._calls:
            self.timers.arm(ctx, "call", CALL_TICK_US)
        elif self._call_rounds > 1 and self.cluster.not_reregistered:
            self._calls = deque(self.cluster.not_reregistered)
            self._call_rounds = self._call_rounds - 1
            self.timers.arm(ctx, "call", self.settings.ping_interval_ms * 1_000)

    def _removable(self, ctx: Context, late: list[AgentId]) -> list[AgentId]:
        """Return the `late` agents that may be given up. Agents not seen in this term are spared while too many are
        missing.
        """
        silent = self.cluster.not_reregistered
        limit = self.settings.recovery_removal_limit_permille
        too_many = limit < 1_000 and self.recovered_agents > 0 and len(silent) * 1_000 > limit * self.recovered_agents
        held = sum(agent_id in silent for agent_id in late) if too_many else 0
        if bool(held) != bool(self.held_removals):
            text = f"{len(silent)} of {self.recovered_agents} agents have not come back since this master leads"
            ctx.warn("removals_held" if held else "removals_resumed", text=text, limit_permille=limit)
        self.held_removals = held
        free = [agent_id for agent_id in late if agent_id not in silent] if held else late
        return free[:MAX_MARKED_AT_ONCE]

    def _rate_limited(self, ctx: Context, doomed: list[tuple[AgentId, str]]) -> list[tuple[AgentId, str]]:
        """The agents that the rate limit allows to mark now. The others come up again while they do not answer."""
        interval_us = self.settings.agent_removal_interval_ms * 1_000
        if interval_us <= 0:
            return doomed
        waiting = [pair for pair in doomed if self.registry.pending.about(("agent", pair[0])) is None]
        if not waiting or ctx.now_us < self._next_removal_us:
            return []
        self._next_removal_us = ctx.now_us + interval_us
        return waiting[:1]

    def _repeat_unconfirmed(self, ctx: Context, entry: AgentEntry) -> None:
        """Repeat or reconcile requests that the agent should have confirmed by now: they may have been lost."""
        tasks = unconfirmed_tasks(entry, ctx.now_us)
        executors = idle_executors(entry)
        if tasks or executors:
            number = self.cluster.last_number
            ctx.send(entry.address, ReconcileTasks(self.term.number, tuple(tasks), tuple(executors), number))
        for framework_id, task_id, grace_ms in due_kills(entry):
            ctx.send(entry.address, kill_message(ctx, self, framework_id, task_id, grace_ms))

    def ping_now(self, ctx: Context, entry: AgentEntry) -> None:
        """Ask a connected agent for a Pong out of turn. A missing answer is not held against the agent."""
        ctx.send(entry.address, replace(self._make_ping(), is_in_doubt=True))

    def _make_ping(self) -> Ping:
        return Ping(
            self.term.number,
            recovery_ms=self._recovery_ms(),
            followers=self._followers,
            cluster_release=self.cluster.finished_release,
            asks_speed=any(map(self._needs_comparison, (self.cluster.speeds.disks, self.cluster.speeds.processors))),
        )

    def _needs_comparison(self, speeds: SlowHosts) -> bool:
        """Whether all agents should measure their speed. An idle cluster whose hosts are equally slow need not."""
        return bool(speeds.slow) or any(self.cluster.agents[agent_id].tasks for agent_id in speeds.with_long_sample())

    @handles(Pong, sender=Sender.KNOWN_AGENT)
    def on_pong(self, ctx: Context, entry: AgentEntry, message: Pong) -> None:
        if entry.agent_id != message.agent_id:
            return
        if not any(has_lasted_too_long(condition, ctx.now_us - entry.shift_us) for condition in message.conditions):
            self.liveness.answered(message.agent_id)
            entry.answered_us = ctx.now_us
        if entry.challenge is not None:
            entry.challenge = (entry.challenge[0], entry.challenge[1], True)
        for framework_id in message.frameworks:
            if framework_id not in self.cluster.frameworks and entry.connected:
                ctx.send(entry.address, ShutdownFramework(self.term.number, framework_id))
        stopping = self.cluster.pop_stopping(entry.agent_id).intersection(message.frameworks)
        if stopping or message.leaving:
            self.cluster.stopping[entry.agent_id] = stopping.union(message.leaving)
        if entry.connected:
            self.history.check_reports(ctx, entry, message.reports)
            entry.access_digest = message.access_digest
            entry.keys_digest = message.keys_digest
            entry.has_unsaved_results = message.has_unsaved_results
            entry.unsaved_jobs = message.unsaved_jobs
            if message.homes is not None and not entry.drained:  # a delayed Pong must not overrule Vacated
                entry.homes = message.homes
            apply_slow_starts(ctx, self.cluster, entry, message.slow_starts)
            entry.idle_tasks = message.idle_tasks
            self.cluster.speeds.disks.note(entry.agent_id, message.syncs)
            self.cluster.speeds.processors.note(entry.agent_id, message.lateness)
            entry.send_access(ctx, self.term.number, self.cluster.access)
            entry.send_keys(ctx, self.term.number, self.cluster.keys)
        if entry.ledger is not None:
            entry.ledger.used_bytes = {(role, volume_id): used for role, volume_id, used in message.volumes}
        if message.revocable != entry.revocable and entry.connected and entry.registered:
            self.offers.set_revocable(ctx, entry, message.revocable)
        if message.conditions != entry.conditions and entry.connected:
            self.note_conditions(ctx, entry, message.conditions)

    def note_conditions(self, ctx: Context, entry: AgentEntry, conditions: tuple[Condition, ...]) -> None:
        """Update an agent's conditions. Its resources are not offered while a condition blocks launches."""
        was_healthy = entry.healthy
        entry.conditions = bounded(conditions)
        self.cluster.update_impaired(entry)
        self.cluster.changes.note(("agent", entry.agent_id))
        if entry.healthy == was_healthy:
            return
        self.scheduling.set_agent_active(entry.agent_id, entry.ready)
        if entry.healthy:
            self.journal.add(ctx, "agent-ready", "no condition blocks launches", entry.agent_id)
            ctx.log("agent_ready", agent=entry.agent_id)
            self.offers.schedule_allocation(ctx)
        else:
            text = obstacles(entry.conditions, ctx.now_us - entry.shift_us)
            ctx.warn("agent_not_ready", agent=entry.agent_id, text=text)
            self.journal.add(ctx, "agent-not-ready", text, entry.agent_id)
            self.offers.rescind(ctx, self.outstanding.of_agent(entry.agent_id), "agent-not-ready")

    def disconnect_node(self, ctx: Context, node: Node) -> None:
        """Disconnect the agents of a process whose link was lost. They are expected to return."""
        for entry in list(self.cluster.agents_on.get(node, ())):
            if entry.connected:
                self.disconnect_agent(ctx, entry)
                self.journal.add(ctx, "agent-disconnected", "its connection closed", entry.agent_id)

    @on_event("agent_left")
    def recall_agent(self, ctx: Context, entry: AgentEntry) -> None:
        """Offer the agent no more until it is back: a job would use up all its attempts there within a second."""
        if entry.connected:
            self.disconnect_agent(ctx, entry)
            ctx.send(entry.address, Ping(self.term.number, connected=False))

    def disconnect_agent(self, ctx: Context, entry: AgentEntry) -> None:
        """Stop offers and messages for the agent until it registers again, and start its re-registration window."""
        entry.connected = False
        self.cluster.speeds.forget(entry.agent_id)
        entry.disconnected_us = ctx.now_us
        entry.challenge = None
        self.cluster.changes.note(("agent", entry.agent_id))
        self.scheduling.set_agent_active(entry.agent_id, active=False)
        self.offers.rescind(ctx, self.outstanding.of_agent(entry.agent_id), "disconnected")
        self.await_registration(ctx, entry)
        ctx.log("agent_disconnected", agent=entry.agent_id)

    def await_registration(self, ctx: Context, agent: AgentEntry | AgentRecord) -> None:
        """Start the time within which the agent must register."""
        window_ms = self.settings.reregister_window_ms
        if agent.info.ephemeral:
            window_ms = min(window_ms, self.settings.ephemeral_timeout_ms)
        self.liveness.open_window(agent.agent_id, ctx.now_us + window_ms * 1_000)

    def await_return(self, ctx: Context, record: AgentRecord) -> None:
        """Start the short timeout for an unreachable agent's return, if the agent is ephemeral."""
        if record.info.ephemeral:
            self.timers.arm(ctx, LOST_EPHEMERAL_TIMER, self.settings.ephemeral_timeout_ms * 1_000)

    def retry_registration_soon(self, ctx: Context, agent_id: AgentId) -> None:
        """Take the agent's open registration up again after a pause. The agent's own retry may come so late that its
        finished tasks have run again elsewhere.
        """
        self.timers.arm(ctx, f"{REGISTRATION_TIMER}:{agent_id}", REGISTRATION_PAUSE_US)

    def is_busy(self, agent_id: AgentId) -> bool:
        """Whether the agent has a pending registry operation or is being removed."""
        return self.registry.pending.about(("agent", agent_id)) is not None or self.chunks.is_under_way(
            ("lose", agent_id)
        )

    def _give_up(self, ctx: Context, agent_id: AgentId, why: str) -> None:
        """Mark a silent agent unreachable. One that was to be removed is marked gone, unless it is known to hold what
        must not be lost.
        """
        agent = self.cluster.agents.get(agent_id)
        drain = None if agent is None else agent.drain
        if agent is None or drain is None or not drain.mark_gone:
            self.mark_unreachable(ctx, agent_id, why)
            return

        # A permanent host may return with its disk.
        keeps_results = agent.save_problem or not agent.info.ephemeral
        losses = at_stake(agent, drain.lose) if keeps_results else volumes_at_stake(agent, drain.lose)
        if losses:
            self.mark_unreachable(ctx, agent_id, why)
        else:
            self.end_drain(ctx, agent_id, f"it was lost during its drain: {why}")

    def end_drain(self, ctx: Context, agent_id: AgentId, why: str) -> None:
        """Propose that a draining agent is gone, unless it is busy."""
        # A pending SetCordon may cancel this drain, and MarkGone cannot be undone.
        if self.is_busy(agent_id) or self.registry.pending.count(SetCordon):
            return
        if self.registry.propose(ctx, ("agent", agent_id), MarkGone(agent_id, ctx.now_us)):
            self._causes[agent_id] = why

    def mark_unreachable(self, ctx: Context, agent_id: AgentId, why: str) -> None:
        """Propose that the agent is unreachable, unless it is busy."""
        if not self.is_busy(agent_id):
            ctx.warn("agent_unreachable", agent=agent_id, text=why)
            entry = self.cluster.agents.get(agent_id)
            command = MarkUnreachable(agent_id, ctx.now_us, () if entry is None else entry.recorded_volumes())
            if entry is not None and parse_release(self.cluster.finished_release) >= Release(0, 9):
                command = replace(command, files=files_of(entry))
            if self.registry.propose(ctx, ("agent", agent_id), command):
                self._causes[agent_id] = why

    @after_commit(MarkUnreachable)
    def agent_unreachable(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(r for r in committed.records if isinstance(r, AgentRecord))
        text = f"Agent {record.agent_id} is unreachable"
        self.journal.add(ctx, "agent-unreachable", self._causes.pop(record.agent_id, ""), record.agent_id)
        work = self._remove_agent(ctx, record.agent_id, record, TaskState.UNREACHABLE, Reason.AGENT_REMOVED, text)
        self.chunks.do(ctx, ("lose", record.agent_id), work)
        self.await_return(ctx, record)

    @handles(MarkAgentGone, sender=Sender.OPERATOR)
    def on_mark_agent_gone(self, ctx: Context, sender: Address, message: MarkAgentGone) -> None:
        asked = self.registry.pending.about(("agent", message.agent_id))
        if self.is_busy(message.agent_id) and not (asked is not None and isinstance(asked.command, MarkGone)):
            text = f"Agent {message.agent_id} is just being registered or removed; ask again"
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="unavailable", text=text))
            return

        if self.cluster.gone_agents.has(message.agent_id):
            ctx.send(sender, OperationResult(message.operation_id, ok=True))
            return
        agent = self.cluster.any_agent(message.agent_id)
        if agent is not None and message.lose is not None and not self.cluster.is_gone(message.agent_id):
            losses = at_stake(agent, message.lose)
            if losses:
                self.replies.refuse(ctx, sender, message, "invalid", removal_error(agent.info.hostname, losses))
                return

        ctx.log("gone_by_order", agent=message.agent_id, principal=ctx.principal)
        command = MarkGone(message.agent_id, ctx.now_us)
        self.registry.propose(ctx, ("agent", message.agent_id), command, request_of(ctx, sender, message))

    @after_commit(MarkGone)
    def agent_gone(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(r for r in committed.records if isinstance(r, AgentRecord))
        entry = self.cluster.agents.get(record.agent_id)
        text = f"Agent {record.agent_id} was marked gone by an operator"
        cause = "its drain is complete" if operation.principal == LOCAL else f"requested by '{operation.principal}'"
        cause = self._causes.pop(record.agent_id, cause)
        agent = self.cluster.any_agent(record.agent_id)
        if agent is not None and (files := files_of(agent)) and files.results:
            cause += "; output files are lost with it"
        self.journal.add(ctx, "agent-gone", cause, record.agent_id)
        self._retire_key(record)
        if entry is not None and entry.connected:
            ctx.send(entry.address, ShutdownAgent(GONE_TEXT, end_tasks=True))
        self._report_unreachable_gone(ctx, record.agent_id, text)
        self.chunks.do(ctx, ("lose", record.agent_id), self._remove_gone(ctx, operation, record, text))

    def _retire_key(self, gone: AgentRecord) -> None:
        """Refuse the agent's key from now on, unless its host has another agent."""
        cluster = self.cluster
        if gone.key_id not in cluster.keys.keys:
            return
        everyone: list[AgentEntry | AgentRecord] = [*cluster.agents.values(), *cluster.inactive_agents.values()]
        holders = {agent.agent_id for agent in everyone if agent.key_id == gone.key_id}
        if all(map(cluster.is_gone, holders - {gone.agent_id})):
            cluster.keys.retired.add(gone.key_id)

    def _remove_gone(self, ctx: Context, operation: Operation, record: AgentRecord, text: str) -> Chunks[None]:
        """Remove a gone agent permanently. Notify the frameworks of its tasks, and reply to the requesters."""
        state = TaskState.GONE_BY_OPERATOR
        reason = Reason.AGENT_REMOVED_BY_OPERATOR
        ctx = yield from self._remove_agent(ctx, record.agent_id, record, state, reason, text)
        self.timers.advance(ctx, removals.TIMER, removals.KEY_US)
        for framework_id, task_id in self.cluster.awaited.pop(record.agent_id):
            framework = self.cluster.frameworks.get(framework_id)
            if framework is not None and framework.connected:
                status = explicit(self.cluster, framework, task_id, record.agent_id, ctx.now_us)
                if status is not None:
                    ctx.send(framework.address, Update(framework_id, status))
        self.registry.answer_done(ctx, operation)

    def _report_unreachable_gone(self, ctx: Context, agent_id: AgentId, text: str) -> None:
        """Report the agent's unreachable tasks as gone too."""
        state = TaskState.GONE_BY_OPERATOR
        reason = Reason.AGENT_REMOVED_BY_OPERATOR
        for task in self.cluster.end_unreachable(agent_id, state, ctx.now_us, reason, text):
            self.sessions.send_status(ctx, task, status_of(task, state, reason, text, ctx.now_us))

    @after_refusal(MarkUnreachable, MarkGone)
    def agent_not_marked(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        """Remove an agent from the tables if the registry does not know it. The operator still gets the refusal."""
        command = operation.command
        assert isinstance(command, MarkUnreachable | MarkGone)
        self._causes.pop(command.agent_id, None)
        if refused.reason == "unknown-agent":
            text = f"Agent {command.agent_id} is not in the registry"
            work = self._remove_agent(ctx, command.agent_id, None, TaskState.GONE, Reason.AGENT_REMOVED, text)
            self.chunks.do(ctx, ("lose", command.agent_id), work)
        return False

    def _remove_agent(
        self,
        ctx: Context,
        agent_id: AgentId,
        record: AgentRecord | None,
        state: TaskState,
        reason: Reason,
        text: str,
    ) -> Chunks[Context]:
        """Remove an agent: rescind its offers, move its tasks to `state`, and notify the affected frameworks."""
        entry = self.cluster.agents.get(agent_id)
        if entry is None:
            if record is not None:
                self.cluster.inactive_agents[agent_id] = record
                self.cluster.changes.note(("agent", agent_id))
            return ctx
        if self.chunks.is_under_way(("join", agent_id)):
            self.chunks.give_up(("join", agent_id))
            self.retry_registration_soon(ctx, agent_id)
        concerned: dict[FrameworkId, None] = dict.fromkeys((*entry.executors, *(t.framework_id for t in entry.tasks)))
        concerned |= dict.fromkeys(held.framework_id for held in self.outstanding.on_agent(agent_id))
        concerned |= entry.awaited_by
        self.offers.rescind(ctx, self.outstanding.of_agent(agent_id), "agent-lost")
        self.liveness.forget(agent_id)
        if entry.connected:
            entry.connected = False
            self.cluster.changes.note(("agent", agent_id))
            self.scheduling.set_agent_active(agent_id, active=False)
        since_us = 0 if record is None else record.since_us
        size = self.chunks.chunk_of(ctx)
        while entry.tasks:
            for task in list(islice(entry.tasks, size)):
                self._lose_task(ctx, task, state, reason, text, since_us)
            if entry.tasks:
                ctx = yield
        for framework_id, mine in list(entry.executors.items()):
            for executor_id in list(mine):
                self.cluster.forget_executor(entry, framework_id, executor_id)
        self.cluster.forget_agent(entry, record)
        for framework_id in concerned:
            self.sessions.send_to_framework(ctx, framework_id, AgentLost(agent_id))
        self.offers.schedule_allocation(ctx)
        ctx.log("agent_removed", agent=agent_id, text=text)
        return ctx

    def _lose_task(
        self, ctx: Context, task: TaskEntry, state: TaskState, reason: Reason, text: str, since_us: int
    ) -> None:
        if task.state not in TERMINAL:
            self.cluster.change(task, state, ctx.now_us, reason, text)
            self.journal.add(ctx, "task-lost", text, task.agent_id, task.framework_id, task.task_id)
        since_us = since_us if task.state is TaskState.UNREACHABLE else 0
        if task.forwarded not in TERMINAL:
            status = status_of(task, task.state, reason, text, ctx.now_us, since_us)
            agent = self.cluster.agents[task.agent_id]
            if task.state is state:
                status = replace(status, killed_by=announcer_of_loss(agent))
            if task.state is TaskState.UNREACHABLE:
                status = replace(status, patience_ms=patience_ms(self.cluster, agent, since_us, ctx.now_us))
            self.sessions.send_status(ctx, task, status)
        else:
            # The end is not acknowledged, so it may have been lost on its way, and no agent is left to repeat it.
            self.sessions.send_status(ctx, task, known_with_result(task, ctx.now_us))
        self.cluster.forget_task(task)
