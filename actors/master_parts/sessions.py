"""Sessions: finds the framework or agent behind a sender, and postpones framework messages that must wait.

A framework's messages about tasks must not overtake their launch, which is processed in chunks if it is large.
"""

from collections import Counter, deque
from typing import Any

import msgspec

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.chunks import ChunkedWork
from mesos_actor.actors.master_parts.reconciliation import MAX_QUESTIONS
from mesos_actor.actors.master_parts.state.cluster_state import MAX_MAILED_STATUSES
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.decoded_size import decoded_bytes
from mesos_actor.protocol.ids import Address, FrameworkId, actor_of
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.operations import ReconcileOperations
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    AgentLost,
    Decline,
    ExecutorLost,
    Heartbeat,
    Kill,
    Reconcile,
    RequestDemand,
    StopExecutor,
    Update,
)
from mesos_actor.protocol.messages.values import Launch, Status
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL, TRUSTED, may_act_for
from mesos_actor.protocol.senders import Sender

MAX_WAITING = 10_000
"""The most postponed messages of one framework; one more is refused as `full`."""
MAX_PRINCIPAL_BYTES = 64 << 20
"""Limit on the estimated memory of the waiting messages of all frameworks of a team: about 45,000 small command tasks.
One message may exceed it."""
AFTER_LAUNCHES = (Kill, Reconcile, ReconcileOperations, RequestDemand, StopExecutor)
"""Messages that refer to tasks, and so must not overtake their launch."""
CHUNK_PAUSE_US = 5_000
"""Pause between two chunks; leaves at least half of the time for other messages."""
MESSAGES_PER_TURN = 100
"""Limit on postponed messages handled in one turn."""


# Queues of framework messages that are postponed to a later turn. Pure.
#
# A message that is too much work for one turn is processed in chunks, and messages that depend on it queue behind it.


class PartialLaunch(Launch, frozen=True):
    """The rest of a partly processed launch of tasks, with the results so far: the whole operation gets one reply."""

    asked: int = 0
    refused: int = 0
    problem: str = ""
    """The error of the first refused task."""

    @classmethod
    def of(cls, launch: Launch, asked: int, refused: int, problem: str) -> PartialLaunch:
        """The rest of `launch` after its next `asked` tasks, of which `refused` were refused."""
        if isinstance(launch, PartialLaunch):
            asked = launch.asked + asked
            refused = launch.refused + refused
            problem = launch.problem or problem
            done = asked - launch.asked
        else:
            done = asked
        return cls(launch.tasks[done:], launch.operation_id, asked=asked, refused=refused, problem=problem)

    @property
    def text(self) -> str:
        """A human-readable error; empty if there was none."""
        return f"{self.refused} of {self.asked} tasks refused: {self.problem}" if self.refused else ""


class _Queue(msgspec.Struct, eq=False):
    """One framework's messages, oldest first, each with its cost in bytes."""

    team: str
    messages: deque[tuple[Message, int]] = msgspec.field(default_factory=deque)
    questions: int = 0


class Postponed:
    """The queues of postponed messages, one for each framework, served round-robin. The messages of one team
    (`Access.team_of`) share a limit.
    """

    def __init__(self) -> None:
        self._queues: dict[FrameworkId, _Queue] = {}
        self._costs_bytes: Counter[str] = Counter()
        #: the cost of the message taken last, which its rest inherits
        self._taken_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._queues)

    def __contains__(self, framework: object) -> bool:
        return framework in self._queues

    def has_space(self, framework: FrameworkId, team: str) -> bool:
        """Whether one more long accept of this framework may begin. If so, `put` takes its rest."""
        return not self._is_full(self._queues.get(framework) or _Queue(team))

    def _is_full(self, queue: _Queue) -> bool:
        return len(queue.messages) >= MAX_WAITING or self._costs_bytes[queue.team] >= MAX_PRINCIPAL_BYTES

    def put(self, framework: FrameworkId, team: str, message: Message, first: bool = False) -> bool:
        """Queue a message: at the front with `first`, for the rest of the one taken last. False if there is no
        space."""
        queue = self._queues.get(framework) or _Queue(team)
        questions = queue.questions + _questions(message)
        if first:
            cost_bytes = self._taken_bytes
            queue.messages.appendleft((message, cost_bytes))
        elif self._is_full(queue) or questions > MAX_QUESTIONS:
            return False
        else:
            cost_bytes = decoded_bytes(message)
            queue.messages.append((message, cost_bytes))
        queue.questions = questions
        self._costs_bytes[queue.team] += cost_bytes
        self._queues[framework] = queue
        return True

    def pop(self) -> tuple[FrameworkId, Message] | None:
        """Pop the next message, in round-robin order of the frameworks."""
        framework = next(iter(self._queues), None)
        if framework is None:
            return None
        queue = self._queues.pop(framework)
        message, self._taken_bytes = queue.messages.popleft()
        queue.questions -= _questions(message)
        self._deduct(queue.team, self._taken_bytes)
        if queue.messages:
            self._queues[framework] = queue
        return framework, message

    def forget(self, framework: FrameworkId) -> None:
        """Discard the queue of a disconnected framework."""
        queue = self._queues.pop(framework, None)
        if queue is not None:
            self._deduct(queue.team, sum(cost_bytes for _, cost_bytes in queue.messages))

    def _deduct(self, team: str, cost_bytes: int) -> None:
        self._costs_bytes[team] -= cost_bytes
        if not self._costs_bytes[team]:
            del self._costs_bytes[team]


