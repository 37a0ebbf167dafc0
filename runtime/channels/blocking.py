"""The channel of short commands: a plain socket to each master that is asked, without asyncio and the runtime, whose
imports take longer than all the rest of a question.

It handles only a master that is reached directly and takes our first key. At the first sign of anything else it hands
over to the full transport for good, which knows relays, other keys and the causes of failures.
"""

import contextlib
import os
import sys
import time
from collections.abc import Callable, Coroutine, Mapping
from contextvars import copy_context
from typing import Any
lazy import asyncio
lazy import socket
lazy import threading
lazy from asyncio import CancelledError
lazy from concurrent.futures import ThreadPoolExecutor

import zmq

from mesos_actor.protocol.errors import InternalError, MesosActorError, PeerError
from mesos_actor.protocol.ids import Address, Node, OperationId, actor_of, node_of
from mesos_actor.protocol.known_masters import MAX_ADDRESSES, KnownMasters
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.protocol.messages.raft import MasterList, WatchMasters
from mesos_actor.runtime.channels import Channel, Report, UnansweredRequests
from mesos_actor.transport.codec import MAX_FRAME_BYTES, Batch, read_frame
from mesos_actor.transport.key_ring import KeyRing
from mesos_actor.transport.security import Keys
from mesos_actor.transport.zmq_context import close_context, new_context
lazy from mesos_actor.runtime.channels.looped import LoopedChannel

CONNECT_S = 0.25
"""How long a name may take to resolve, and a TCP connection to stand."""
SILENT_S = 5.0
"""The time without a due answer, even to a ping, after which the network may have changed under a connection."""
FRESH_KEYS_S = 1.0
"""The age from which the channel checks for changed keys before each request."""
CATCH_UP_S = 0.001
"""How long a loop that has stood still runs in order to notice the links that have ended meanwhile."""

_GOOD_EVENTS = (zmq.EVENT_CONNECTED, zmq.EVENT_HANDSHAKE_SUCCEEDED)

_troubled: set[Node] = set()
"""The masters for which this process has needed the full transport. They get it at once the next time."""


