"""The sending side of calls to users' actors: finds each actor, delivers its calls in order, and gives each call one
outcome.

A **channel** is the sequence of calls to one actor. It has a **session** with one incarnation at a time, in which lost
frames are repeated and no call starts twice. When the session ends, the calls that certainly did not start go to the
next incarnation. The others end as unknown, unless they may be retried.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Protocol

import msgspec

from mesos_actor.features.user_actors.frames import (
    BATCH_BYTES,
    MAX_NAMES,
    MAX_WINDOW_BYTES,
    MAX_WINDOW_CALLS,
    LaneAddress,
    Location,
    Outcome,
    Reply,
    Request,
    WireCall,
    encode,
    joined,
)
from mesos_actor.features.user_actors.stored_code import is_refusal
from mesos_actor.features.workers.values import MAX_VALUE_BYTES, Outbox, Parcel

TICK_S = 0.05
"""The interval of `on_tick` while the caller is busy."""
FRESH_S = 0.5
"""The silence of an actor after which calls wait for a sign of life. A call sent to a dead incarnation would end as
unknown.
"""
FIRST_POLL_S = 0.2
"""The time without a reply after which an actor is first polled."""
MAX_POLL_S = 1.6
"""The longest pause of the exponential back-off between polls of an actor."""
FIRST_LOOKUP_S = 0.05
"""The first pause between lookups of an actor's address."""
MAX_LOOKUP_S = 1.0
"""The longest pause of the exponential back-off between lookups of an actor's address."""
REDIAL_S = 10.0
"""The time after which a silent link is first dialled again."""
MAX_REDIAL_S = 80.0
"""The longest time before a silent link is dialled again. The time doubles, so that a large frame can pass a
slow link.
"""
REPORT_S = 10.0
"""The user is told once about calls that have waited this long for an actor's start or first reply."""
IDLE_S = 60.0
"""An unused channel is closed after this time."""
MAX_FRAMES_IN_FLIGHT = 8
"""Limit on a channel's unconfirmed frames. Further calls wait, and then share a frame."""
CONFIRM_AT_ONCE_BYTES = 256 << 10
"""The size of a reply above which its results are confirmed at once."""


class Dialer(Protocol):
    """The interface to a process's links to the workers of actors, to its large values, and to its log. Frames may be
    lost.
    """

    @property
    def outbox(self) -> Outbox: ...

    def send(self, address: LaneAddress, frame: bytes) -> None: ...

    def hang_up(self, address: LaneAddress) -> None: ...

    def log(self, text: str) -> None: ...


class CallerHost(Dialer, Protocol):
    """The interface through which a `Caller` uses its process, which also looks actors up. Lookups may be lost, like
    frames.
    """

    def look_up(self, number: int, names: tuple[str, ...]) -> None: ...


class Call(msgspec.Struct, eq=False):
    """One call to a user's actor. `on_end` is called exactly once, with the outcome and its data."""

    to: str
    handler: str
    arguments: bytes
    retry: bool
    #: The timeout; from `submit` on, the deadline.
    limit_s: float | None
    on_end: Callable[[Outcome, bytes], None] | None
    #: The large values of the arguments, which the actor asks for.
    parcel: Parcel | None = None
    number: int = 0
    #: The first incarnation that may have run it; 0: none.
    first_epoch: int = 0


class _Channel:
    def __init__(self, name: str, token: str, lookups: int, now_s: float) -> None:
        self.name = name
        self.token = token
        self.waiting: deque[Call] = deque()
        self.numbered = 0
        self.has_deadlines = False
        self.used_s = self.since_s = now_s
        self.location: Location | None = None
        #: Answers to lookups up to this number are older than what the channel knows.
        self.lookups = lookups
        self.closed_epoch = 0
        self.lookup_s = now_s
        self.lookup_wait_s = FIRST_LOOKUP_S
        self.reported = ""
        self.reset(now_s)

    def reset(self, now_s: float) -> None:
        """Forget the session."""
        self.session = self.next_position = self.confirmed = self.told_confirmed = self.open_bytes = 0
        #: Position -> call, for those that were sent and have no result.
        self.open: dict[int, Call] = {}
        #: The end positions of the frames that have not arrived yet.
        self.in_flight: deque[int] = deque()
        #: The leading pieces of the next result.
        self.pieces = bytearray()
        self.is_probing = self.has_gap = False
        self.heard(now_s)

    def heard(self, now_s: float) -> None:
        self.heard_s = now_s
        self.poll_s = now_s + FIRST_POLL_S
        self.poll_wait_s = FIRST_POLL_S
        self.redial_s = REDIAL_S

    @property
    def address(self) -> LaneAddress | None:
        location = self.location
        return None if location is None or location.epoch <= self.closed_epoch else location.address


