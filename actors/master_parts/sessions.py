"""Sessions: finds the framework or agent behind a sender, and postpones framework messages that must wait.

A framework's messages about tasks must not overtake their launch, which is processed in portions if it is large.
"""

from __future__ import annotations

from collections.abc import Callable

from ...protocol.ids import Address, FrameworkId, actor_of
from ...protocol.messages.agents import Ping
from ...protocol.messages.base import Message
from ...protocol.messages.operations import AcknowledgeOperation, ReconcileOperations
from ...protocol.messages.scheduler import (
    Accept,
    AcceptGang,
    Acknowledge,
    AgentLost,
    Decline,
    ExecutorLost,
    Heartbeat,
    InstructionDone,
    Kill,
    Reconcile,
    RequestDemand,
    Revive,
    StopExecutor,
    Suppress,
    ToExecutor,
    Unsubscribe,
    Update,
)
from ...protocol.messages.values import Status
from ...protocol.ownership import AGENT_PRINCIPAL, TRUSTED, may_act_for
from ...protocol.senders import Sender
from ..actor import Context, handles
from ..composition import timer
from .portions import PortionedWork
from .postponed import Postponed
from .tables.entries import AgentEntry, FrameworkEntry, TaskEntry
from .tables.term_tables import TermTables

FrameworkMessage = (
    Accept
    | AcceptGang
    | Acknowledge
    | AcknowledgeOperation
    | Decline
    | Heartbeat
    | InstructionDone
    | Kill
    | Reconcile
    | ReconcileOperations
    | RequestDemand
    | Revive
    | StopExecutor
    | Suppress
    | ToExecutor
    | Unsubscribe
)
"""Messages that only a subscribed framework may send."""
AFTER_LAUNCHES = (Kill, Reconcile, ReconcileOperations, RequestDemand, StopExecutor)
"""Messages that refer to tasks, and so must not overtake their launch."""
PORTION_PAUSE_US = 5_000
"""Pause between two portions; leaves at least half of the time for other messages."""
MESSAGES_PER_TURN = 100
"""Limit on postponed messages handled in one turn."""


class Sessions:
    """Maps senders to frameworks and agents, and sends messages to them."""

    def __init__(self, tables: TermTables, portions: PortionedWork) -> None:
        self.term = tables.term
        self.cluster = tables.cluster
        self.timers = tables.timers
        self.replies = tables.replies
        self.portions = portions
        #: framework messages that are queued behind a large one
        self.postponed = Postponed()
        self.catching_up = FrameworkId("")
        """The framework whose postponed message is being handled."""
        self.dispatch: Callable[[Context, Address, Message], None]
        """Handles a postponed message; set once all parts of the term exist."""

    def subscribed(self, ctx: Context, sender: Address, message: FrameworkMessage) -> FrameworkEntry | None:
        """Return the framework that `sender` acts for, if it subscribed from there; otherwise send a refusal. (An
        address alone is weak proof: another process may reuse it after the first has exited.)"""
        framework = self.cluster.frameworks.get(message.framework_id)
        here = framework is not None and framework.connected and framework.address == sender
        if framework is not None and here and may_act_for(framework.info.principal, ctx.principal):
            if self.postponed and isinstance(message, AFTER_LAUNCHES) and message.framework_id in self.postponed:
                return self._after_others(ctx, framework, message)
            return framework
        if self.portions.is_removed(message.framework_id):
            self.replies.refuse(ctx, sender, message, "removed", "Framework has been removed", fatal=True)
        elif framework is not None and framework.connected and may_act_for(framework.info.principal, ctx.principal):
            # It missed the first notice. If it subscribed again, it would displace its successor.
            self.replies.refuse(ctx, sender, message, "failed-over", "Framework failed over", fatal=True)
        else:
            text = f"Framework {message.framework_id} is not subscribed from here: subscribe first"
            self.replies.refuse(ctx, sender, message, "not-subscribed", text)
        return None

    def registered(self, ctx: Context, sender: Address, message: Message) -> AgentEntry | None:
        """The connected agent at `sender`. Another trusted process is told to register."""
        entry = self.cluster.agent_at.get(sender)
        if entry is not None and entry.connected:
            return entry
        if (ctx.principal in TRUSTED or ctx.principal.startswith(AGENT_PRINCIPAL)) and actor_of(sender):
            ctx.send(sender, Ping(self.term.number, connected=False))
        ctx.warn("not_registered", sender=sender, kind=type(message).__name__)
        return None

    def known_agent(self, _ctx: Context, sender: Address, _message: Message) -> AgentEntry | None:
        """The agent that registered from `sender`, also while its link is lost."""
        return self.cluster.agent_at.get(sender)

    def tell(self, ctx: Context, framework_id: FrameworkId, message: AgentLost | ExecutorLost) -> None:
        framework = self.cluster.frameworks.get(framework_id)
        if framework is not None and framework.connected:
            ctx.send(framework.address, message)

    def tell_status(self, ctx: Context, task: TaskEntry, status: Status) -> None:
        """Send a master-generated update once to the task's framework, if that is connected."""
        task.forwarded = status.state
        framework = self.cluster.frameworks.get(task.framework_id)
        if framework is not None and framework.connected:
            ctx.send(framework.address, Update(task.framework_id, status))

    def team_of(self, framework: FrameworkEntry) -> str:
        """The team whose limit the framework's postponed messages use."""
        return self.cluster.access.team_of(framework.info.principal)

    def go_on_later(self, ctx: Context, framework: FrameworkEntry, rest: FrameworkMessage) -> None:
        """Postpone the rest of a large message to a later turn, so that other messages are handled in between."""
        self._postpone(ctx, framework, rest)
        self.timers.arm(ctx, "postponed", PORTION_PAUSE_US)

    def _after_others(
        self, ctx: Context, framework: FrameworkEntry, message: FrameworkMessage
    ) -> FrameworkEntry | None:
        """Postpone a message about tasks while launches are pending. Returns the framework if it need not wait."""
        if self.catching_up == framework.framework_id:
            return framework
        self._postpone(ctx, framework, message)
        return None

    def _postpone(self, ctx: Context, framework: FrameworkEntry, message: FrameworkMessage) -> None:
        first = self.catching_up == framework.framework_id
        if not self.postponed.put(framework.framework_id, self.team_of(framework), message, first):
            text = "Too many messages of this framework or its principal wait for launches: send this one again later"
            self.replies.refuse(ctx, framework.address, message, "full", text)

    @timer("postponed")
    def catch_up(self, ctx: Context, _rest: str) -> None:
        """Handle the next postponed messages, up to the first large one."""
        for _ in range(MESSAGES_PER_TURN):
            found = self.postponed.take()
            if found is None:
                return
            self.catching_up, message = found
            framework = self.cluster.frameworks[self.catching_up]
            self.dispatch(ctx, framework.address, message)
            self.catching_up = FrameworkId("")
            if isinstance(message, Accept | Decline):
                break
        if self.postponed:
            self.timers.arm(ctx, "postponed", PORTION_PAUSE_US)

    @handles(Heartbeat, sender=Sender.FRAMEWORK)
    def on_heartbeat(self, ctx: Context, framework: FrameworkEntry, message: Heartbeat) -> None:
        ctx.send(framework.address, message)