def complete[T](work: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that awaits only what blocks."""
    with contextlib.closing(work):
        try:
            work.send(None)
        except StopIteration as end:
            result: T = end.value
            return result
    raise InternalError("a blocking request has awaited asyncio; use Connection.call for it")


def _is_in_loop() -> bool:
    if "asyncio" not in sys.modules:
        return False
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def outside_loop[T](work: Callable[[], T]) -> T:
    """Return `work()`, which may start an event loop. A notebook runs one already, and a thread can have only one."""
    if not _is_in_loop():
        return work()
    thread = ThreadPoolExecutor(1, "mesos-actor-request")
    try:
        return thread.submit(copy_context().run, work).result()
    finally:
        thread.shutdown(wait=False)  # an interrupt returns at once, and the request ends in the background


class _Trouble(Exception):
    """The exception that makes a blocking channel switch to the full transport."""


def _run[T](runner: asyncio.Runner, work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end. Only Ctrl-C cancels the work. The runner forgets one that comes just as it has set
    its handler.
    """
    try:
        return runner.run(work, context=copy_context())
    except CancelledError:
        raise KeyboardInterrupt from None


class BlockingChannel:
    """A client's channel to the masters that blocks its caller. Its coroutines never suspend; run them with
    `complete`.
    """

    def __init__(self, masters: KnownMasters, keys: Keys | None) -> None:
        self.masters = masters
        self.report: Report = lambda _event, _fields: None
        """Receives the transport's events, for the client that uses the channel now."""
        self.leader: Address | None = None
        """The master that the next client asks first."""
        self._ring: KeyRing | None = None
        if keys is not None:
            self._ring = KeyRing(keys, lambda error: self._report("keys_unusable", {"error": str(error)}))
        #: Made for the first link.
        self._context: zmq.Context[zmq.Socket[bytes]] | None = None
        self._links: dict[Node, _Link] = {}
        self._unanswered = UnansweredRequests()
        self._list_changes = 0
        self._keys_due_s = time.monotonic() + FRESH_KEYS_S
        self._full: tuple[asyncio.Runner, LoopedChannel] | None = None
        self._lost_links = 0

    def _report(self, event: str, fields: Mapping[str, object]) -> None:
        self.report(event, fields)

    def run[T](self, work: Callable[[Channel], Coroutine[Any, Any, T]]) -> T:
        """Return the result of a coroutine that needs an asyncio loop. It gets the full transport, which then also
        carries the later requests."""
        runner, channel = self._full or self._hand_over()
        return runner.run(work(channel), context=copy_context())

    def park(self) -> bool:
        """Prepare for a time without requests. Returns False if work was left behind, which only `close` ends."""
        if self._full is None:
            return True
        runner, channel = self._full
        self._lost_links = channel.lost_links
        return not asyncio.all_tasks(runner.get_loop())

    def is_intact(self) -> bool:
        """Whether no link has ended since `park`."""
        if self._full is None:
            return all(link.is_intact() for link in self._links.values())
        complete(self.sleep(CATCH_UP_S))
        return self._full[1].lost_links == self._lost_links

    @property
    def keys(self) -> Keys | None:
        if self._full:
            return self._full[1].keys
        if self._ring is None:
            return None
        return self._ring.keys

    async def open(self) -> None:
        """Links are opened by their first request."""

    async def close(self) -> None:
        if self._full:
            with self._full[0] as runner:
                runner.run(self._full[1].close())
        else:
            self._close_links()

    def _close_links(self) -> None:
        # Forget the context first. After a Ctrl-C its closing goes on, and a second one can abort the process.
        context = self._context
        self._context = None
        if context is not None:
            close_context(context)

    async def sleep(self, seconds: float) -> None:
        if self._full:
            _run(self._full[0], self._full[1].sleep(seconds))
        else:
            time.sleep(seconds)

    def is_absent(self, node: Node) -> bool:
        return self._full is not None and self._full[1].is_absent(node)

    def is_connected(self, node: Node) -> bool:
        if self._full:
            return self._full[1].is_connected(node)
        return node in self._links and self._links[node].is_up

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        if self._full is None:
            try:
                return self._ask_directly(to, message, operation_id, time.monotonic() + timeout_s)
            except _Trouble, PeerError, zmq.ZMQError:
                link = self._links.get(node_of(to))
                if len(_troubled) < MAX_ADDRESSES:
                    _troubled.add(node_of(to))
                self._full = self._hand_over()
                if link is not None and link.is_up:
                    return None  # as for any lost link: the caller decides whom to ask again
        return _run(self._full[0], self._full[1].ask(to, message, operation_id, timeout_s))

    def _hand_over(self) -> tuple[asyncio.Runner, LoopedChannel]:
        self._close_links()
        runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)  # not the thread's loop: threads take turns
        channel = LoopedChannel(self.masters, self.keys, self._report)
        self._full = runner, channel  # first, so that `close` finds it after a Ctrl-C
        runner.run(channel.open())
        return self._full

    def _ask_directly(self, to: Address, message: Message, asked: OperationId, deadline_s: float) -> Message | None:
        node = node_of(to)
        batch = Batch()
        is_rekeyed = self._ring and time.monotonic() > self._keys_due_s and self._ring.refresh()
        if node in _troubled or actor_of(to) != "master" or is_rekeyed:
            raise _Trouble

        pending, to_send = self._unanswered.begin(to, message, asked, time.monotonic())
        if pending.answer is not None:
            return pending.answer

        if (link := self._links.get(node)) is None:
            self._context = self._context or new_context()
            link = self._links[node] = _Link(self._context, node, self._ring)
            batch.add("masters", "masters", "", WatchMasters())
        if to_send is not None:
            batch.add("master", "client", "", to_send)
        if batch.count:
            link.send(batch)
        if to_send is not message:
            link.send(Batch(ping=True))  # a slow master answers it at once, so the request keeps its place in the queue

        while answers := link.receive(deadline_s):
            for listed in answers:
                if isinstance(listed, MasterList) and listed.changes > self._list_changes:
                    self._list_changes = listed.changes
                    with contextlib.suppress(MesosActorError):  # it cannot be stored, but serves this process
                        self.masters.learn_names(listed.names, listed.removed)
            found = None
            for answer in answers:
                # A peer that could not decode the request refuses without an operation id.
                is_unread = isinstance(answer, Refused) and answer.about == type(message).__name__
                answered = getattr(answer, "operation_id", None)
                if answered == asked or (is_unread and answered == ""):
                    found = found or answer
                elif answered:
                    self._unanswered.store_answer(node, answered, answer)
            if found is not None:
                return found

        self._unanswered.keep(to, message, asked, pending, time.monotonic())
        return None