class Caller:
    """The client side of the protocol for calling actors, which makes the calls of one program or incarnation.
    `identity` is unique in the namespace and has no slash. Actors keep its results through a silence of `keep_s`.
    """

    def __init__(self, identity: str, host: CallerHost, keep_s: int = 0) -> None:
        self._keep_s = keep_s
        self.pending = 0
        """The calls that have not ended."""
        self._identity = identity
        self._host = host
        self._by_name: dict[str, _Channel] = {}
        self._by_token: dict[str, _Channel] = {}
        self._unflushed: dict[_Channel, None] = {}
        self._channels = self._lookups = 0
        self._owes_confirmation = False

    @property
    def is_busy(self) -> bool:
        """Whether `on_tick` is needed every TICK_S. Otherwise it is needed only to close unused channels."""
        return bool(self.pending or self._owes_confirmation)

    def submit(self, call: Call, now_s: float) -> None:
        """Queue a call, which `flush` sends."""
        channel = self._by_name.get(call.to) or self._open(call.to, now_s)
        if not channel.waiting and not channel.open:
            channel.since_s = now_s
            channel.poll_s = now_s + FIRST_POLL_S
        channel.numbered += 1
        call.number = channel.numbered
        channel.used_s = now_s
        if call.limit_s is not None:
            call.limit_s += now_s
            channel.has_deadlines = True
        channel.waiting.append(call)
        self.pending += 1
        self._unflushed[channel] = None

    def flush(self, now_s: float) -> None:
        """Send what can be sent."""
        if not self._unflushed:
            return
        channels = [channel for channel in self._unflushed if channel.waiting]
        self._unflushed = {}
        self._look_up([channel for channel in channels if channel.address is None], now_s)
        for channel in channels:
            if channel.address is None:
                continue
            if channel.session and now_s - channel.heard_s <= FRESH_S:
                self._send_waiting(channel)
            elif not channel.is_probing:
                channel.is_probing = True
                self._request(channel, poll=True)

    def on_reply(self, reply: Reply, size_bytes: int, now_s: float) -> None:
        """Handle a frame from an incarnation."""
        channel = self._by_token.get(reply.channel)
        if channel is None or channel.location is None or channel.address is None:
            return
        if reply.task_id != channel.location.info.task_id or channel.session not in (0, reply.session):
            return
        if reply.question is not None:
            channel.used_s = now_s  # closing the channel would release the handles that the actor has
            answer = self._host.outbox.answer(reply.question)
            self._host.send(
                channel.address, encode(Request(reply.task_id, reply.channel, reply.session, answer=answer))
            )
            return

        self._unflushed[channel] = None
        if reply.forgotten:
            if channel.session:
                self._end_session(channel, now_s, "it has closed the connection of a caller that was silent")
            return
        channel.session = reply.session
        channel.is_probing = False
        channel.reported = ""
        channel.since_s = now_s
        channel.lookup_wait_s = FIRST_LOOKUP_S
        while channel.in_flight and channel.in_flight[0] <= reply.received:
            channel.in_flight.popleft()
        channel.has_gap = reply.first > channel.confirmed
        if channel.has_gap:
            return  # an earlier frame is missing, and the next poll asks for it
        channel.heard(now_s)
        self._handle_results(channel, reply)
        if reply.closed_at is not None:
            self._request(channel, leave=True)
            channel.closed_epoch = channel.location.epoch
            channel.lookup_s = now_s
            self._end_session(channel, now_s, f"the actor has ended during the call: {reply.reason}", reply.closed_at)
        elif reply.has_gap and reply.received < channel.next_position:
            self._send_again(channel, reply.received)
        elif size_bytes > CONFIRM_AT_ONCE_BYTES:
            self._request(channel)

    def on_found(self, number: int, locations: Iterable[Location], now_s: float) -> None:
        """Handle the answer to the lookup `number`."""
        for new in locations:
            channel = self._by_name.get(new.info.name)
            if channel is None or number <= channel.lookups:
                continue
            channel.lookups = number
            old = channel.location
            if new.is_over:
                self._close(channel, now_s, _why_over(new))
            elif old is not None and old.life != new.life:
                self._replace(channel, new, now_s)
            elif old is None or new.epoch > old.epoch or (new.epoch == old.epoch and old.address is None):
                self._end_session(channel, now_s, new.info.reason)
                channel.location = new
                self._unflushed[channel] = None
            elif new.epoch == old.epoch and old.address and new.address not in (None, old.address):
                self._host.hang_up(old.address)  # its host has a new address; the session goes on there
                channel.location = new
                channel.poll_s = now_s

    def on_tick(self, now_s: float) -> None:
        """Repeat what may be lost, and end the calls whose time is over."""
        lost = []
        self._owes_confirmation = False
        for channel in list(self._by_name.values()):
            if channel.has_deadlines:
                self._expire(channel, now_s)
            if not channel.open and not channel.waiting:
                if now_s - channel.used_s > IDLE_S:
                    self._close(channel, now_s, "")
                elif channel.told_confirmed < channel.confirmed:
                    self._request(channel)
                continue
            if channel.address is not None and now_s >= channel.poll_s:
                self._poll(channel, channel.address, now_s)
            if channel.address is None or channel.poll_wait_s > 2 * FIRST_POLL_S:
                lost.append(channel)
            if not channel.session and (why := _why_waiting(channel)) != channel.reported:
                is_overdue = not channel.reported and now_s - channel.since_s > REPORT_S
                if is_overdue or _will_take_long(channel.location):
                    channel.reported = why
                    self._host.log(f"calls wait for the actor {channel.name}: {why}")
        self._look_up(lost, now_s)

    def redial(self, now_s: float) -> None:
        """Dial the silent links again now, because the network has returned or changed."""
        for channel in self._by_name.values():
            if channel.address is not None and now_s - channel.heard_s > MAX_POLL_S:
                self._host.hang_up(channel.address)

    def close(self, now_s: float, why: str, is_connected: bool = True) -> None:
        """End all calls and sessions. Unless the host `is_connected`, the actors are not told."""
        for channel in list(self._by_name.values()):
            channel.session *= is_connected
            self._close(channel, now_s, why)

    # -- channels and sessions ----------------------------------------------------------------------------------------

    def _open(self, name: str, now_s: float) -> _Channel:
        self._channels += 1
        channel = _Channel(name, f"{self._identity}/{self._channels}", self._lookups, now_s)
        self._by_name[name] = self._by_token[channel.token] = channel
        return channel

    def _close(self, channel: _Channel, now_s: float, why: str) -> None:
        if channel.session:
            self._request(channel, leave=True)
        del self._by_name[channel.name], self._by_token[channel.token]
        self._end_session(channel, now_s, why)
        while channel.waiting:
            self._give_up(channel.waiting.popleft(), why)

    def _replace(self, old: _Channel, location: Location, now_s: float) -> None:
        """Another actor has the name now. It gets only the calls that its predecessor cannot have run."""
        unsent = deque(call for call in old.waiting if not call.first_epoch)
        old.waiting = deque(call for call in old.waiting if call.first_epoch)
        self._close(old, now_s, "the actor was stopped, and another actor has its name")
        new = self._open(old.name, now_s)
        new.waiting = unsent
        new.numbered = old.numbered
        new.has_deadlines = old.has_deadlines
        new.location = location
        self._unflushed[new] = None

    def _end_session(self, channel: _Channel, now_s: float, why: str, closed_at: int | None = None) -> None:
        calls = channel.open
        epoch = channel.location.epoch if channel.location else 0
        channel.reset(now_s)
        again = []
        for position, call in calls.items():
            may_have_run = closed_at is None or position < closed_at
            if may_have_run:
                call.first_epoch = call.first_epoch or epoch
            if call.retry or not may_have_run:
                again.append(call)
            else:
                self._give_up(call, why)
        channel.waiting.extendleft(reversed(again))

    def _look_up(self, channels: list[_Channel], now_s: float) -> None:
        if due := [channel for channel in channels if now_s >= channel.lookup_s][:MAX_NAMES]:
            for channel in due:
                channel.lookup_s = now_s + channel.lookup_wait_s
                channel.lookup_wait_s = min(MAX_LOOKUP_S, 1.3 * channel.lookup_wait_s)
            self._lookups += 1
            self._host.look_up(self._lookups, tuple(channel.name for channel in due))

    def _poll(self, channel: _Channel, address: LaneAddress, now_s: float) -> None:
        channel.poll_wait_s = min(MAX_POLL_S, 2 * channel.poll_wait_s)
        channel.poll_s = now_s + channel.poll_wait_s
        if now_s - channel.since_s > channel.redial_s:
            channel.redial_s += min(MAX_REDIAL_S, channel.redial_s)
            self._host.hang_up(address)
        self._request(channel, poll=True)

    # -- calls --------------------------------------------------------------------------------------------------------

    def _send_waiting(self, channel: _Channel) -> None:
        waiting = channel.waiting
        sent = channel.open
        while waiting and len(channel.in_flight) < MAX_FRAMES_IN_FLIGHT:
            first = channel.next_position
            limit_bytes = min(MAX_WINDOW_BYTES, channel.open_bytes + BATCH_BYTES)
            calls: list[Call] = []
            while waiting and len(sent) < MAX_WINDOW_CALLS and channel.open_bytes < limit_bytes:
                call = waiting.popleft()
                if call.on_end is not None:  # otherwise it has ended while it waited
                    sent[first + len(calls)] = call
                    channel.open_bytes += len(call.arguments)
                    calls.append(call)
            if not calls:
                return
            channel.next_position += len(calls)
            channel.in_flight.append(channel.next_position)
            self._request(channel, first, calls)

    def _send_again(self, channel: _Channel, first: int) -> None:
        calls: list[Call] = []
        size_bytes = 0
        while (call := channel.open.get(first + len(calls))) is not None:
            calls.append(call)
            size_bytes += len(call.arguments)
            if size_bytes >= BATCH_BYTES:
                self._request(channel, first, calls)
                first = first + len(calls)
                calls = []
                size_bytes = 0
        if calls:
            self._request(channel, first, calls)

    def _request(
        self, channel: _Channel, first: int = 0, calls: Iterable[Call] = (), poll: bool = False, leave: bool = False
    ) -> None:
        location = channel.location
        address = channel.address
        if location is None or address is None:
            return
        epoch = location.epoch
        wire: list[WireCall] = [
            (call.handler, call.arguments, call.number, (call.first_epoch or epoch) if call.retry else 0)
            for call in calls
        ]
        oldest = next(iter(channel.open.values() or channel.waiting), None)
        settled = channel.numbered + 1 if oldest is None else oldest.number
        confirmed = channel.told_confirmed = channel.confirmed
        request = Request(
            location.info.task_id,
            channel.token,
            channel.session,
            channel.next_position if poll else first,
            wire,
            confirmed,
            settled,
            poll,
            leave,
            self._keep_s,
            channel.has_gap,
            takes_layouts=True,
        )
        channel.has_gap &= not poll
        self._host.send(address, encode(request))

    def _handle_results(self, channel: _Channel, reply: Reply) -> None:
        for position, outcome, data in reply.results[channel.confirmed - reply.first :]:
            channel.confirmed += 1
            self._owes_confirmation = True
            if (outcome is Outcome.PIECE or channel.pieces) and len(channel.pieces) < MAX_VALUE_BYTES:
                channel.pieces += data
            if outcome is not Outcome.PIECE and (call := channel.open.pop(position, None)) is not None:
                whole = joined(channel.pieces) if channel.pieces else data
                channel.open_bytes -= len(call.arguments)
                self._end(call, outcome, whole)

    def _expire(self, channel: _Channel, now_s: float) -> None:
        for call in channel.open.values():
            if call.limit_s is not None and call.limit_s <= now_s:
                self._give_up(call, "the timeout is over", is_sent=True)
        for call in channel.waiting:
            if call.limit_s is not None and call.limit_s <= now_s:
                self._give_up(call, f"the timeout is over; {_why_waiting(channel)}")
        channel.waiting = deque(call for call in channel.waiting if call.on_end is not None)
        channel.has_deadlines = bool(channel.open or channel.waiting)

    def _give_up(self, call: Call, why: str, is_sent: bool = False) -> None:
        if is_sent or call.first_epoch:
            self._end(call, Outcome.UNKNOWN, f"{call.handler} may have run in the actor {call.to}: {why}".encode())
        else:
            self._end(call, Outcome.NOT_DELIVERED, f"{call.handler} has not run in the actor {call.to}: {why}".encode())

    def _end(self, call: Call, outcome: Outcome, data: bytes) -> None:
        on_end, call.on_end = call.on_end, None
        if on_end is not None:
            self.pending -= 1
            on_end(outcome, data)


def _will_take_long(location: Location | None) -> bool:
    return location is not None and (location.is_building or is_refusal(location.info.reason))


def _why_over(location: Location) -> str:
    info = location.info
    if info.state == "unknown":
        return "there is no actor with this name; it has ended, or its program was away for its failover_timeout_s"
    return f"it has {info.state}: {info.reason}"


def _why_waiting(channel: _Channel) -> str:
    if channel.location is None:
        return "its supervisor has not answered"
    if channel.address is not None:
        return f"the actor is busy, or {channel.address.endpoint} is unreachable (see `lane_ports`)"
    info = channel.location.info
    return f"it is {info.state}" + (f" ({info.reason})" if info.reason else "")