def _questions(message: Message) -> int:
    return len(message.tasks) if isinstance(message, Reconcile) else 0


class Sessions(TermPart):
    """The leader's part that maps the senders of messages to frameworks and agents, and sends messages to them."""

    def __init__(self, tables: TermTables, chunks: ChunkedWork) -> None:
        super().__init__(tables)
        self.chunks = chunks
        #: framework messages that are queued behind a large one
        self.postponed = Postponed()
        self.catching_up = FrameworkId("")
        """The framework whose postponed message is being handled."""

    def subscribed(self, ctx: Context, sender: Address, message: Any) -> FrameworkEntry | None:
        """Return the message's framework, if that subscribed from `sender`; otherwise send a refusal. (An
        address alone is weak proof: another process may reuse it after the first has exited.)"""
        framework = self.cluster.frameworks.get(message.framework_id)
        here = framework is not None and framework.connected and framework.address == sender
        if framework is not None and here and may_act_for(framework.info.principal, ctx.principal):
            waits = self.postponed and isinstance(message, AFTER_LAUNCHES) and message.framework_id in self.postponed
            if waits and self.catching_up != framework.framework_id:
                self._postpone(ctx, framework, message)
                return None
            return framework
        # One that has expired learns so from the answer to its Subscribe, which cannot be mistaken for its successor's.
        if self.chunks.is_removed(message.framework_id) and not self.chunks.has_expired(message.framework_id):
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

    def send_to_framework(self, ctx: Context, framework_id: FrameworkId, message: AgentLost | ExecutorLost) -> None:
        framework = self.cluster.frameworks.get(framework_id)
        if framework is not None and framework.connected:
            ctx.send(framework.address, message)

    def send_status(self, ctx: Context, task: TaskEntry, status: Status) -> None:
        """Send a master-generated update once to the task's framework, if that is connected or dormant."""
        task.forwarded = status.state
        framework = self.cluster.frameworks.get(task.framework_id)
        if framework is not None and framework.connected:
            ctx.send(framework.address, Update(task.framework_id, status))
        elif framework is not None and framework.is_dormant:
            self.cluster.post(framework, Update(task.framework_id, status), MAX_MAILED_STATUSES)

    def postpone_rest(self, ctx: Context, framework: FrameworkEntry, rest: Message) -> None:
        """Postpone the rest of a large message to a later turn, so that other messages are handled in between."""
        self._postpone(ctx, framework, rest)
        self.timers.arm(ctx, "postponed", CHUNK_PAUSE_US)

    def _postpone(self, ctx: Context, framework: FrameworkEntry, message: Message) -> None:
        first = self.catching_up == framework.framework_id
        team = self.cluster.access.team_of(framework.info.principal)
        if not self.postponed.put(framework.framework_id, team, message, first):
            text = (
                "Too many messages of this framework or its principal wait for launches: send this message again later"
            )
            self.replies.refuse(ctx, framework.address, message, "full", text)

    @timer("postponed")
    def handle_postponed(self, ctx: Context, _rest: str) -> None:
        """Handle the next postponed messages, up to the first large one."""
        for _ in range(MESSAGES_PER_TURN):
            found = self.postponed.pop()
            if found is None:
                return
            self.catching_up, message = found
            framework = self.cluster.frameworks[self.catching_up]
            self.composition.on_message(ctx, framework.address, message)
            self.catching_up = FrameworkId("")
            if isinstance(message, Accept | Decline):
                break
        if self.postponed:
            self.timers.arm(ctx, "postponed", CHUNK_PAUSE_US)

    @handles(Heartbeat, sender=Sender.FRAMEWORK)
    def on_heartbeat(self, ctx: Context, framework: FrameworkEntry, message: Heartbeat) -> None:
        ctx.send(framework.address, message)
