"""Reads and checks frames, and delivers their messages to the process, with backpressure and fairness.

While the process has space, messages are delivered at once. Otherwise they wait in the intake, and reading slows to one
frame per connection and round, so that ZeroMQ and TCP push back on heavy senders. A peer that still fills its queue is
disconnected, with a notice that gives the reason.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence

import msgspec
import zmq

from mesos_actor.protocol.errors import PeerError
from mesos_actor.protocol.ids import Address, Node, Principal, address
from mesos_actor.protocol.job_keys import acting_as
from mesos_actor.protocol.messages.access import Join
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.protocol.messages.raft import WatchMasters
from mesos_actor.protocol.ownership import GONE, INVITED_PRINCIPAL, JOB_PRINCIPAL
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.transport.codec import (
    MAX_CLIENT_VALUES,
    SHORT_FRAME_BYTES,
    Batch,
    Bulk,
    Envelope,
    Frame,
    FrameTooFull,
    Unreadable,
    open_frame,
    packed,
    read_envelope,
    read_frame,
)
from mesos_actor.transport.intake import CHUNK, Account, Intake, Parcel, is_daemon, is_trusted
from mesos_actor.transport.link import FrameVerdict
from mesos_actor.transport.security import CLUSTER
from mesos_actor.transport.transport import Deliver, LinkLost, Transport
from mesos_actor.transport.zmq_links import (
    FRAME_TOO_FULL,
    SENDS_TOO_MUCH,
    Connection,
    PeerLink,
    TransportState,
    monotonic_us,
)
from mesos_actor.transport.zmq_sending import Sender
from mesos_actor.transport.zmq_sockets import FRAMING_BYTES, NO_WAIT, Dialled, is_readable
lazy from mesos_actor.transport.releases import refuse_frame

SMALL_FRAME_BYTES = 4_096
"""The longest frame that may wait in ZeroMQ, which limits only the number of frames. Larger ones are read and
accounted.
"""
CROWDED_BUDGET = 64
"""Messages read at a time while the intake is not empty: queued messages have priority."""
BYTES_PER_MESSAGE = 1_024
"""Reading this many bytes counts as one message of a budget."""
REFILL_BELOW = 64
"""The inbox length below which the intake delivers, so that new messages are handled soon."""
LONG_TURN_NS = 1_000_000
"""The duration of a turn above which clients get fewer messages per round."""
BEHIND_MESSAGES = 256
"""The number of an account's queued messages above which each of its connections is read at one frame per round."""
MAX_DECODED_MESSAGES = 10_000
"""The number of an account's queued messages above which further ones wait encoded: the intake's limits count encoded
bytes.
"""
NO_BUDGET = 1 << 40
"""A read budget so large that everything is read."""
QUERIES = ("Query", "QueryHistory", "ReadJob")
"""The classes of messages whose only effect is their answer. They are dropped if their sender has gone."""

type Admit = Callable[[bytes, zmq.Frame, Frame | Bulk], Connection | None]
"""`(routing id, part, frame)`: registers an inbound connection at its first frame; None if that is invalid."""


def _contents(part: zmq.Frame) -> bytes | memoryview:
    """A frame's data. A long frame is not copied; a short one is, which takes less memory while it waits."""
    return part.buffer if len(part) > SHORT_FRAME_BYTES else part.bytes


