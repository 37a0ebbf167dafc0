"""Simulated gateways: the real gateway actors behind an HTTP server without sockets, and their clients."""

from __future__ import annotations

import itertools
import json
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

from mesos_actor.actors.actor import Actor
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.features.page.local import PageServer
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HostLoad, HttpChunks, HttpGone, HttpRequest, HttpResponse, MeasureHost
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.http import Exchange
from mesos_actor.simulation.world.world import World

HERE, CLIENT_IP = "10.0.0.1:5050", "10.0.3.1"
JSON = {"content-type": "application/json"}
FILES = {"index.html": b"<!doctype html>"}
POLL_US = 250_000
RETRY_US = 5_000_000
FAILOVER_TIMEOUT_S = 300
ACTIVE = ("TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_UNREACHABLE")


class SimGateway:
    """A gateway's process, on a host called `name`. This object also stands in for the process's ports.
    `make` creates another actor than the default gateway, and `key` is the principal of the process."""

    def __init__(
        self,
        world: World,
        masters: Sequence[Address],
        name: str,
        make: Callable[[], Actor] | None = None,
        key: str = "cluster",
    ) -> None:
        self.to_drivers: list[Message] = []
        """Messages sent to the libprocess port."""
        self._numbers = itertools.count(1)
        self._open: dict[int, Exchange] = {}
        self.host = world.add_host(name, principal=key)
        self.host.when_down = self._down
        for port in ("http", "host", "libprocess"):
            self.host.add_port(port, lambda: self)
        settings = GatewaySettings(masters=tuple(masters), hostname=name)
        self.host.spawn("gateway", make or (lambda: MasterGateway(settings)))
        self.host.start()

    @property
    def actor(self) -> MasterGateway:
        """The gateway's actor. Raises LookupError while its host is down."""
        found = self.host.actor("gateway")
        assert isinstance(found, MasterGateway)
        return found

    def request(
        self, target: str, body: bytes, headers: Mapping[str, str], principal: str, method: str = "POST"
    ) -> Exchange:
        """Send a request as the authenticated `principal`. If the gateway is down, the exchange is closed."""
        exchange = Exchange(next(self._numbers))
        exchange.is_open = self.host.up
        if exchange.is_open:
            self._open[exchange.number] = exchange
            path, _, query = target.partition("?")
            request = HttpRequest(
                exchange.number, method, path, query, dict(headers), body, False, Principal(principal), HERE, CLIENT_IP
            )
            self.host.post("gateway", request)
        return exchange

    def call(self, call: Json, principal: str, stream: Exchange | None = None) -> Exchange:
        """Send a call to the scheduler API, with the id of `stream` if given."""
        headers = JSON if stream is None else JSON | {"mesos-stream-id": stream.headers["Mesos-Stream-Id"]}
        return self.request("/api/v1/scheduler", json.dumps(call).encode(), headers, principal)

    def disconnect(self, exchange: Exchange) -> None:
        """Close the client's connection."""
        if self._open.pop(exchange.number, None) is not None:
            exchange.is_open = False
            self.host.post("gateway", HttpGone(exchange.number))

    def _down(self, _kind: str) -> None:
        while self._open:
            self._open.popitem()[1].is_open = False

    # -- the ports

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, MeasureHost):
            self._outlet.send(sender, HostLoad(message.exchange, 0.0, 0.0, 0.0, 1, 1 << 30, 2 << 30), cause)
        elif not isinstance(message, HttpResponse | HttpChunks):
            self.to_drivers.append(message)
        elif (exchange := self._open.get(message.exchange)) is not None:
            exchange.receive(message)
            if not exchange.is_open:
                del self._open[exchange.number]

    def close(self) -> None:
        """Do nothing: `_down` closes the exchanges."""


def page_server(sim: SimCluster, name: str, key: str = "") -> SimGateway:
    """Start a gateway that serves the page; with `key`, the process of `mesos-actor page` for that principal."""
    masters = tuple(master.address for master in sim.masters)
    if key:
        return SimGateway(sim.world, masters, name, lambda: PageServer(masters, FILES), key)
    settings = GatewaySettings(masters=masters, hostname=name, page_files=FILES)
    return SimGateway(sim.world, masters, name, lambda: MasterGateway(settings))


