"""The simulated ports of an agent that serves HTTP: `http`, `host`, `files` and `libprocess`."""

import itertools
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import (
    AbortResponse,
    AwaitDrain,
    ClosePeer,
    HostLoad,
    HttpChunks,
    HttpDrained,
    HttpGone,
    HttpRequest,
    HttpResponse,
    InspectPath,
    MeasureHost,
    PathContents,
    PeerMessage,
)
from mesos_actor.protocol.messages.values import DirectoryEntry
from mesos_actor.protocol.ports import BasePort
from mesos_actor.simulation.world.containers import Survivors

AGENT = local("agent")
"""The address of the agent in the same process."""


class AnsweringPort(BasePort):
    """The base class of simulated ports that reply to each local message with the messages that `answers` returns."""

    def answers(self, message: Message) -> Iterable[Message]:
        """Handle `message`, and return the answers."""
        raise NotImplementedError

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        for answer in self.answers(message) if principal == "local" else ():
            self._outlet.send(sender, answer, cause)


class Exchange(msgspec.Struct):
    """One simulated HTTP request and its response, as the client sees them."""

    number: int
    status: int = 0
    """0: not answered yet."""
    headers: dict[str, str] = {}
    body: bytes = b""
    chunks: list[bytes] = []
    is_open: bool = True
    reads: bool = True
    """False: the client has stopped reading, so the response never drains."""

    def receive(self, message: HttpResponse | HttpChunks) -> None:
        """Take the server's response, or its next chunks."""
        if isinstance(message, HttpResponse):
            self.status = message.status
            self.headers = dict(message.headers)
            self.body = message.body
            self.is_open = message.more
        else:
            self.chunks += message.chunks
            self.is_open = not message.last

    def events(self) -> list[dict[str, Any]]:
        """Return the JSON records that have arrived since the last call."""
        chunks, self.chunks = self.chunks, []
        return [json.loads(chunk.partition(b"\n")[2]) for chunk in chunks]


class FakeHttp(AnsweringPort):
    """The simulated HTTP server of one incarnation of an agent. Clients call its methods in place of opening
    connections.
    """

    def __init__(self) -> None:
        self._open: dict[int, Exchange] = {}
        self.to_peers: dict[str, list[PeerMessage]] = {}
        """The unread messages on each connection to a native driver."""
        self._numbers = itertools.count(1)

    def request(self, request: HttpRequest) -> Exchange:
        """Send `request` under a new exchange id."""
        exchange = Exchange(next(self._numbers))
        self._open[exchange.number] = exchange
        self.tell(replace(request, exchange=exchange.number))
        return exchange

    def post(self, path: str, call: Mapping[str, Any], principal: str) -> Exchange:
        """Send a call as JSON."""
        headers = {"content-type": "application/json"}
        body = msgspec.json.encode(call)
        return self.request(HttpRequest(0, "POST", path, "", headers, body, principal=Principal(principal)))

    def tell(self, message: Message) -> None:
        """Send a message to the agent."""
        self._outlet.send(AGENT, message)

    def disconnect(self, exchange: Exchange) -> None:
        """Break the connection. Chunks that the client has not taken are lost."""
        if self._open.pop(exchange.number, None) is not None:
            exchange.is_open = False
            exchange.chunks = []
            self.tell(HttpGone(exchange.number))

    def answers(self, message: Message) -> Iterator[Message]:
        exchange = self._open.get(getattr(message, "exchange", 0))
        if exchange is None:
            return
        if isinstance(message, HttpResponse | HttpChunks):
            exchange.receive(message)
        elif isinstance(message, AbortResponse):
            self.disconnect(exchange)
        elif isinstance(message, AwaitDrain) and exchange.reads:
            yield HttpDrained(exchange.number)
        if not exchange.is_open:
            self._open.pop(exchange.number, None)


class FakeLibprocess(AnsweringPort):
    """An agent's simulated port `libprocess`, which queues the messages for Mesos' native drivers in `to_peers` of the
    same process's `server`.
    """

    def __init__(self, server: Callable[[], FakeHttp | None]) -> None:
        self._server = server

    def answers(self, message: Message) -> Iterable[Message]:
        server = self._server()
        if server is not None and isinstance(message, PeerMessage):
            server.to_peers.setdefault(message.to, []).append(message)
        elif server is not None and isinstance(message, ClosePeer):
            server.to_peers.pop(message.peer, None)
        return ()


class FakeHostLoad(AnsweringPort):
    """An agent's simulated port `host`, which reports the load of an idle host."""

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, MeasureHost):
            yield HostLoad(message.exchange, 0.0, 0.0, 0.0, 4, 1 << 30, 1 << 30)


class FakeFiles(AnsweringPort):
    """An agent's simulated port `files`, which serves the sandboxes in `Survivors`. They have no subdirectories."""

    def __init__(self, survivors: Survivors) -> None:
        self._survivors = survivors

    def answers(self, message: Message) -> Iterator[Message]:
        if not isinstance(message, InspectPath):
            return
        files = self._survivors.files.get((message.framework_id, message.container_id), {})
        if message.path in files:
            data = files[message.path]
            begin = message.offset_bytes
            yield PathContents(message.exchange, "file", begin, len(data), data[begin : begin + message.length_bytes])
        elif files and not message.path:
            entries = (DirectoryEntry(name, 0o100644, 1, len(files[name]), 0, "root", "root") for name in sorted(files))
            yield PathContents(message.exchange, "directory", entries=tuple(entries))
        else:
            yield PathContents(message.exchange, "missing")
