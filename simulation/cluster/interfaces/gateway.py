"""A simulated HTTP gateway: the real actors behind an HTTP server without sockets."""

import itertools
import json
from collections.abc import Callable, Mapping, Sequence

from mesos_actor.actors.actor import Actor
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HostLoad, HttpChunks, HttpGone, HttpRequest, HttpResponse, MeasureHost
from mesos_actor.protocol.ports import BasePort
from mesos_actor.simulation.world.http import Exchange
from mesos_actor.simulation.world.world import World

HERE = "10.0.0.1:5050"
"""The gateway's own address."""
CLIENT_IP = "10.0.3.1"
"""The IP address from which HTTP requests seem to come."""
JSON = {"content-type": "application/json"}
"""The headers of an HTTP request with a JSON body."""


class SimGateway(BasePort):
    """The simulated process of an HTTP gateway, on a host called `name`. This object also stands in for the process's
    ports. `make` creates another actor than the default gateway, and `key` is the principal of the process.
    """

    def __init__(
        self,
        world: World,
        masters: Sequence[Address],
        name: str,
        make: Callable[[], Actor] | None = None,
        key: str = "cluster",
    ) -> None:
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
                exchange.number,
                method,
                path,
                query,
                dict(headers),
                body,
                principal=Principal(principal),
                here=HERE,
                peer=CLIENT_IP,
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

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, MeasureHost):
            self._outlet.send(sender, HostLoad(message.exchange, 0.0, 0.0, 0.0, 1, 1 << 30, 2 << 30), cause)
        elif isinstance(message, HttpResponse | HttpChunks) and message.exchange in self._open:
            exchange = self._open[message.exchange]
            exchange.receive(message)
            if not exchange.is_open:
                del self._open[exchange.number]

    def close(self) -> None:
        """Do nothing: `_down` closes the exchanges."""