class _Link:
    """One connection to a master. Its methods raise _Trouble, PeerError and ZMQError."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], node: Node, ring: KeyRing | None) -> None:
        host, _, port = node.removeprefix("tcp://").rpartition(":")
        host = _numeric(host)
        self.is_up = False
        """Whether the handshake has succeeded, so that a request may have arrived."""
        self._name = Node(f"peer:{os.urandom(8).hex()}")
        self._epoch = time.time_ns() // 1_000
        self._sequence = 0
        self._is_connected = False
        self._silent_s = 0.0
        self._socket = context.socket(zmq.DEALER)
        self._socket.maxmsgsize = MAX_FRAME_BYTES
        self._socket.ipv6 = host.startswith("[")
        self._socket.reconnect_ivl = 60_000  # it is closed before: a second connection would not begin with frame 1
        if ring is not None:
            way = ring.handshakes(node, may_be_agent=False)[0]
            self._socket.curve_serverkey = way.server_public
            self._socket.curve_publickey = way.public
            self._socket.curve_secretkey = way.secret
        self._events = self._socket.get_monitor_socket(zmq.EVENT_ALL & ~zmq.EVENT_CONNECT_DELAYED)
        self._socket.connect(f"tcp://{host}:{port}")
        self.send(Batch())  # it names our release (transport/releases.py)

    def send(self, batch: Batch) -> None:
        self._sequence += 1
        self._socket.send(batch.frame(self._name, self._epoch, self._sequence), zmq.NOBLOCK)

    def is_intact(self) -> bool:
        """Whether the connection still stands, as far as this host knows."""
        while self._events.poll(0):
            if self._next_event() not in _GOOD_EVENTS:
                return False
        return True

    def _next_event(self) -> int:
        return int.from_bytes(self._events.recv_multipart()[0][:2], sys.byteorder)

    def receive(self, deadline_s: float) -> list[Message]:
        """Return the messages of the next frame that has any; none at the deadline."""
        began_s = time.monotonic()
        while (left_s := deadline_s - time.monotonic()) > 0:
            wait_s = left_s if self._is_connected else min(left_s, CONNECT_S)
            ready = zmq.select([self._socket, self._events], [], [], max(wait_s, 0.001))[0]
            if self._socket in ready:
                self.is_up = True
                self._is_connected = True
                self._silent_s = 0.0
                began_s = time.monotonic()
                frame, _unknown_to_us = read_frame(self._socket.recv())
                if frame.notice:
                    raise _Trouble
                if frame.envelopes:
                    return [envelope.message for envelope in frame.envelopes]
            elif ready:
                event = self._next_event()
                if event not in _GOOD_EVENTS:
                    raise _Trouble
                self._is_connected = True
                self.is_up = self.is_up or event == zmq.EVENT_HANDSHAKE_SUCCEEDED
            elif not self._is_connected:
                raise _Trouble
        self._silent_s += time.monotonic() - began_s
        if self._silent_s > SILENT_S:
            raise _Trouble
        return []


def _numeric(host: str) -> str:
    """Return an address for a host. ZeroMQ cannot be closed while it waits for a name server, so it gets no name."""
    if host.startswith("[") or (host.count(".") == 3 and host.replace(".", "").isdigit()):
        return host
    found: list[str] = []

    def look_up() -> None:
        with contextlib.suppress(OSError, UnicodeError):
            found.append(str(socket.getaddrinfo(host, 1, socket.AF_INET, socket.SOCK_STREAM)[0][4][0]))

    (thread := threading.Thread(target=look_up, name="look-up", daemon=True)).start()
    thread.join(CONNECT_S)
    if not found:
        raise _Trouble
    return found[0]
