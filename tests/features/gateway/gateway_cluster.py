"""A master's gateway beside the master of `master_world.py`, between a pretended HTTP server and that master."""

import json
from collections.abc import Callable
from typing import Any, NamedTuple

from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HostLoad, HttpChunks, HttpGone, HttpRequest, HttpResponse, MeasureHost
from mesos_actor.simulation.harness.base import Harness
from tests.actors.master_world import World

MASTER = Address("tcp://m:1/master")
GATEWAY = Address("peer:gateway/gateway")
HTTP, HOST = local("http"), local("host")
HERE = "127.0.0.1:5050"
JSON = {"content-type": "application/json"}


class Answer(NamedTuple):
    """What an HTTP client gets."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode()

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Cluster(Harness[MasterGateway]):
    """`world` is the cluster; the gateway's copy of it is up to date before each question."""

    def __init__(self, world: World | None = None, with_page: bool = False) -> None:
        self.world = world or World()
        files = {"index.html": b""} if with_page else {}
        self.gateway = MasterGateway(GatewaySettings(masters=(MASTER,), hostname="master1", page_files=files))
        super().__init__(self.gateway, "peer:gateway/gateway", seed=1)
        self.to_http: list[Message] = []
        self.leads = True
        """Whether the master gets what the gateway sends."""
        self._exchange = 0
        self._start()
        self.settle()

    def _turn(self, handler: Callable[..., None], *arguments: Any, principal: str = "local") -> list[Message]:
        self.now_us = self.world.now_us
        return super()._turn(handler, *arguments, principal=principal)

    def _route(self, receiver: Address, message: Message) -> None:
        if receiver == MASTER and self.leads:
            self.world.deliver(GATEWAY, message)
        elif receiver == HOST:
            assert isinstance(message, MeasureHost)
            self.tell(HOST, HostLoad(message.exchange, 0.5, 1.5, 2.5, 2, 1 << 30, 4 << 30))
        elif receiver == HTTP:
            self.to_http.append(message)

    def settle(self) -> None:
        """Let the gateway hear all that the master has to tell."""
        while True:
            self.world.advance(50)
            answers, self.world.inbox[GATEWAY] = self.world.inbox[GATEWAY], []
            if not answers:
                return
            for message in answers:
                self.tell(MASTER, message)

    def advance(self, ms: int) -> None:
        """Let time pass for both."""
        until_us = self.world.now_us + ms * 1_000
        while due := [(at, name) for name, at in self.timers.items() if at <= until_us]:
            at, name = min(due)
            self.world.advance(max(0, at - self.world.now_us) // 1_000)
            self._fire(name)
            self.settle()
        self.world.advance(max(0, until_us - self.world.now_us) // 1_000)
        self.settle()

    def begin(
        self, path: str, body: bytes = b"", method: str = "GET", principal: str = "cluster", **headers: str
    ) -> int:
        """Ask, and let all follow from it; returns the name of the exchange."""
        self.settle()
        self._exchange += 1
        path, _, query = path.partition("?")
        known = {name.replace("_", "-"): value for name, value in headers.items()}
        request = HttpRequest(self._exchange, method, path, query, known, body, False, Principal(principal), HERE)
        self.tell(HTTP, request)
        self.settle()
        return self._exchange

    def ask(
        self, path: str, body: bytes = b"", method: str = "GET", principal: str = "cluster", **headers: str
    ) -> Answer:
        """Ask, and get the answer."""
        exchange = self.begin(path, body, method, principal, **headers)
        (found,) = (one for one in self.to_http if isinstance(one, HttpResponse) and one.exchange == exchange)
        self.to_http.remove(found)
        return Answer(found.status, dict(found.headers), found.body)

    def call(self, kind: str, payload: Any = None, principal: str = "cluster") -> Answer:
        """A call of the operator API."""
        call = {"type": kind} if payload is None else {"type": kind, kind.lower(): payload}
        return self.ask("/api/v1", json.dumps(call).encode(), "POST", principal, content_type="application/json")

    def told(self, exchange: int) -> list[dict[str, Any]]:
        """What was told in a stream since the last time."""
        mine = [one for one in self.to_http if getattr(one, "exchange", 0) == exchange]
        self.to_http = [one for one in self.to_http if one not in mine]
        chunks = [chunk for one in mine if isinstance(one, HttpChunks) for chunk in one.chunks]
        return [json.loads(chunk.partition(b"\n")[2]) for chunk in chunks]

    def hang_up(self, exchange: int) -> None:
        self.tell(HTTP, HttpGone(exchange))
