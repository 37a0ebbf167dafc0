"""The part of the ZeroMQ transport that delivers messages to the process, with backpressure and fairness.

While the process has room, messages are delivered at once. Otherwise they wait in the intake, and reading slows to one
frame per connection and round, so that ZeroMQ and TCP push back on heavy senders. A peer that still fills its queue is
disconnected, with a notice that gives the reason.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

import msgspec

from ..protocol.errors import PeerError
from ..protocol.ids import Address, Node, Principal, address
from .codec import (
    Bulk,
    Envelope,
    Frame,
    Unreadable,
    packed,
    read_envelope,
)
from .intake import PORTION, Account, Intake, Parcel, is_trusted
from .security import CLUSTER
from .zmq_links import Connection, Link
from .zmq_sending import SENDS_TOO_MUCH, SendingHalf
from .zmq_sockets import Dialled

REFILL_BELOW = 64
"""The intake delivers only while the inbox is shorter than this, so new messages are handled soon."""

LONG_TURN_NS = 1_000_000
"""After a turn longer than this, clients get fewer messages per round."""

BEHIND_MESSAGES = 256
"""If an account has more messages in the intake, each of its connections is read at one frame per round."""

MAX_DECODED_MESSAGES = 10_000
"""If an account has more messages in the intake, further ones wait encoded: the intake's limits count encoded bytes."""


class IntakePart(SendingHalf):
    """Moves messages from decoded frames to the process's mailboxes."""

    _intake: Intake
    #: Alias of `_intake.turns`, read for every frame.
    _turns: deque[Account]
    #: Whether the last read of the listening socket stopped before it was empty.
    _unread = False
    #: Node whose link-loss event is queued behind its messages -> the account that holds them.
    _untold: dict[Node, str]
    _flush_handle: asyncio.Handle | None = None
    _intake_handle: asyncio.Handle | None = None
    #: Messages delivered per client and round; fewer while handling is slow.
    _portion = PORTION
    _waiting: Callable[[], int]
    _urgent: frozenset[str] = frozenset()

    def regulate(self, waiting: Callable[[], int], urgent: frozenset[str]) -> None:
        """See transport.Regulated."""
        self._waiting = waiting
        self._urgent = urgent

    @property
    def waiting_messages(self) -> int:
        """The number of messages in the intake."""
        return self._intake.messages

    @property
    def crowded(self) -> bool:
        """Whether messages wait in the intake."""
        return bool(self._intake.turns)

    @property
    def behind(self) -> bool:
        """Whether messages wait in the intake or in ZeroMQ."""
        return self._unread or bool(self._intake.turns)

    def let_in(self, turn_ns: int = 0) -> None:
        """Deliver from the intake while there is room, a portion of each account at most. See transport.Regulated."""
        self._portion = max(1, self._portion // 2) if turn_ns > LONG_TURN_NS else min(PORTION, self._portion + 1)
        intake = self._intake
        for _ in range(min(len(intake.turns), self._settings.turn_messages)):
            if self._closed or not intake.turns or self._waiting() >= REFILL_BELOW:
                return
            parcel, envelopes = intake.take(self._portion)
            if parcel.news:
                self._untold.pop(parcel.node, None)
                self._tell_lost(parcel.node)
            else:
                self._hand_over(parcel.node, parcel.principal, envelopes)

    def _let_in_soon(self) -> None:
        if self._intake_handle is None:
            self._intake_handle = self._loop.call_soon(self._let_in_again)

    def _let_in_again(self) -> None:
        self._intake_handle = None
        try:
            self.let_in()
        finally:
            if self._intake.turns and not self._closed:
                self._let_in_soon()

    # -- into the intake -----------------------------------------------------------------------------------------------

    def _put_aside(self, link: Link, source: Dialled | Connection, frame: Frame | Bulk, size_bytes: int) -> None:
        """Queue the messages of `frame`. Those from trusted peers to urgent ports are delivered at once."""
        envelopes: Sequence[Envelope | msgspec.Raw] = frame.envelopes
        principal = source.principal
        if self._urgent and isinstance(frame, Frame) and is_trusted(principal):
            urgent = [envelope for envelope in frame.envelopes if envelope.to in self._urgent]
            if urgent:
                self._hand_over(link.node, principal, urgent)
                envelopes = [envelope for envelope in frame.envelopes if envelope.to not in self._urgent]
        if isinstance(frame, Frame) and self._is_behind(link.account, MAX_DECODED_MESSAGES):
            envelopes = packed(envelopes)
        if envelopes:
            account = self._intake.add(link.account, Parcel(link.node, principal, envelopes, size_bytes))
            if isinstance(source, Connection):
                self._cut_off_the_greediest(account)
            self._let_in_soon()

    def _cut_off_the_greediest(self, account: Account) -> None:
        settings = self._settings
        only_clients = self._intake.clients_bytes > settings.max_waiting_clients_bytes
        if only_clients or self._intake.cost_bytes > settings.max_waiting_total_bytes:
            account = self._intake.largest(only_clients)
        elif account.cost_bytes <= settings.max_waiting_bytes:
            return
        node = account.largest_sender()
        self._count("cut_off", node=node, account=account.name, waiting_bytes=account.cost_bytes)
        self.counters["dropped.cut-off"] += self._intake.drop(account.name, node)
        link = self._links.get(node)
        if link is not None:
            self._lose(link, SENDS_TOO_MUCH)

    def _is_behind(self, name: str, messages: int = BEHIND_MESSAGES) -> bool:
        """Whether the account has more than `messages` queued messages."""
        account = self._intake.get(name)
        return account is not None and account.messages > messages

    def _tell_of_loss(self, node: Node, account: str) -> None:
        """Report a lost link after its queued messages: no message of the old epoch may follow the report."""
        if self._intake.holds(account, node):
            self._untold[node] = account
            self._intake.add(account, Parcel(node, CLUSTER))
        else:
            self._tell_lost(node)

    # -- out of the intake ---------------------------------------------------------------------------------------------

    def _hand_over(self, node: Node, principal: Principal, envelopes: Sequence[Envelope | msgspec.Raw]) -> None:
        deliver = self._deliver
        for item in envelopes:
            if self._closed:
                return
            if type(item) is Envelope:
                envelope = item
            else:
                assert isinstance(item, msgspec.Raw)
                found = self._read_late(node, item)
                if found is None:
                    continue
                envelope = found
            if "/" in envelope.sender:
                self._count("dropped.malformed", node=node)
                continue
            deliver(envelope.to, Address(f"{node}/{envelope.sender}"), principal, envelope.cause, envelope.message)

    def _read_late(self, node: Node, data: msgspec.Raw) -> Envelope | None:
        try:
            found = read_envelope(data)
        except PeerError as error:
            self._count("dropped.undecodable", node=node, error=str(error))
            return None
        if isinstance(found, Envelope):
            return found
        self._answer(node, found)
        return None

    def _answer(self, node: Node, item: Unreadable) -> None:
        self._count(f"dropped.{item.reason}", node=node, about=item.about, error=item.text)
        refusal = item.refusal()
        if refusal is not None and "/" not in item.sender:
            self.send(address(node, item.sender), item.to, item.cause, refusal)
            if self._flush_handle is None:
                self._flush_handle = self._loop.call_soon(self._flush_answers)

    def _flush_answers(self) -> None:
        self._flush_handle = None
        self.flush()
