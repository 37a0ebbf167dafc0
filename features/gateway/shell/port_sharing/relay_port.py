"""The master's part in relaying: says where each requested connection goes, and asks agents for tunnels.

A master relays only to the other masters, and to the hosts of agents that are connected to it or to the leader.
"""

from collections.abc import Callable, Collection

from mesos_actor.protocol.ids import Address, Node, Principal, address, node_of
from mesos_actor.protocol.messages.agents import OpenTunnel
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ports import BasePort
from mesos_actor.transport.routing import socks
from mesos_actor.transport.routing.routes import split
from mesos_actor.transport.routing.tunnels import MAILBOX
from mesos_actor.transport.zmq import ZmqTransport


class RelayPort(BasePort):
    """The master's port that decides where each relayed connection goes. `members()` returns the masters' `host:port`,
    and `leader()` the leader's mailbox if that is another master. With `has_agent`, this process is a one-host cluster.
    """

    def __init__(
        self,
        transport: Callable[[], ZmqTransport],
        members: Callable[[], Collection[str]],
        leader: Callable[[], Address],
        has_agent: bool,
    ) -> None:
        self._transport = transport
        self._members = members
        self._leader = leader
        self._has_agent = has_agent

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._outlet.log("unexpected_message", "debug", sender=sender, about=type(message).__name__)

    def decide(self, token: str, command: int, host: str, port: int) -> str:
        """Return the answer to the sharing process; see relay_requests.py."""
        transport = self._transport()
        target = Node(f"tcp://{host}:{port}")
        masters = {Node(f"tcp://{name}") for name in self._members()}
        is_forwarded = bool(command & socks.FORWARDED)
        command = command & ~socks.FORWARDED
        if target == transport.node:
            return "no" if command == socks.ANSWER else "here"  # its token is not known
        if target in masters:
            return "no" if is_forwarded else self._forward(target, "is-target")
        is_own_host = self._has_agent and host == split(transport.node)[0]
        agent = transport.node if is_own_host else transport.connected_at(target, masters)
        if agent and port and command != socks.ANSWER:
            if command == socks.CONNECT:
                self._outlet.send(address(agent, MAILBOX), OpenTunnel(token, port))
            return "tunnel"
        return "no" if is_forwarded or not self._leader() else self._forward(node_of(self._leader()), "")

    def _forward(self, master: Node, remark: str) -> str:
        route = self._transport().routes.usual(master)
        return "no" if route is None else "forward {} {} {}".format(*split(route.address), remark)
