"""A transport in memory for the tests of the loop."""

from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, Node, Term
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.base import Message
from mesos_actor.transport.transport import Deliver, LinkLost

PEER = Address("tcp://10.0.0.9:5050/peer")


def ping(number: int) -> Ping:
    return Ping(Term(number))


class Wire:
    """A transport that writes down what it is asked for; also the factory of itself."""

    def __init__(self, story: list[object] | None = None) -> None:
        self.node = Node("tcp://10.0.0.1:5050")
        self.story: list[object] = [] if story is None else story
        self.deliver: Deliver
        self.link_lost: LinkLost

    def __call__(self, deliver: Deliver, link_lost: LinkLost) -> Wire:
        self.deliver = deliver
        self.link_lost = link_lost
        return self

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        if message == ping(666):
            raise LocalError("666 cannot be encoded")
        self.story.append((to, sender, message))

    def flush(self) -> None:
        self.story.append("flush")

    def watch(self, node: Node) -> None:
        self.story.append(("watch", node))

    def close(self) -> None:
        self.story.append("close")
