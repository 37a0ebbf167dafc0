"""Queues of framework messages that are postponed to a later turn. Pure.

A message that is too much work for one turn is processed in portions, and messages that depend on it queue behind it.
"""

from __future__ import annotations

from collections import Counter, deque

from ...protocol.decoded_size import decoded_bytes
from ...protocol.ids import FrameworkId
from ...protocol.messages.base import Message
from ...protocol.messages.scheduler import Reconcile
from ...protocol.messages.values import Launch
from .reconciliation import MAX_QUESTIONS

MAX_WAITING = 10_000
"""Messages of one framework that may wait; one more is refused as `full`."""
MAX_PRINCIPAL_BYTES = 64 << 20
"""Limit on the estimated memory of the waiting messages of all frameworks of a team: about 45,000 small command tasks.
One message may exceed it."""


class Begun(Launch, frozen=True):
    """The rest of a partly processed launch, with the results so far: the whole operation gets one reply."""

    asked: int = 0
    refused: int = 0
    problem: str = ""
    """The error of the first refused task."""

    @classmethod
    def of(cls, launch: Launch, asked: int, refused: int, problem: str) -> Begun:
        """The rest of `launch` after its next `asked` tasks, of which `refused` were refused."""
        if isinstance(launch, Begun):
            asked, refused, problem = launch.asked + asked, launch.refused + refused, launch.problem or problem
            done = asked - launch.asked
        else:
            done = asked
        return cls(launch.tasks[done:], launch.operation_id, None, asked, refused, problem)

    @property
    def text(self) -> str:
        """A human-readable error; empty if there was none."""
        return f"{self.refused} of {self.asked} tasks refused: {self.problem}" if self.refused else ""


class _Queue:
    """One framework's messages, oldest first, each with its cost in bytes."""

    def __init__(self, team: str) -> None:
        self.team = team
        self.messages: deque[tuple[Message, int]] = deque()
        self.questions = 0


class Postponed:
    """A queue for each framework that has something waiting; the frameworks take turns. The messages of one team
    (`Access.team_of`) share a limit."""

    def __init__(self) -> None:
        self._queues: dict[FrameworkId, _Queue] = {}
        self._costs_bytes: Counter[str] = Counter()
        #: the cost of the message taken last, which its rest inherits
        self._taken_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._queues)

    def __contains__(self, framework: object) -> bool:
        return framework in self._queues

    def has_room(self, framework: FrameworkId, team: str) -> bool:
        """Whether one more long accept of this framework may begin. If so, `put` takes its rest."""
        return not self._is_full(self._queues.get(framework) or _Queue(team))

    def _is_full(self, queue: _Queue) -> bool:
        return len(queue.messages) >= MAX_WAITING or self._costs_bytes[queue.team] >= MAX_PRINCIPAL_BYTES

    def put(self, framework: FrameworkId, team: str, message: Message, first: bool = False) -> bool:
        """Queue a message: at the front with `first`, for the rest of the one taken last. False if there is no room."""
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

    def take(self) -> tuple[FrameworkId, Message] | None:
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
