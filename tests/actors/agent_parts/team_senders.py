"""Teams that send to one agent."""

from collections.abc import Sequence

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.resources.bundle import Resources

SMALL = Resources.of(cpus=0.1, mem=32)


class Sender(Actor):
    """Sends its messages at once, and ignores the answers."""

    def __init__(self, to: Address, messages: Sequence[Message]) -> None:
        self.to, self.messages = to, messages

    def on_start(self, ctx: Context) -> None:
        for message in self.messages:
            ctx.send(self.to, message)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        return
