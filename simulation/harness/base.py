"""The base of the test harnesses, which runs one actor on a virtual clock. Its effects are collected, and the test
plays all of its peers.
"""

import random
from collections.abc import Callable
from typing import Any

from mesos_actor.actors.actor import SECOND_US, ActorLike, CancelTimer, Context, Log, Persist, SetTimer
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, Node, Principal
from mesos_actor.protocol.messages.base import Message, Record

START_US = 1_700_000_000 * SECOND_US
"""The time on the actor's clock at its start, in microseconds since 1970."""
MAX_TIMERS_AT_ONCE = 100_000
"""The most timers that may fire without any time passing."""
MASTER = Address("tcp://master:5050/master")
"""The address of the master in a harness."""
AGENT = Address("tcp://agent0:5051/agent")
"""The address of the agent in a harness."""


class Harness[A: ActorLike]:
    """A test harness that runs one actor on a virtual clock, without a cluster. Nothing happens unless the test calls a
    method, and an actor's exception comes out of that call.

    Use a subclass, such as `FrameworkHarness`, which also starts its actor.

    Example:
        harness.wait(for_s=30)
        assert harness.messages(Kill)

    Args:
        actor: The actor, not started yet.
        address: Its mailbox, such as `tcp://host:5051/agent`.
        stored: Its disk, which is changed in place. Give the `stored` of an earlier harness to test a restart.
        seed: Determines its random numbers.
    """

    def __init__(self, actor: A, address: str, stored: dict[str, Record] | None = None, seed: int = 0) -> None:
        node, _, name = address.rpartition("/")
        self.actor = actor
        """The actor; for a framework or an executor, its driver."""
        self.ctx = Context(name, Node(node), START_US, random.Random(seed))
        """The actor's context, whose `effects` are those of the latest event."""
        self.sent: list[tuple[Address, Message]] = []
        """Each message that the actor has sent, after its receiver. A test may clear the list."""
        self.stored = {} if stored is None else stored
        """The records that would survive a crash, by key."""
        self.timers: dict[str, int] = {}
        """The `now_us` at which each timer is due, by name."""
        self.logs: list[Log] = []
        """What the actor has logged."""

    @property
    def now_us(self) -> int:
        """The actor's clock, in microseconds since 1970. Setting it fires no timer."""
        return self.ctx.now_us

    @now_us.setter
    def now_us(self, now_us: int) -> None:
        self.ctx.now_us = now_us

    def tell(self, sender: str, message: Message, principal: str = "cluster") -> list[Message]:
        """Hand the actor a message, and return the messages that it sends in that event.

        Args:
            sender: The sender's mailbox. One in the actor's own process begins with a slash, as `/containerizer` does.
            message: A message from `mesos_actor.protocol.messages`.
            principal: Whose key a sender in another process has.
        """
        principal = "local" if sender.startswith("/") else principal
        return self._turn(self.actor.on_message, sender, message, principal=principal)

    def lose_link(self, node: str) -> list[Message]:
        """Break a connection, and return the messages that the actor sends in that event.

        Args:
            node: The other process, such as `tcp://master:5050`.
        """
        return self._turn(self.actor.on_link_lost, node)

    def wait(self, for_s: float) -> None:
        """Let virtual time pass, and fire the timers that are due, in order.

        Args:
            for_s: For how many seconds.

        Raises:
            LocalError: The actor sets timers without delay for ever.
        """
        end_us = self.now_us + round(for_s * SECOND_US)
        fired_at_once = 0
        while self.timers:
            due_us, name = min((due_us, name) for name, due_us in self.timers.items())
            if due_us > end_us:
                break
            fired_at_once = 0 if due_us > self.now_us else fired_at_once + 1
            if fired_at_once > MAX_TIMERS_AT_ONCE:
                raise LocalError(f"wait: the timer {name!r} fires again and again, and no time passes; give it a delay")
            self._fire(name)
        self.now_us = max(self.now_us, end_us)

    def messages[M: Message](self, kind: type[M]) -> list[M]:
        """Return the messages of one class in `sent`.

        Args:
            kind: A class from `mesos_actor.protocol.messages`.
        """
        return [message for _, message in self.sent if isinstance(message, kind)]

    def _start(self) -> None:
        self.timers.clear()
        self.ctx.recovered = dict(self.stored)
        self._turn(self.actor.on_start)

    def _fire(self, name: str) -> list[Message]:
        self.now_us = max(self.now_us, self.timers.pop(name))
        return self._turn(self.actor.on_timer, name)

    def _turn(self, handler: Callable[..., None], *arguments: Any, principal: str = "local") -> list[Message]:
        """Run one event. As in production, a handler that raises has no effect."""
        self.ctx.effects = []
        self.ctx.principal = Principal(principal)
        handler(self.ctx, *arguments)
        return self._carry_out()

    def _carry_out(self) -> list[Message]:
        for effect in self.ctx.effects:
            if isinstance(effect, Persist) and effect.record is not None:
                self.stored[effect.key] = effect.record
            elif isinstance(effect, Persist):
                self.stored.pop(effect.key, None)
            elif isinstance(effect, SetTimer):
                self.timers[effect.name] = self.now_us + effect.delay_us
            elif isinstance(effect, CancelTimer):
                self.timers.pop(effect.name, None)
            elif isinstance(effect, Log):
                self.logs.append(effect)

        sent = self.ctx.sent()
        for receiver, message in sent:
            self._route(receiver, message)
        return [message for _, message in sent]

    def _route(self, receiver: Address, message: Message) -> None:
        """A subclass may answer for a peer here."""
        self.sent.append((receiver, message))
