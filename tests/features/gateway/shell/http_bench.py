"""Talks to the HTTP server without a gateway behind it."""

import asyncio
import random
from collections.abc import Callable

from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_server import HttpServer
from mesos_actor.protocol.ids import Address, Node, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import (
    HttpGone,
    HttpRequest,
    HttpResponse,
)
from tests.patience import PATIENCE_S

ME = Principal("me")


class Outlet:
    """Takes what the server has to say; `answers` says what comes back for a request."""

    name, node, rng = "http", Node("peer:1"), random.Random(1)

    def __init__(self) -> None:
        self.server = HttpServer("127.0.0.1", 0, lambda headers, connection: ME)
        self.said: list[Message] = []
        self.answers: Callable[[HttpRequest], list[Message]] = lambda request: [HttpResponse(request.exchange, 202)]

    def now_us(self) -> int:
        return 0

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self.said.append(message)
        if isinstance(message, HttpRequest):
            asyncio.get_running_loop().call_soon(self._answer, message)

    def _answer(self, request: HttpRequest) -> None:
        for message in self.answers(request):
            self.server.on_message(local("gateway"), "", Principal("local"), message)

    def log(self, event: str, level: str = "info", **fields: object) -> None:
        self.said.append(HttpGone(-1))

    def call_later(self, delay_us: int, fn: Callable[[], None]) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(delay_us / 1e6, fn)


def talk(*parts: bytes, outlet: Outlet | None = None, until: bytes = b"") -> tuple[list[Message], bytes]:
    """Say `parts` on one connection; returns what the server was told, and all it answered until it closed, or, with
    `until`, until it had said that."""
    end = outlet or Outlet()

    async def main() -> bytes:
        end.server.start(end)
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", end.server.port)
            for part in parts:
                writer.write(part)
                await writer.drain()
                await asyncio.sleep(0)
            answer = await asyncio.wait_for(reader.readuntil(until) if until else reader.read(), PATIENCE_S)
            writer.close()
            return answer
        finally:
            end.server.close()

    return end.said, asyncio.run(main())


def post(path: str, body: bytes, *headers: str, close: bool = True) -> bytes:
    lines = [f"POST {path} HTTP/1.1", "Host: ", f"Content-Length: {len(body)}", *headers]
    return "\r\n".join([*lines, *(["Connection: close"] if close else []), "", ""]).encode() + body


ALICE, BOB, STRANGER = (post("/", b"", f"User: {name}", close=False) for name in ("alice", "bob", ""))


def outlet_of(users: set[str], queue: FairQueue | None = None) -> Outlet:
    outlet = Outlet()
    outlet.server = HttpServer(
        "127.0.0.1", 0, lambda headers, _: Principal("".join(users & {headers.get("user", "")})), queue
    )
    return outlet
