"""Writes the queued messages of links to their sockets, and disconnects clients that do not read them."""

import asyncio
import errno
import time
from collections import deque
from collections.abc import Callable, Mapping

import zmq

from mesos_actor.protocol.job_keys import account_of
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL
from mesos_actor.transport.zmq_links import DOES_NOT_READ, Connection, PeerLink, TransportState, monotonic_us
from mesos_actor.transport.zmq_sockets import MORE, NO_WAIT, Dialled, is_readable

RETRY_S = 0.005
"""The retry delay for a full socket, which does not signal free space itself."""
UNREAD_EVERY_US = 100_000
"""How often the data that clients have not read is summed."""
EXECUTORS_FACTOR = 2
"""All executors together may leave this many times a client's limit unread. One key can start any number of them."""
MIN_TRACKED_BYTES = 16 << 10
"""One frame is tracked for this many bytes: tracking each short frame would cost more than sending it."""
COUNT_EVERY_BYTES = 8 << 20
"""The bytes sent to clients after which their unsent frames are counted again."""


class Sender:
    """The sending half of the ZeroMQ transport. `on_ended` is called with an inbound connection that turns out to be
    closed.
    """

    def __init__(self, state: TransportState, on_ended: Callable[[Connection], None]) -> None:
        self._state = state
        self._counters = state.counters
        self._on_ended = on_ended
        #: Links whose socket was full, in order.
        self.blocked: dict[PeerLink, None] = {}
        self._retry: asyncio.TimerHandle | None = None
        self._router_used = False
        self._unread_counted_us = 0
        #: The frames that ZeroMQ has taken for clients. It limits their number for each connection, not their size, so
        #: a client that reads slowly on many connections could keep gigabytes there without ever blocking a link.
        self._unsent: dict[PeerLink, deque[tuple[zmq.MessageTracker, int]]] = {}
        self._uncounted_bytes = 0

    def forget(self, link: PeerLink) -> None:
        """Stop sending on a link that has ended."""
        self.blocked.pop(link, None)
        self._unsent.pop(link, None)

    def close(self) -> None:
        """Retry the blocked links for up to `linger_ms`, and then give them up."""
        deadline_s = time.monotonic() + self._state.settings.linger_ms / 1_000
        while self.blocked and time.monotonic() < deadline_s:
            time.sleep(RETRY_S)
            self.retry_blocked()
        self.blocked.clear()
        if self._retry is not None:
            self._retry.cancel()

    def transmit(self, link: PeerLink) -> None:
        """Send the link's queued frames until its socket is full. Call `after_sending` afterwards."""
        path = link.path
        while path is not None and (frame := link.next_frame()) is not None:
            try:
                if isinstance(path, Connection) and path.is_client:
                    self._send_counted(link, path, frame)
                else:
                    self.send_frame(path, frame)
            except zmq.Again:
                self.blocked[link] = None
                self._retry = self._retry or self._state.loop.call_later(RETRY_S, self.retry_blocked)
                return
            except zmq.ZMQError as error:
                if not isinstance(path, Connection) or error.errno != errno.EHOSTUNREACH:
                    raise
                self._on_ended(path)
                return
            counters = self._counters
            counters["frames_sent"] += 1
            counters["bytes_sent"] += len(frame)
            if count := link.pop_frame():
                counters["messages_sent"] += count
                link.used_us = monotonic_us()

    def _send_counted(self, link: PeerLink, path: Connection, data: bytes) -> None:
        """Send a frame to a client. Frames are written in order, so a tracked one stands for those before it."""
        size_bytes = link.untracked_bytes + len(data)
        if size_bytes < MIN_TRACKED_BYTES:
            self.send_frame(path, data)
            link.untracked_bytes = size_bytes
            return
        frame = zmq.Frame(data, track=True, copy=False)
        self.send_frame(path, frame)
        assert frame.tracker is not None
        self._unsent.setdefault(link, deque()).append((frame.tracker, size_bytes))
        self._uncounted_bytes += size_bytes
        link.untracked_bytes = 0

    def send_frame(self, path: Dialled | Connection, frame: bytes | zmq.Frame) -> None:
        """Hand one frame to ZeroMQ. Raises zmq.Again if the socket is full, and zmq.ZMQError if the peer has gone."""
        if isinstance(path, Dialled):
            path.socket.send(frame, NO_WAIT)
            if is_readable(path.socket):
                self._state.loop.call_soon(path.on_readable, path)
        else:
            assert self._state.listener is not None
            socket = self._state.listener.socket
            socket.send(path.routing_id, MORE)
            socket.send(frame, NO_WAIT)
            self._router_used = True

    def after_sending(self) -> None:
        """Enforce the limit on unsent frames, and schedule a read if a send may have consumed the socket's event."""
        if self._uncounted_bytes >= COUNT_EVERY_BYTES:
            self._disconnect_slow_readers(self._count_unsent(), self._state.settings.max_unsent_bytes)
        if self._router_used and self._state.listener is not None:
            self._router_used = False
            if is_readable(self._state.listener.socket):
                self._state.loop.call_soon(self._state.listener.on_readable)

    def retry_blocked(self) -> None:
        """Try again to send on the links whose socket was full."""
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None
        blocked, self.blocked = self.blocked, {}
        for link in blocked:
            self.transmit(link)
        now_us = monotonic_us()
        if self.blocked and now_us - self._unread_counted_us > UNREAD_EVERY_US:
            self._unread_counted_us = now_us
            queued_bytes = {link: link.queued_bytes for link in self.blocked}
            self._disconnect_slow_readers(queued_bytes, self._state.settings.max_unread_bytes)
        self.after_sending()

    def _disconnect_slow_readers(self, sizes_bytes: Mapping[PeerLink, int], max_bytes: int) -> None:
        """Disconnect clients that do not read their replies, so that their many connections cannot fill our memory."""
        unread: dict[str, list[PeerLink]] = {}
        for link in sizes_bytes:
            if link.route is not None and link.route.is_client:
                is_executor = link.route.principal.startswith(EXECUTOR_PRINCIPAL)
                unread.setdefault(EXECUTOR_PRINCIPAL if is_executor else account_of(link.route.principal), []).append(
                    link
                )
        for account, links in unread.items():
            waiting_bytes = sum(sizes_bytes[link] for link in links)
            limit_bytes = max_bytes * (EXECUTORS_FACTOR if account == EXECUTOR_PRINCIPAL else 1)
            for link in sorted(links, key=sizes_bytes.__getitem__, reverse=True):
                if waiting_bytes <= limit_bytes and sizes_bytes[link] <= max_bytes:
                    break
                waiting_bytes -= sizes_bytes[link]
                self._state.count("cut_off", node=link.node, account=account, unread_bytes=sizes_bytes[link])
                self._state.end_link(link, DOES_NOT_READ)

    def _count_unsent(self) -> dict[PeerLink, int]:
        """Return the unwritten bytes of each link that has any. pyzmq reports a written frame a little late."""
        self._uncounted_bytes = 0
        for link, frames in list(self._unsent.items()):
            while frames and frames[0][0].done:
                frames.popleft()
            if not frames:
                del self._unsent[link]
        return {link: sum(size_bytes for _, size_bytes in frames) for link, frames in self._unsent.items()}
