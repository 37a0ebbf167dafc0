"""The actor model: the base class, its context and its effects.

The one rule: an actor does no I/O. It handles a message, a timer or a lost link by changing its own state and
requesting effects. The runtime executes the effects after the handler has returned, so a handler that raises has no
effect at all, and a unit test is three lines: make a Context, call the handler, compare `ctx.effects`.

The order of effects is the durability contract: **a Send leaves only after the sync of every Persist that the same
actor requested before it**, in this handler or an earlier one (after etcd's Ready, raft/node.go: "saved to stable
storage BEFORE Messages are sent"). So no peer can know something that the actor forgets in a crash.
"""

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, Protocol

import msgspec

from mesos_actor.actors.wall_clock import WallClock
from mesos_actor.protocol.ids import Address, Node, Principal
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.senders import Sender, UserBacklog

SECOND_US = 1_000_000
"""Microseconds in a second: every time inside an actor is a whole number of microseconds."""


class Send(msgspec.Struct, frozen=True, gc=False):
    """An actor's effect that delivers `message` to the mailbox `to`, at most once. The message may be lost on the way
    to another process.
    """

    to: Address
    message: Message


class SendAtOnce(msgspec.Struct, frozen=True, gc=False):
    """A Send that does not wait for the actor's pending writes. Only for messages independent of any record."""

    to: Address
    message: Message


class SetTimer(msgspec.Struct, frozen=True, gc=False):
    """An actor's effect that has `on_timer(name)` called after `delay_us`. Setting a name again replaces its former
    deadline.
    """

    name: str
    delay_us: int


class CancelTimer(msgspec.Struct, frozen=True, gc=False):
    """An actor's effect that cancels the timer `name`, if it is set."""

    name: str


class Persist(msgspec.Struct, frozen=True, gc=False):
    """An actor's effect that writes `record` under `key` to its durable store, or deletes the key if `record`
    is None.
    """

    key: str
    record: Record | None


class Stop(msgspec.Struct, frozen=True, gc=False):
    """An effect that stops its actor normally, after all earlier effects are executed. `reason` is logged."""

    reason: str = ""


class Log(msgspec.Struct, frozen=True, gc=False):
    """One structured log line: a constant event name, a level and its fields (`task`, `agent`, `offer`, ...)."""

    event: str
    level: str
    fields: dict[str, Any]


class WatchLink(msgspec.Struct, frozen=True, gc=False):
    """An actor's effect that opens a link to `node` if there is none, so that `on_link_lost` reports the link's loss
    even if nothing is ever sent.
    """

    node: Node


class Spawn(msgspec.Struct, frozen=True, gc=False):
    """An effect that starts the child actor `make()` in this process, with the mailbox `name`. The child has no durable
    state. If it fails it is not restarted, and its parent gets ActorFailed. The name can be reused after it has ended.
    """

    name: str
    make: Callable[[], ActorLike]


type Effect = Send | SendAtOnce | SetTimer | CancelTimer | Persist | Stop | Log | WatchLink | Spawn


@dataclass(slots=True, eq=False, repr=False)
class Context:
    """An actor's only access to its environment: names, clock, random numbers, recovered records and effects.

    `now_us` is this host's wall clock in microseconds since 1970. It never goes back within one incarnation: it is read
    once at start and then advanced by the monotonic clock. `principal` is the sender of the current message, as
    authenticated by the link (`local` inside one process). `cause` identifies the event that triggered the current
    handler, and is attached to every message sent. `recovered` holds the records of earlier incarnations, by key.
    """

    name: str
    node: Node
    now_us: int
    rng: random.Random
    recovered: Mapping[str, Record] = field(default_factory=dict)
    sometimes: Callable[[str], bool] = lambda _site: False
    """Whether to take the named rare branch: always False in production, chosen by the plan in a simulation. The
    branch must be valid behaviour, such as a rare race, a duplicate or a delay."""
    origin_of: Callable[[Node], str] = lambda _node: ""
    """The IP address from which a node is connected, for records that people read; empty if unknown."""
    wall_clock: Callable[[], WallClock] = WallClock
    """Converts `now_us` and earlier times for people, in case the host's clock was set since this process began."""
    backlog_us: Callable[[], int] = lambda: 0
    """For how long received messages may have waited for this process. A client's own queue does not count."""
    user_backlog: Callable[[], UserBacklog] = UserBacklog
    """The backlog of the clients' messages that wait for this process."""
    principal: Principal = LOCAL
    cause: str = ""
    effects: list[Effect] = field(default_factory=list)

    def send(self, to: Address, message: Message) -> None:
        self.effects.append(Send(to, message))

    def send_at_once(self, to: Address, message: Message) -> None:
        """Like `send`, but works even while the disk is full. For messages that depend on no unsynced record, such as
        requests to ports to free disk space."""
        self.effects.append(SendAtOnce(to, message))

    def set_timer(self, name: str, delay_us: int) -> None:
        self.effects.append(SetTimer(name, delay_us))

    def cancel_timer(self, name: str) -> None:
        self.effects.append(CancelTimer(name))

    def persist(self, key: str, record: Record | None) -> None:
        self.effects.append(Persist(key, record))

    def stop(self, reason: str = "") -> None:
        self.effects.append(Stop(reason))

    def watch(self, node: Node) -> None:
        self.effects.append(WatchLink(node))

    def spawn(self, name: str, make: Callable[[], ActorLike]) -> None:
        self.effects.append(Spawn(name, make))

    def debug(self, event: str, **fields: Any) -> None:
        self.effects.append(Log(event, "debug", fields))

    def log(self, event: str, **fields: Any) -> None:
        self.effects.append(Log(event, "info", fields))

    def warn(self, event: str, **fields: Any) -> None:
        self.effects.append(Log(event, "warning", fields))

    def sent(self) -> list[tuple[Address, Message]]:
        """The messages requested so far, in order; most unit tests check these."""
        return [(effect.to, effect.message) for effect in self.effects if isinstance(effect, Send | SendAtOnce)]


