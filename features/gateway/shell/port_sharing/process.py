"""The process that shares a master's TCP port between ZeroMQ, HTTP and relays: it dispatches each connection by its
first byte.

The process exits when the master closes the control socket. It ignores termination signals sent to the whole service,
so that the master's final messages still reach its peers.
"""

import contextlib
import errno
import gc
import os
import resource
import select
import signal
import socket
import sys
import time
from collections import Counter

from mesos_actor.features.gateway.shell.port_sharing.relay import Relay, shared_counters
from mesos_actor.features.gateway.shell.port_sharing.relay_requests import WAIT_S, RelayRequests, read_request
from mesos_actor.transport.handshakes import Handshakes
from mesos_actor.transport.routing import socks

ZMTP = b"\xff"
"""The first byte of every ZeroMQ connection since ZMTP 2.0. Neither HTTP nor TLS starts with it."""
SILENT_S = 10.0
"""A connection that is still silent or undispatched after this time is closed. Equals ZeroMQ's handshake timeout."""
RETRY_S = 0.02
"""Delay before a failed dispatch or accept is retried."""
LINGER_S = 1.0
"""Time allowed for flushing the master's output after it exits."""
REPORT_S = 10.0
"""Interval at which closed connections are reported to the master."""
ACCEPTS_A_TURN = 64
"""The most connections that are accepted in one iteration of the loop."""
_OUT_OF_RESOURCES = (errno.EAGAIN, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.ETOOMANYREFS)
_ANSWER = b"HTTP/1.1 %s\r\nContent-Type: text/plain\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s"
_UNAVAILABLE = b"503 Service Unavailable\r\nRetry-After: 5", b"this master's HTTP gateway is not running\n"
_HTTP_IS_OFF = (
    b"501 Not Implemented",
    b"This is mesos-actor, started without HTTP.\nFor the web page, run: mesos-actor page\n"
    b"For the HTTP API on this port, start it with: mesos-actor start --http on\n",
)


class Newcomer:
    """An accepted connection that has not been dispatched yet."""

    __slots__ = ("first", "received", "since_s", "socket")

    def __init__(self, connection: socket.socket, since_s: float) -> None:
        self.socket = connection
        self.since_s = since_s
        #: The first byte; empty until it arrives.
        self.first = b""
        #: What has been read of a request for a relay.
        self.received = bytearray()


