"""The base of the benches for drivers, whose tests compare the effects of single events."""

from collections.abc import Callable
from typing import Any

from mesos_actor.actors.actor import ActorLike
from mesos_actor.protocol.ids import Address, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.simulation.harness.base import Harness


class EffectsBench[A: ActorLike](Harness[A]):
    """Each call returns the effects of that one event. A timer fires on demand, and no time passes."""

    peer: Address
    """The driver's master or agent."""

    @property
    def driver(self) -> A:
        return self.actor

    def effects(self, handler: Callable[..., None], *arguments: Any) -> list[Any]:
        self._turn(handler, *arguments)
        return self.ctx.effects

    def start(self) -> list[Any]:
        self._start()
        return self.ctx.effects

    def get(self, message: Message, sender: Address | None = None) -> list[Any]:
        return self.effects(self.actor.on_message, sender or self.peer, message)

    def timer(self, name: str) -> list[Any]:
        return self.effects(self.actor.on_timer, name)

    def lose(self, node: str = "") -> list[Any]:
        return self.effects(self.actor.on_link_lost, node or node_of(self.peer))