class SimPage:
    """An open page of `principal`, which is the server's own key if that is a client's. `query` names the view."""

    def __init__(self, server: SimGateway, principal: str, **query: str) -> None:
        self.server = server
        self.principal = principal
        self.tiles: dict[int, list[Any]] = {}
        self.parts: dict[str, Any] = {}
        """The latest data of each event other than `hosts` and `output`."""
        self.output: list[dict[str, Any]] = []
        self.received = b""
        """All that the server has sent."""
        self.actions: list[tuple[dict[str, Any], Exchange]] = []
        """What `act` has sent, each with its response."""
        self._cursor = ""
        self._open(query)

    def _open(self, query: dict[str, str]) -> None:
        self._query = query
        target = f"/page/stream?{urlencode(query | {'hosts': self._cursor})}"
        self.exchange = self.server.request(target, b"", {}, self._sender, "GET")

    @property
    def _sender(self) -> str:
        return self.principal if self.server.host.principal == "cluster" else LOCAL

    def act(self, do: str, subject: str, **more: Any) -> Exchange:
        """Confirm an action on the agent or framework with the id `subject`."""
        action = {"do": do, "id": subject, **more}
        exchange = self.server.request("/page/action", json.dumps(action).encode(), JSON, self._sender)
        self.actions.append((action, exchange))
        return exchange

    def go(self, **query: str) -> None:
        """Change to another view, keeping the tiles."""
        self.read()
        self.server.disconnect(self.exchange)
        self._open(query)

    def read(self) -> dict[str, Any]:
        """Apply the events that have arrived, reconnect if the stream has ended, and return `parts`."""
        chunks, self.exchange.chunks = self.exchange.chunks, []
        for chunk in chunks:
            self.received += chunk
            head, _, text = chunk.decode().partition("\ndata: ")
            name, data = head.removeprefix("event: "), json.loads(text)
            if name == "hosts":
                self.tiles = ({} if data["whole"] else self.tiles) | {row[0]: row for row in data["rows"]}
                self._cursor = data["cursor"]
            elif name == "output":
                self.output.append(data)
            else:
                self.parts[name] = data
        if not self.exchange.is_open:
            self._open(self._query)
        return self.parts


# A simulated client of Mesos' scheduler API whose requests are dropped and repeated.
#
# Like pymesos, the client resubscribes when its stream closes or a call fails, and reconciles only then. It therefore
# depends on the gateway for everything that is lost behind an open stream.


def task_info(task_id: str, offer: Json, command: str) -> Json:
    """Return a mesos.v1.TaskInfo that runs `command` with one cpu of `offer`."""
    return {
        "name": task_id,
        "task_id": {"value": task_id},
        "agent_id": offer["agent_id"],
        "command": {"value": command},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}],
    }


class HttpScheduler:
    """Launches `tasks` tasks, two at a time, and sends TEARDOWN when all have ended.

    Until the world is calm, each call is dropped with probability `loss`, and sent twice with the same probability.
    """

    def __init__(self, world: World, gateways: Sequence[SimGateway], name: str, tasks: int, loss: float) -> None:
        self._world = world
        self._gateways = gateways
        self._name = name
        self._left = tasks
        self._loss = loss
        self._rng = random.Random(f"{world.kernel.seed}/{name}")
        self.framework_id = ""
        self.active: dict[str, Json] = {}
        """The agent of each task whose end the client has not seen."""
        self.ended = False
        self._to_reconcile: set[str] = set()
        self._reconcile_us = 0
        self._subscribe()
        world.schedule.after(POLL_US, self._poll)

    def _subscribe(self) -> None:
        info: Json = {"user": "root", "name": self._name, "failover_timeout": FAILOVER_TIMEOUT_S}
        info["capabilities"] = [{"type": "PARTITION_AWARE"}]
        call: Json = {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
        if self.framework_id:
            call["framework_id"] = info["id"] = {"value": self.framework_id}
        self._gateway = self._rng.choice(self._gateways)
        self._stream: Exchange = self._gateway.call(call, self._name)

    def _call(self, kind: str, **payload: object) -> None:
        chance = 1.0 if self._world.plan.calm else self._rng.random()
        if chance < self._loss:
            self._gateway.disconnect(self._stream)
        call = {"type": kind, "framework_id": {"value": self.framework_id}, kind.lower(): payload}
        for _ in range(2 if chance < 2 * self._loss else 1) if self._stream.is_open else ():
            self._gateway.call(call, self._name, self._stream)

    def _poll(self) -> None:
        for event in self._stream.events():
            self._handle(event["type"], event.get(event["type"].lower(), {}))
        if not self._stream.is_open:
            self._subscribe()
        elif self._stream.status and not (self._left or self.active):
            self._call("TEARDOWN")
            self.ended = self._stream.is_open
        elif self._stream.status and self._to_reconcile and self._world.now_us >= self._reconcile_us:
            self._reconcile_us = self._world.now_us + RETRY_US
            tasks = [{"task_id": {"value": one}, "agent_id": self.active[one]} for one in sorted(self._to_reconcile)]
            self._call("RECONCILE", tasks=tasks)
        if not self.ended:
            self._world.schedule.after(POLL_US, self._poll)

    def _handle(self, kind: str, event: Json) -> None:
        if kind == "SUBSCRIBED":
            self.framework_id = event["framework_id"]["value"]
            self._to_reconcile = set(self.active)
        elif kind == "OFFERS":
            for offer in event["offers"]:
                self._use(offer)
        elif kind == "UPDATE":
            status = event["status"]
            self._to_reconcile.discard(status["task_id"]["value"])
            if status["state"] not in ACTIVE:
                self.active.pop(status["task_id"]["value"], None)
            if "uuid" in status:
                self._call("ACKNOWLEDGE", **{name: status[name] for name in ("agent_id", "task_id", "uuid")})

    def _use(self, offer: Json) -> None:
        tasks = []
        if self._left and len(self.active) < 2:
            self._left -= 1
            tasks.append(task_info(f"t{self._left}", offer, "sleep 2"))
            self.active[f"t{self._left}"] = offer["agent_id"]
        launch = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        self._call("ACCEPT", offer_ids=[offer["id"]], operations=[launch], filters={"refuse_seconds": 2})