class SharingProcess:
    """The event loop of the process that accepts connections on a master's port, and dispatches them by protocol.

    `public` is the listening TCP socket, `gateways` the listening unix socket for gateways, and `control` a socket to
    the master. `master` names the unix socket of the master's ZeroMQ. `limit` is the limit on file descriptors.
    `received_bytes` are the relay's counters, which the master reads.
    """

    def __init__(
        self,
        public: socket.socket,
        gateways: socket.socket,
        control: socket.socket,
        master: str,
        limit: int,
        received_bytes: memoryview,
        serves_http: bool = True,
    ) -> None:
        self._serves_http = serves_http
        self._public = public
        self._gateways_in = gateways
        self._control = control
        self._master = master
        self._epoll = select.epoll()
        self._relay = Relay(self._epoll, received_bytes)
        self._requests = RelayRequests(self._relay, control, limit, self._join_or_close)
        #: By descriptor, oldest first.
        self._newcomers: dict[int, Newcomer] = {}
        self._silent = Handshakes(limit)
        #: Newcomers whose dispatch must be retried, by descriptor.
        self._held: dict[int, Newcomer] = {}
        self._retry_s = 0.0
        self._gateways: dict[int, socket.socket] = {}
        #: When to resume accepting after descriptors ran out; 0 while accepting.
        self._accept_again_s = 0.0
        #: Number of closed newcomers by reason, for the next report.
        self._closed: Counter[str] = Counter()
        self._report_s = 0.0
        for channel in (public, gateways, control):
            channel.settimeout(0)
            self._epoll.register(channel, select.EPOLLIN)

    def run(self) -> None:
        """Run until the master has exited and its output is flushed."""
        ends = self._relay.ends
        while True:
            for descriptor, events in self._epoll.poll(self._timeout_s()):
                end = ends.get(descriptor)
                if end is not None:
                    self._relay.on_event(end, events)  # first: nearly all events are of this kind
                elif descriptor in self._newcomers:
                    self._peek(self._newcomers[descriptor])
                elif descriptor == self._public.fileno():
                    self._accept()
                elif descriptor == self._control.fileno():
                    if not self._read_control():
                        self._finish()
                        return
                elif descriptor == self._gateways_in.fileno():
                    self._accept_gateway()
                elif descriptor in self._gateways:
                    self._drop_gateway(descriptor)
            self._on_time()

    # -- new clients ------------------------------------------------------------------------------------------------

    def _accept(self) -> None:
        for _ in range(ACCEPTS_A_TURN):
            try:
                connection, _ = self._public.accept()
            except OSError as error:
                if error.errno != errno.EAGAIN and error.errno in _OUT_OF_RESOURCES:
                    self._epoll.unregister(self._public)
                    self._accept_again_s = time.monotonic() + RETRY_S
                    self._close_oldest(1)
                if error.errno in _OUT_OF_RESOURCES:
                    return
                continue  # the client has already disconnected
            connection.settimeout(0)
            descriptor = connection.fileno()
            try:
                self._epoll.register(descriptor, select.EPOLLIN)
            except OSError:  # the kernel has no memory for another watch
                connection.close()
                continue
            newcomer = self._newcomers[descriptor] = Newcomer(connection, time.monotonic())
            if self._silent.accepted(descriptor):
                self._close_oldest(len(self._silent.surplus()))
            if descriptor in self._newcomers:
                self._peek(newcomer)

    def _peek(self, newcomer: Newcomer) -> None:
        """Peek at the first byte and dispatch the connection."""
        if newcomer.first == socks.VERSION:
            self._read_request(newcomer)
            return
        if newcomer.first:
            return  # a stale event
        try:
            newcomer.first = newcomer.socket.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return
        except OSError:
            newcomer.first = b""
        if not newcomer.first:
            self._forget(newcomer).close()
            return
        if newcomer.first == socks.VERSION:
            return  # it stays readable
        # Unregister now: epoll keeps reporting a closed descriptor while another process holds a copy.
        self._epoll.unregister(newcomer.socket)
        if not self._dispatch(newcomer):
            self._held[newcomer.socket.fileno()] = newcomer

    def _read_request(self, newcomer: Newcomer) -> None:
        try:
            request = read_request(newcomer.socket, newcomer.received)
        except BlockingIOError:
            return
        except OSError, ValueError:
            self._forget(newcomer).close()
            return
        if request is not None:
            self._epoll.unregister(newcomer.socket)
            if not self._requests.add(self._forget(newcomer), request):
                self._closed["relays"] += 1

    def _read_control(self) -> bool:
        """Handle a line from the master. Returns False if the master has exited."""
        try:
            words = self._control.recv(1 << 12).decode().split()
        except OSError as error:
            return isinstance(error, BlockingIOError)
        if words[:1] == ["pass"]:
            self._requests.word = words[1]
        elif words:
            self._requests.on_answer(*words)
        return bool(words)

    def _forget(self, newcomer: Newcomer) -> socket.socket:
        descriptor = newcomer.socket.fileno()
        self._silent.remove(descriptor)
        self._held.pop(descriptor, None)
        del self._newcomers[descriptor]
        return newcomer.socket

    def _dispatch(self, newcomer: Newcomer) -> bool:
        """Dispatch the connection. Returns False if the receiver cannot take it now."""
        return self._pass_to_master(newcomer) if newcomer.first == ZMTP else self._pass_to_gateway(newcomer)

    def _pass_to_master(self, newcomer: Newcomer) -> bool:
        try:
            inner = self._connect_to_master(newcomer.socket)
        except OSError as error:
            if error.errno in _OUT_OF_RESOURCES:
                return False
            self._forget(newcomer).close()  # the master is ending, or the client has left
            return True
        self._relay.join(self._forget(newcomer), inner)
        return True

    def _join_or_close(self, connection: socket.socket) -> None:
        try:
            self._relay.join(connection, self._connect_to_master(connection))
        except OSError:  # its peer connects again
            self._closed["master"] += 1
            connection.close()

    def _connect_to_master(self, connection: socket.socket) -> socket.socket:
        with contextlib.ExitStack() as on_error:
            inner = on_error.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            # The name is for `received_bytes` and `peer_address` in transport/zmq_sockets.py.
            inner.bind(f"\0{connection.fileno()}:{os.urandom(8).hex()} {connection.getpeername()[0]}")
            inner.connect(self._master)
            on_error.pop_all()
        return inner

    def _pass_to_gateway(self, newcomer: Newcomer) -> bool:
        if not self._serves_http:
            self._answer(newcomer, *_HTTP_IS_OFF)
            return True
        for descriptor, gateway in list(self._gateways.items()):
            try:
                socket.send_fds(gateway, [b"\0"], [newcomer.socket.fileno()])
            except OSError as error:
                if error.errno not in _OUT_OF_RESOURCES:
                    self._drop_gateway(descriptor)
                continue
            self._forget(newcomer).close()
            return True
        return False

    # -- gateways ---------------------------------------------------------------------------------------------------

    def _accept_gateway(self) -> None:
        with contextlib.suppress(OSError):  # the gateway has gone, or stays queued until a descriptor is free
            gateway, _ = self._gateways_in.accept()
            gateway.settimeout(0)
            self._gateways[gateway.fileno()] = gateway
            self._epoll.register(gateway, select.EPOLLIN)
            self._retry_s = 0.0

    def _drop_gateway(self, descriptor: int) -> None:
        """Drop a gateway. Gateways never write, so a readable socket means that it has exited."""
        self._gateways.pop(descriptor).close()

    # -- time -------------------------------------------------------------------------------------------------------

    def _timeout_s(self) -> float | None:
        times = []
        if self._held or self._accept_again_s:
            times.append(RETRY_S)
        if self._newcomers:
            times.append(next(iter(self._newcomers.values())).since_s + SILENT_S - time.monotonic())
        if self._requests.waiting:
            times.append(WAIT_S / 5)
        if self._closed:
            times.append(self._report_s - time.monotonic())
        return max(0.001, min(times)) if times else None

    def _on_time(self) -> None:
        if not (self._newcomers or self._closed or self._accept_again_s or self._requests.waiting):
            return
        now_s = time.monotonic()
        self._requests.expire(now_s)
        if self._accept_again_s and now_s >= self._accept_again_s:
            self._accept_again_s = 0.0
            self._epoll.register(self._public, select.EPOLLIN)
        if self._held and now_s >= self._retry_s:
            self._retry_s = now_s + RETRY_S
            for newcomer in list(self._held.values()):
                self._dispatch(newcomer)
        while self._newcomers:
            oldest = next(iter(self._newcomers.values()))
            if now_s - oldest.since_s < SILENT_S:
                break
            self._close_timed_out(oldest)
        if self._closed and now_s >= self._report_s:
            self._report_s = now_s + REPORT_S
            with contextlib.suppress(OSError):  # the master is busy: drop this report
                self._control.send(" ".join(f"{why}={count}" for why, count in self._closed.items()).encode())
            self._closed.clear()

    def _close_oldest(self, count: int) -> None:
        """Close the `count` oldest newcomers to free descriptors."""
        for newcomer in list(self._newcomers.values())[:count]:
            self._closed["crowded"] += 1
            self._forget(newcomer).close()

    def _close_timed_out(self, newcomer: Newcomer) -> None:
        """Close a connection that timed out. An HTTP client gets 503 first."""
        if newcomer.first not in (b"", socks.VERSION):
            self._closed["master" if newcomer.first == ZMTP else "gateway"] += 1
        self._answer(newcomer, *_UNAVAILABLE)

    def _answer(self, newcomer: Newcomer, status: bytes, text: bytes) -> None:
        """Close a connection, after this answer if it speaks HTTP."""
        with self._forget(newcomer) as connection, contextlib.suppress(OSError):
            if newcomer.first.isalpha():
                connection.recv(1 << 16)  # unread input would make the kernel reset the connection
                connection.send(_ANSWER % (status, len(text), text))
                connection.shutdown(socket.SHUT_WR)

    # -- the end ----------------------------------------------------------------------------------------------------

    def _finish(self) -> None:
        """Release the port after the master has exited, then flush the relays."""
        for channel in (self._public, self._gateways_in, self._control):
            with contextlib.suppress(FileNotFoundError):  # the port is unregistered while accepting is paused
                self._epoll.unregister(channel)
        for channel in (self._public, self._gateways_in, *self._gateways.values()):
            channel.close()
        for newcomer in list(self._newcomers.values()):
            self._forget(newcomer).close()
        self._requests.expire(float("inf"))
        until_s = time.monotonic() + LINGER_S
        while self._relay.ends and (left_s := until_s - time.monotonic()) > 0:
            for descriptor, events in self._epoll.poll(left_s):
                end = self._relay.ends.get(descriptor)
                if end is not None:
                    self._relay.on_event(end, events)
        self._relay.close()


def main() -> None:
    """Run as `PUBLIC GATEWAYS CONTROL COUNTERS MASTER [off]`: four descriptors, a unix socket; `off`: no HTTP."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    public, gateways, control = (socket.socket(fileno=int(text)) for text in sys.argv[1:4])
    for channel in (public, gateways, control):
        os.set_inheritable(channel.fileno(), False)
    gc.freeze()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    counters = shared_counters(int(sys.argv[4]))
    SharingProcess(public, gateways, control, "\0" + sys.argv[5], limit, counters, sys.argv[6:] != ["off"]).run()
