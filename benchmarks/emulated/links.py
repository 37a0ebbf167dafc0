"""A transport that only dials masters. The real one has threads and timers, which thousands of hosts cannot afford."""

import asyncio
import time
from collections.abc import Collection

import zmq
from zmq.utils.monitor import recv_monitor_message

from mesos_actor.protocol.ids import Address, Node, Principal, address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.transport import codec
from mesos_actor.transport.security import Keys
from mesos_actor.transport.transport import Deliver, LinkLost

CONNECT_S = 5
"""A link that has had no connection for this long is lost."""


class Link:
    """One connection to a master."""

    def __init__(self, owner: LightTransport, node: Node) -> None:
        self.batch = codec.Batch()
        self._owner = owner
        self._node = node
        self._epoch = time.time_ns() // 1_000
        self._sequence = 0
        self._loop = asyncio.get_running_loop()
        self._deadline = self._loop.call_later(CONNECT_S, owner.lose, node)

        context: zmq.Context[zmq.Socket[bytes]] = zmq.Context.instance()
        self._socket = context.socket(zmq.DEALER)
        self._socket.set(zmq.CURVE_SERVERKEY, owner.keys.server_public)
        self._socket.set(zmq.CURVE_PUBLICKEY, owner.keys.public)
        self._socket.set(zmq.CURVE_SECRETKEY, owner.keys.secret)
        self._socket.set(zmq.RECONNECT_IVL_MAX, 1_000)
        self._socket.set(zmq.SNDHWM, 0)
        events = zmq.EVENT_CONNECTED | zmq.EVENT_DISCONNECTED
        endpoint = f"inproc://{owner.node}{node}/{self._epoch}"
        self._monitor: zmq.Socket[bytes] = self._socket.get_monitor_socket(events, endpoint)
        self._socket.connect(node)

        self._loop.add_reader(self._socket.fileno(), self._read_frames)
        self._loop.add_reader(self._monitor.fileno(), self._read_events)
        self._loop.call_soon(self._read_events)
        self.send_batch()  # the first frame tells the master our name

    def send_batch(self) -> None:
        self._sequence += 1
        self._socket.send(self.batch.frame(self._owner.node, self._epoch, self._sequence))
        self.batch = codec.Batch()
        self._loop.call_soon(self._read_frames)  # sending may have used up the descriptor's signal

    def _read_frames(self) -> None:
        while _has_input(self._socket):
            frame, _ = codec.read_frame(self._socket.recv())
            if frame.notice:
                self._owner.lose(self._node)
                return
            if frame.ping:
                self.send_batch()
            for envelope in frame.envelopes:
                sender = address(self._node, envelope.sender)
                self._owner.deliver(envelope.to, sender, Principal("cluster"), envelope.cause, envelope.message)

    def _read_events(self) -> None:
        while _has_input(self._monitor):
            if recv_monitor_message(self._monitor)["event"] == zmq.EVENT_CONNECTED:
                self._deadline.cancel()
            else:
                self._owner.lose(self._node)

    def close(self) -> None:
        self._deadline.cancel()
        self._socket.disable_monitor()
        for socket in (self._socket, self._monitor):
            self._loop.remove_reader(socket.fileno())
            socket.close(0)


def _has_input(socket: zmq.Socket[bytes]) -> bool:
    return not socket.closed and bool(int(socket.get(zmq.EVENTS)) & int(zmq.POLLIN))


class LightTransport:
    """Nobody can connect to it, so clients get no files from an emulated host."""

    def __init__(self, node: Node, keys: Keys, masters: Collection[Node], deliver: Deliver, lost: LinkLost) -> None:
        self.node = node
        self.keys = keys
        self.deliver = deliver
        self._masters = masters
        self._lost = lost
        self._links: dict[Node, Link] = {}

    def watch(self, node: Node) -> None:
        if node in self._masters and node not in self._links:
            self._links[node] = Link(self, node)

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        node, _, actor = to.rpartition("/")
        self.watch(Node(node))
        self._links[Node(node)].batch.add(actor, sender, cause, message)

    def flush(self) -> None:
        for link in self._links.values():
            if link.batch.count:
                link.send_batch()

    def lose(self, node: Node) -> None:
        self._links.pop(node).close()
        self._lost(node)

    def close(self) -> None:
        while self._links:
            _, link = self._links.popitem()
            link.close()
