"""Simulated servers and readers of the web page."""

import json
from typing import Any
from urllib.parse import urlencode

from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.features.page.local import PageServer
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.interfaces.gateway import JSON, SimGateway
from mesos_actor.simulation.world.http import Exchange

FILES = {"index.html": b"<!doctype html>"}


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
