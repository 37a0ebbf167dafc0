"""The channels that carry a `Client`'s requests: on an asyncio loop (`looped`), or blocking the caller (`blocking`)."""

from collections.abc import Callable, Mapping
from typing import Protocol

import msgspec

from mesos_actor.protocol.ids import Address, Node, OperationId, actor_of, node_of
from mesos_actor.protocol.messages.questions import WhoLeads
lazy from mesos_actor.protocol.messages.base import Message
lazy from mesos_actor.transport.security import Keys

Report = Callable[[str, Mapping[str, object]], None]
"""A callback that receives the transport's events, such as a failed handshake."""
LOST_S = 20.0
"""The time after which a request is sent again although its probe has no answer; it doubles each time. A master whose
inbox is full may have dropped both.
"""
PROBE = "probe-"
"""The start of a probe's operation id. Its number follows."""
KEEP_S = 30.0
"""The time after which a request is forgotten if its caller has not come back."""
BULK_REQUESTS = ("ReadFile", "ListFiles", "FindRemovals", "SendWorkdir")
"""The classes of requests for bulk data. A master drops these when too many are open, and relies on their repetition
(features/results).
"""


class Channel(Protocol):
    """The interface that carries a client's requests and their answers, and keeps the list of masters up to date. It
    knows nothing of leaders.
    """

    @property
    def keys(self) -> Keys | None:
        """The keys in use, once it is open; None without security."""
        ...

    async def open(self) -> None:
        """Call this before the first request."""

    async def close(self) -> None:
        """End all links."""

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        """Send `message` and return the answer with `operation_id`; None on timeout, or if the link is lost.
        After a timeout, a master gets no copy while the request is in its queue, and its late answer counts."""

    async def sleep(self, seconds: float) -> None:
        """Let this time pass."""

    def is_absent(self, node: Node) -> bool:
        """Whether the latest attempt to connect to `node` found nobody there."""
        ...

    def is_connected(self, node: Node) -> bool:
        """Whether a link to `node` is up."""
        ...


class Pending(msgspec.Struct):
    """A client's request that has been sent to a master, with its answer once that arrives."""

    repeat_at_s: float
    patience_s: float
    left_s: float = 0.0
    """When its caller last stopped waiting."""
    answer: Message | None = None
    probe: int = 0
    """The number of the probe that has followed its latest copy; 0 if none has."""


class UnansweredRequests:
    """A client's unanswered requests to masters whose wait has timed out, kept so that a retry sends no second copy. A
    channel calls `begin` before it waits for an answer, and `keep` if that wait times out.

    A link that stands has delivered the request. A copy would only make a slow leader slower, which would cause more
    copies: such an overload outlasts its trigger. So a caller who asks again under the same id goes on waiting.

    But a master may forget a request, as when it restarts or too many wait for one write. So one cheap probe follows
    the request. A master reads a link in order, so once the probe is answered, a copy cannot lengthen the queue.
    """

    def __init__(self) -> None:
        #: In the order of `Pending.left_s`.
        self._kept: dict[tuple[Node, OperationId], Pending] = {}
        self._probes = 0
        #: master -> the number of the latest probe that it has answered
        self._answered_probes: dict[Node, int] = {}

    def begin(
        self, to: Address, message: Message, operation_id: OperationId, now_s: float
    ) -> tuple[Pending, Message | None]:
        """Return the request, which may have its answer already, and what to send: `message`, a probe or nothing."""
        pending = self._kept.pop((node_of(to), operation_id), None)
        if pending is None:
            return Pending(now_s + LOST_S, LOST_S), message
        if pending.answer is not None:
            return pending, None

        if 0 < pending.probe <= self._answered_probes.get(node_of(to), 0):
            return Pending(now_s + LOST_S, LOST_S), message
        if now_s >= pending.repeat_at_s:
            patience_s = 2 * pending.patience_s
            return Pending(now_s + patience_s, patience_s), message
        if pending.probe or type(message).__name__ == "Join":  # an invitation's holder may send nothing else
            return pending, None

        self._probes += 1
        pending.probe = self._probes
        return pending, WhoLeads(operation_id=OperationId(f"{PROBE}{pending.probe}"))

    def keep(self, to: Address, message: Message, operation_id: OperationId, pending: Pending, now_s: float) -> None:
        """Remember a request whose link still stands."""
        if actor_of(to) != "master" or type(message).__name__ in BULK_REQUESTS:
            return
        pending.left_s = now_s
        self._kept[node_of(to), operation_id] = pending
        while self._kept[oldest := next(iter(self._kept))].left_s < now_s - KEEP_S:
            del self._kept[oldest]

    def store_answer(self, node: Node, operation_id: OperationId, answer: Message) -> bool:
        """Store the first answer to a request that is kept. Returns whether the request is one of those."""
        number = operation_id.removeprefix(PROBE)
        if number != operation_id and number.isdecimal():
            self._answered_probes[node] = int(number)
        pending = self._kept.get((node, operation_id))
        if pending is not None and pending.answer is None:
            pending.answer = answer
        return pending is not None

    def forget_link(self, node: Node) -> None:
        """The link is lost, so its requests without an answer must be sent again."""
        self._kept = {key: kept for key, kept in self._kept.items() if key[0] != node or kept.answer is not None}