class ActorLike(Protocol):
    """The interface that a runtime, real or simulated, requires of an actor."""

    def on_start(self, ctx: Context) -> None: ...
    def on_message(self, ctx: Context, sender: Address, message: Message) -> None: ...
    def on_timer(self, ctx: Context, name: str) -> None: ...
    def on_link_lost(self, ctx: Context, node: Node) -> None: ...
    def on_stop(self, ctx: Context) -> None: ...


type Guard = Callable[[Context, Address, Any], Any]
"""A function that authorizes a message, given `(ctx, sender, message)`. Returns the handler's sender argument: the
address, or its table entry. None means that the sender is not authorized, and the message was refused or logged.
"""
Handler = Callable[[Any, Context, Any, Any], None]


def handles[H: Handler](*kinds: type[Message], sender: Sender | None = None) -> Callable[[H], H]:
    """Mark a method `(self, ctx, sender, message)` as the handler of these message classes from this kind of sender.
    All built-in actors specify `sender`; a test actor may omit it to accept any sender."""

    def mark(method: H) -> H:
        method.__handles__ = kinds  # type: ignore[attr-defined]
        method.__sender__ = sender  # type: ignore[attr-defined]
        return method

    return mark


def anybody(_ctx: Context, sender: Address, _message: Message) -> Address:
    """A guard that accepts any sender: for public messages, and for handlers that check the sender themselves."""
    return sender


def from_port(ctx: Context, sender: Address, message: Message) -> Address | None:
    """A guard that accepts only senders in the same process. Others are logged."""
    if ctx.principal == "local":
        return sender
    ctx.warn("not_from_port", sender=sender, principal=ctx.principal, kind=type(message).__name__)
    return None


class Actor:
    """An actor that dispatches messages by class; every callback may be overridden. For sender kinds other than ANYBODY
    and PORT, it must define the checks in `guards`.

    `on_start` runs once per incarnation, before any message. `on_stop` runs at a graceful stop only. A message without
    a handler is logged and dropped: a peer's mistake never crashes an actor.
    """

    handlers: ClassVar[dict[type[Message], Handler]] = {}
    """The handler of each class of message."""
    _unguarded: ClassVar[dict[type[Message], Handler]] = {}
    """The handlers that accept any sender. Calling a guard for them would add a tenth to the cost of a message."""
    guards: Mapping[Sender | None, Guard] = {None: anybody, Sender.ANYBODY: anybody, Sender.PORT: from_port}
    """The guard for each kind of sender that a handler can declare."""

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        cls.handlers = dict(cls.handlers)  # a copy, or the base class would get these handlers too
        for attribute in vars(cls).values():
            for kind in getattr(attribute, "__handles__", ()):
                cls.handlers[kind] = attribute

        unguarded = (None, Sender.ANYBODY)
        cls._unguarded = {
            kind: handler for kind, handler in cls.handlers.items() if vars(handler)["__sender__"] in unguarded
        }

    def on_start(self, ctx: Context) -> None:
        """Called first; the persisted records are in `ctx.recovered`."""

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        handler = self._unguarded.get(type(message))
        if handler is not None:
            handler(self, ctx, sender, message)
            return

        handler = self.handlers.get(type(message))
        if handler is None:
            ctx.warn("unexpected_message", kind=type(message).__name__, sender=sender)
            return

        admitted = self.guards[handler.__sender__](ctx, sender, message)  # type: ignore[attr-defined]
        if admitted is not None:
            handler(self, ctx, admitted, message)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Called when a timer that this incarnation has set fires."""

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        """Called when the link to `node` has ended, or its process has restarted: messages in flight may be lost."""

    def on_stop(self, ctx: Context) -> None:
        """The process is shutting down. Effects requested here are still executed, within the drain limit."""