class Receiver:
    """The receiving half of the ZeroMQ transport. It answers unreadable messages through `transport`."""

    def __init__(
        self,
        state: TransportState,
        transport: Transport,
        sender: Sender,
        admit: Admit,
        deliver: Deliver,
        lost: LinkLost,
    ) -> None:
        self._state = state
        self._counters = state.counters
        self._transport = transport
        self._sender = sender
        self._admit = admit
        self._deliver = deliver
        self._on_link_lost = lost
        self.intake = Intake()
        #: Read for every frame.
        self._turns = self.intake.turns
        #: Whether the last read of the listening socket stopped before it was empty.
        self.unread = False
        #: Since when that has been so, and how many more frames of daemons than of others were read meanwhile.
        self._unread_since_us = 0
        self._daemons_lead = 0
        #: Node whose link-loss event is queued behind its messages -> the account that holds them.
        self.unreported: dict[Node, str] = {}
        #: Messages delivered per client and round; fewer while handling is slow.
        self._chunk = CHUNK
        self._is_handling_slow = False
        #: How many messages the process has handled at least, and the length of its inbox after the last delivery.
        self._handled = 0
        self._inbox_length = 0
        self._waiting: Callable[[], int] = lambda: 0
        self._urgent: frozenset[str] = frozenset()
        self._flush_handle: asyncio.Handle | None = None
        self._intake_handle: asyncio.Handle | None = None
        self._closed = False

    def close(self) -> None:
        """Deliver nothing more."""
        self._closed = True
        for handle in filter(None, (self._flush_handle, self._intake_handle)):
            handle.cancel()

    def regulate(self, waiting: Callable[[], int], urgent: frozenset[str]) -> None:
        """Enable backpressure; see transport.Regulated."""
        self._waiting = waiting
        self._urgent = urgent

    def backlog_us(self) -> int:
        """Return for how long a daemon's messages have been waiting; see transport.Regulated."""
        now_us = monotonic_us()
        since_us = self.intake.daemons_since_us or now_us
        if self.unread and self._daemons_lead > 0:  # what waits in ZeroMQ is probably like what has come from there
            since_us = min(since_us, self._unread_since_us)
        return now_us - since_us

    def user_backlog(self) -> UserBacklog:
        """Return the backlog of clients' messages; see transport.Regulated."""
        return self.intake.user_backlog(monotonic_us())

    # -- sockets -------------------------------------------------------------------------------------------------------

    def on_dialled_readable(self, dialled: Dialled) -> None:
        if not dialled.unread:  # otherwise a read is already scheduled, and extra ones would starve the loop
            self._read_dialled(dialled)

    def _read_dialled(self, dialled: Dialled) -> None:
        drained = False
        try:
            drained = self.drain_dialled(dialled, self._state.settings.turn_messages)
        finally:
            dialled.unread = not drained
            if not drained:
                self._state.loop.call_soon(self._read_dialled, dialled)
        if self._sender.blocked:
            self._sender.retry_blocked()

    def drain_dialled(self, dialled: Dialled, budget: int) -> bool:
        """Read up to about `budget` messages. Returns True if the socket is empty."""
        socket = dialled.socket
        may_hold_back = budget < NO_BUDGET
        while budget > 0:
            if socket.closed:
                return True
            if self._turns and may_hold_back and self._is_behind(dialled.node):
                return False  # only this peer uses the socket, so let ZeroMQ and TCP push back
            if not is_readable(socket):
                return True
            budget -= self._on_dialled_frame(dialled, socket.recv(NO_WAIT))
        return False

    def _on_dialled_frame(self, dialled: Dialled, data: bytes) -> int:
        frame = self._decode(data, dialled.node)
        link = self._state.links.get(dialled.node)
        if frame is None or link is None or link.dialled is not dialled:
            return 1
        # Identify the peer by the name we dialled, which may differ from its own.
        return self._accept_frame(link, dialled, *frame, len(data))

    def on_router_readable(self) -> None:
        if not self.unread:  # see `on_dialled_readable`
            self._read_router()

    def _read_router(self) -> None:
        if not self.unread:
            self._unread_since_us = monotonic_us()
            self._daemons_lead = 0

        drained = False
        try:
            drained = self.drain_router(self._state.settings.turn_messages)
        finally:
            self.unread = not drained
            if not drained:
                self._state.loop.call_soon(self._read_router)
        if self._sender.blocked:
            self._sender.retry_blocked()

    def drain_router(self, budget: int) -> bool:
        """Read up to about `budget` messages. Returns True if the socket is empty."""
        assert self._state.listener is not None
        socket = self._state.listener.socket
        waiting = self._turns
        if waiting:
            budget = min(budget, CROWDED_BUDGET)
        read: set[bytes] = set()  # connections of accounts that are behind
        while budget > 0:
            if self._closed or not is_readable(socket):
                return True
            routing_id = socket.recv(NO_WAIT)
            connection = self._state.connections.get(routing_id)
            part = socket.recv(NO_WAIT, copy=False)
            if part.more:  # our frames have one part; skip the rest so that it is not read as a routing id
                while socket.getsockopt(zmq.RCVMORE):
                    socket.recv(NO_WAIT)
                self._state.count("dropped.undecodable", error="frame in several parts")
                continue
            if self.unread:
                self._daemons_lead += 1 if connection is not None and is_daemon(connection.principal) else -1
            # A long frame takes long to read, also when it holds one message or is dropped.
            budget -= max(self._on_routed_frame(routing_id, connection, part), len(part) // BYTES_PER_MESSAGE)
            if waiting and connection is not None and connection.link is not None and len(part) < SMALL_FRAME_BYTES:
                # ZeroMQ reads connections round-robin, so a second frame from the same one ends the round.
                if routing_id in read:
                    return False
                if self._is_behind(connection.link.account):
                    read.add(routing_id)
        return False

    # -- frames --------------------------------------------------------------------------------------------------------

    def _on_routed_frame(self, routing_id: bytes, connection: Connection | None, part: zmq.Frame) -> int:
        if connection is None:
            return self._on_first_frame(routing_id, part)
        connection.read_bytes += len(part) + FRAMING_BYTES
        link = connection.link
        if connection.refusal is not None:
            return self._refuse_messages(connection, connection.refusal, part)
        if link is None:
            self._state.count("dropped.late", node=connection.node)
            return 1
        data = _contents(part)
        # Leave a client's messages undecoded if they will be queued, or may have too many values.
        late = connection.is_client and (bool(self._turns) or len(data) >= MAX_CLIENT_VALUES)
        found = self._decode(data, connection.node, late)
        if found is None:
            return 1
        frame, bad = found
        if frame.node != connection.node:
            self._state.count("dropped.spoofed", node=connection.node, claimed=frame.node)
            return 1
        return self._accept_frame(link, connection, frame, bad, len(data))

    def _on_first_frame(self, routing_id: bytes, part: zmq.Frame) -> int:
        data = _contents(part)
        found = self._decode(data, "", len(data) >= MAX_CLIENT_VALUES)
        if found is None:
            if len(data) > SMALL_FRAME_BYTES:  # there is no epoch for sending a notice
                assert self._state.listener is not None
                self._state.listener.hang_up(int(part.get(zmq.SRCFD)), lambda: True, 0)
            return 1
        connection = self._admit(routing_id, part, found[0])
        if connection is not None and connection.refusal is not None:
            return self._refuse_messages(connection, connection.refusal, part)
        if connection is None or connection.link is None:
            return 1
        return self._accept_frame(connection.link, connection, *found, len(data))

    def _refuse_messages(self, connection: Connection, refusal: Refused, part: zmq.Frame) -> int:
        """Answer the messages of a frame with the refusal. Returns the work done, in messages."""
        self._counters[f"dropped.{refusal.reason}"] += 1
        answers = Batch()
        if refusal.reason == GONE:  # its registration may be long, and nothing else that it says needs an answer
            answers.add("agent", "master", "", refusal)
        elif len(part) <= SHORT_FRAME_BYTES:  # a long frame costs too much, and every peer sends short frames too
            with contextlib.suppress(PeerError):
                answers = refuse_frame(*read_frame(part.bytes), refusal)
        if not answers.count:
            return 1

        outgoing = connection.outgoing
        try:
            data = answers.frame(self._transport.node, outgoing.epoch, outgoing.stamp(), is_inbound=True)
            self._sender.send_frame(connection, data)
        except zmq.ZMQError:  # the peer has gone, or does not read
            self._counters["goodbyes_unsent"] += 1
        return 1 + answers.count

    def _decode(
        self, data: bytes | memoryview, node: str, late: bool = False
    ) -> tuple[Frame | Bulk, list[Unreadable]] | None:
        self._counters["frames_received"] += 1
        self._counters["bytes_received"] += len(data)
        try:
            return open_frame(data, late) if late or len(data) > SHORT_FRAME_BYTES else read_frame(data)
        except PeerError as error:
            self._state.count("dropped.undecodable", node=node, error=str(error))
            link = self._state.links.get(Node(node))
            if link is not None and isinstance(error, FrameTooFull):
                self._state.end_link(link, FRAME_TOO_FULL)
            return None

    def _accept_frame(
        self, link: PeerLink, source: Dialled | Connection, frame: Frame | Bulk, bad: list[Unreadable], size_bytes: int
    ) -> int:
        """Deliver or queue `frame` if it is in sequence. Returns the approximate work done, in messages."""
        fresh = source.incoming.epoch is None
        verdict = source.incoming.judge(frame.epoch, frame.sequence)
        if verdict is FrameVerdict.LATE:
            self._state.count("dropped.late", node=link.node)
            return 1
        if verdict is FrameVerdict.NEW_EPOCH and (not fresh or frame.sequence != 1):
            self._state.end_link(link, "new-epoch")
            return 1
        if frame.notice:
            self._state.end_link(link, f"peer:{frame.notice[:100]}")
            return 1
        link.silent_ms = 0
        count = len(frame.envelopes)
        if not count and not bad:
            if frame.ping and not link.batches:  # a queued frame is an answer too
                link.batches.append(Batch())
                self._sender.transmit(link)
                self._sender.after_sending()
            return 1
        link.used_us = monotonic_us()
        node = link.node
        principal = source.principal
        deliver = self._deliver_of(source.principal)
        # A short frame is a Bulk only while the intake is not empty.
        is_bulk = size_bytes > SHORT_FRAME_BYTES and isinstance(frame, Bulk)
        if self._turns or is_bulk or self._waiting() + count > source.max_waiting:
            self._counters["messages_received"] += count
            self._enqueue(link, source, frame, size_bytes)
            for item in bad:
                self._refuse_message(node, item)
            return 4 + size_bytes // BYTES_PER_MESSAGE + len(bad)  # the approximate cost of reading, in messages
        envelopes: list[Envelope] = frame.envelopes  # type: ignore[assignment]  # it is no Bulk
        for envelope in envelopes:
            if self._closed:
                return 1
            if "/" in envelope.sender:
                self._state.count("dropped.malformed", node=node)
                continue
            deliver(envelope.to, Address(f"{node}/{envelope.sender}"), principal, envelope.cause, envelope.message)
        self._counters["messages_received"] += count
        for item in bad:
            self._refuse_message(node, item)
        return 1 + count + len(bad)

    def _deliver_of(self, principal: Principal) -> Deliver:
        if principal.startswith(JOB_PRINCIPAL):
            return self._deliver_for_owner
        return self._deliver_join if principal.startswith(INVITED_PRINCIPAL) else self._deliver

    def _deliver_for_owner(self, actor: str, sender: Address, key: Principal, cause: str, message: Message) -> None:
        self._deliver(actor, sender, acting_as(key, message), cause, message)

    def _deliver_join(self, actor: str, sender: Address, principal: Principal, cause: str, message: Message) -> None:
        """Keep an invitation's holder from all handlers but one, whatever they would allow a client."""
        if actor == "master" and isinstance(message, Join):
            self._deliver(actor, sender, principal, cause, message)
        elif not isinstance(message, WatchMasters):  # every client asks that, so it is no sign of abuse
            self._state.count("dropped.only-invited", principal=principal, about=type(message).__name__)

    # -- the intake ----------------------------------------------------------------------------------------------------

    def deliver_waiting(self, turn_ns: int = 0) -> None:
        """Deliver from the intake while there is space, a chunk of each account at most. See transport.Regulated."""
        self._chunk = max(1, self._chunk // 2) if turn_ns > LONG_TURN_NS else min(CHUNK, self._chunk + 1)
        if turn_ns:
            self._is_handling_slow = turn_ns > LONG_TURN_NS
        # The inbox also grows by local messages, but a turn handles at least one.
        self._handled += max(self._inbox_length - self._waiting(), 1 if turn_ns else 0)
        self._deliver_round()
        self._inbox_length = self._waiting()

    def _deliver_round(self) -> None:
        intake = self.intake
        for _ in range(min(len(intake.turns), self._state.settings.turn_messages)):
            if self._closed or not intake.turns or self._waiting() >= REFILL_BELOW:
                return
            account = intake.turns[0]
            if account.resume_at > self._handled and self._waiting():
                intake.turns.rotate(-1)
                continue

            parcel, envelopes = intake.pop(self._chunk)
            if parcel.is_link_loss:
                self.unreported.pop(parcel.node, None)
                self._on_link_lost(parcel.node)
            else:
                self._deliver_all(parcel.node, parcel.principal, envelopes)
                if self._is_handling_slow and not is_daemon(parcel.principal):
                    account.resume_at = self._handled + self._waiting()

    def _deliver_soon(self) -> None:
        if self._intake_handle is None:
            self._intake_handle = self._state.loop.call_soon(self._deliver_scheduled)

    def _deliver_scheduled(self) -> None:
        self._intake_handle = None
        try:
            self.deliver_waiting()
        finally:
            if self.intake.turns and not self._closed:
                self._deliver_soon()

    def _enqueue(self, link: PeerLink, source: Dialled | Connection, frame: Frame | Bulk, size_bytes: int) -> None:
        """Queue the messages of `frame`. Those from trusted peers to urgent ports are delivered at once."""
        envelopes: Sequence[Envelope | msgspec.Raw] = frame.envelopes
        principal = source.principal
        if self._urgent and isinstance(frame, Frame) and is_trusted(principal):
            urgent = [envelope for envelope in frame.envelopes if envelope.to in self._urgent]
            if urgent:
                self._deliver_all(link.node, principal, urgent)
                envelopes = [envelope for envelope in frame.envelopes if envelope.to not in self._urgent]
        if isinstance(frame, Frame) and self._is_behind(link.account, MAX_DECODED_MESSAGES):
            envelopes = packed(envelopes)
        if envelopes:
            account = self.intake.add(link.account, Parcel(link.node, principal, envelopes, size_bytes), link.used_us)
            if isinstance(source, Connection):
                self._enforce_limits(account)
            self._deliver_soon()

    def _enforce_limits(self, account: Account) -> None:
        settings = self._state.settings
        only_clients = self.intake.clients_bytes > settings.max_waiting_clients_bytes
        if only_clients or self.intake.cost_bytes > settings.max_waiting_total_bytes:
            account = self.intake.largest(only_clients)
        elif account.cost_bytes <= settings.max_waiting_bytes:
            return
        node = account.largest_sender()
        self._state.count("cut_off", node=node, account=account.name, waiting_bytes=account.cost_bytes)
        self._counters["dropped.cut-off"] += self.intake.drop(account.name, node)
        link = self._state.links.get(node)
        if link is not None:
            self._state.end_link(link, SENDS_TOO_MUCH)

    def _is_behind(self, name: str, messages: int = BEHIND_MESSAGES) -> bool:
        """Whether the account has more than `messages` queued messages."""
        account = self.intake.get(name)
        return account is not None and account.messages > messages

    def report_link_lost(self, node: Node, account: str) -> None:
        """Report a lost link after its queued messages: no message of the old epoch may follow the report."""
        if self.intake.holds(account, node):
            self.unreported[node] = account
            self.intake.add(account, Parcel(node, CLUSTER), monotonic_us())
        else:
            self._on_link_lost(node)

    def _deliver_all(self, node: Node, principal: Principal, envelopes: Sequence[Envelope | msgspec.Raw]) -> None:
        deliver = self._deliver_of(principal)
        for item in envelopes:
            if self._closed:
                return
            envelope = self._decode_late(node, principal, item) if isinstance(item, msgspec.Raw) else item
            if envelope is None:
                continue
            if "/" in envelope.sender:
                self._state.count("dropped.malformed", node=node)
                continue
            if node in self.unreported and type(envelope.message).__name__ in QUERIES:
                self._counters["dropped.link-lost"] += 1
                continue
            deliver(envelope.to, Address(f"{node}/{envelope.sender}"), principal, envelope.cause, envelope.message)

    def _decode_late(self, node: Node, principal: Principal, data: msgspec.Raw) -> Envelope | None:
        try:
            found = read_envelope(data, of_client=not is_trusted(principal))
        except PeerError as error:
            self._state.count("dropped.undecodable", node=node, error=str(error))
            return None
        if isinstance(found, Envelope):
            return found
        self._refuse_message(node, found)
        return None

    def _refuse_message(self, node: Node, item: Unreadable) -> None:
        self._state.count(f"dropped.{item.reason}", node=node, about=item.about, error=item.text)
        refusal = item.refusal()
        if refusal is not None and "/" not in item.sender:
            self._transport.send(address(node, item.sender), item.to, item.cause, refusal)
            if self._flush_handle is None:
                self._flush_handle = self._state.loop.call_soon(self._flush_refusals)

    def _flush_refusals(self) -> None:
        self._flush_handle = None
        self._transport.flush()
