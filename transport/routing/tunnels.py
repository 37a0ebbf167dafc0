"""An agent's end of relayed connections. It connects outwards, so an agent needs no open port.

    client ── TCP ─▶ a master's port ◀─ TCP ── this port ── TCP ─▶ the agent's own port, or a worker's

The master asks with OpenTunnel, and joins the two connections. Back-pressure is TCP's own, from end to end.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping

from mesos_actor.protocol.ids import Address, Principal, node_of
from mesos_actor.protocol.messages.agents import OpenTunnel
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender
from mesos_actor.transport.routing import socks
from mesos_actor.transport.routing.own_host import listening_at
from mesos_actor.transport.routing.routes import PROBE_S, Routes, addresses_of, join, open_connection, receive, split

MAILBOX = "tunnels"
"""The name of the agent's port that opens tunnels."""
ACCEPTS: Mapping[type[Message], Sender] = {OpenTunnel: Sender.MASTER}
"""The messages that the port accepts, each with who may send it."""
MAX_TUNNELS = 1_024
"""The most open tunnels of an agent. A further one is not opened, and its client tries again."""
_SIGNATURE_BYTES = 10
_GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"CURVE".ljust(52, b"\0")
_MECHANISM = slice(12, 32)
"""ZMTP's greeting (ZeroMQ's RFC 23)."""


class TunnelPort(BasePort):
    """The agent's port that opens tunnels for connections that a master relays. `routes()` are the agent's. `bind` is
    the host on which it listens; empty for every interface.
    """

    def __init__(self, routes: Callable[[], Routes], bind: str) -> None:
        self._routes = routes
        self._bind = bind
        self._tunnels: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        for tunnel in self._tunnels:
            tunnel.cancel()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        master = node_of(sender) or self._outlet.node  # of a one-host cluster
        if not isinstance(message, OpenTunnel) or principal not in TRUSTED or not master.startswith("tcp://"):
            self._outlet.log("not_from_master", "warning", sender=sender, principal=principal)
        elif len(self._tunnels) >= MAX_TUNNELS:
            self._outlet.log("tunnel_refused", "warning", text=f"{MAX_TUNNELS} connections are relayed to this agent")
        else:
            self._tunnels.add(tunnel := asyncio.create_task(self._serve(master, message)))
            tunnel.add_done_callback(self._tunnels.discard)

    async def _serve(self, master: str, message: OpenTunnel) -> None:
        routes = self._routes()
        with contextlib.ExitStack() as opened:
            try:
                inner = opened.enter_context(await self._open_inner(message.port))
                if (route := await routes.find(master)) is None:
                    raise ConnectionError(f"{master} cannot be reached")
                answer = socks.SocksRequest(socks.ANSWER, routes.word + message.token, *split(master))
                outer = opened.enter_context(await open_connection(route.address, answer))
            except (OSError, OverflowError) as error:  # the latter for a number that is no port
                self._outlet.log("tunnel_failed", "debug", port=message.port, text=str(error) or "no answer")
                return
            await join(inner, outer)

    async def _open_inner(self, port: int) -> socket.socket:
        """Connect to the agent, or to a worker. Other programs on this host may rely on a firewall, so a port must show
        that it checks keys itself. Raises OSError."""
        host, own_port = split(self._outlet.node)
        host = (self._bind if port == own_port else listening_at(host)) or "127.0.0.1"
        if not (ips := await addresses_of(host)):
            raise ConnectionError(f"{host} has no address")
        if port != own_port:
            with await open_connection(f"{ips[0]}:{port}") as trial:
                async with asyncio.timeout(PROBE_S):
                    greeting = await receive(trial, _SIGNATURE_BYTES)
                    if greeting[:1] + greeting[9:] == b"\xff\x7f":  # nothing is sent to any other program
                        await asyncio.get_running_loop().sock_sendall(trial, _GREETING)
                        greeting += await receive(trial, len(_GREETING) - _SIGNATURE_BYTES)
            if greeting[_MECHANISM] != _GREETING[_MECHANISM]:
                raise ConnectionRefusedError("no worker listens there")
        return await open_connection(f"{ips[0]}:{port}")
