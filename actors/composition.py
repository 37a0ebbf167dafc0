"""Composition: an actor made of parts, each with the handlers, timers and steps of its own subject.

Decorators mark the parts' methods: `@handles(Decline, sender=Sender.FRAMEWORK)` (actor.py), `@timer("offers")`,
`@after_commit(SetWeight)`, `@after_refusal(SetWeight)`, `@recovers(WeightRecord)`, `@on_event("term_began")`.
`Composition` builds dispatch tables from them once, when the parts are created, so that a message costs one lookup.

An **extension** is a part that a feature adds to the master or the agent, which do not know its class.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Literal, TypeVar, get_args

from ..protocol.errors import InternalError
from ..protocol.ids import Address
from ..protocol.messages.base import Message, Record
from ..protocol.senders import Sender
from .actor import Context, Guard

M = TypeVar("M", bound=Callable[..., object])
P = TypeVar("P")

Event = Literal[
    "term_began",
    "term_ended",
    "framework_loaded",
    "framework_changed",
    "link_lost",
    "agent_started",
    "recovered",
    "registered",
    "task_launched",
    "task_updated",
    "array_finished",
    "vacating",
    "sandboxes_removed",
]
"""What an extension can listen to. The arguments after `ctx`:

    term_began      the registry's records, after `@recovers` has seen them
    term_ended      none
    framework_loaded   each live `FrameworkEntry`, oldest first, after `term_began`
    framework_changed  the `FrameworkEntry`, after the handler in which it has subscribed, ended, or been woken
    link_lost       the `Node` of a process that is no longer connected to the leader
    agent_started   none; before the agent reads its records
    recovered       the agent's records by key, after its workload is restored and before any task can end
    registered      the master's `Registered`
    task_launched   the `TaskRun` and its `RunTasks`, before the task is persisted
    task_updated    the `TaskRun` and its new `Status` or `TaskOutcome`, in the handler that persists it
    array_finished  pairs of `TaskRun` and `Status`, likewise: it replaces `task_updated` for instances that were quick
    vacating        the leader's `Vacate`
    sandboxes_removed  their containers' ids
"""


def _marker(attribute: str, value: object) -> Callable[[M], M]:
    def mark(method: M) -> M:
        setattr(method, attribute, value)
        return method

    return mark


def timer(name: str) -> Callable[[M], M]:
    """Mark a method `(self, ctx, rest)` as the handler of the timer `name` or `name:<rest>`."""
    return _marker("__timer__", name.removesuffix(":"))


def after_commit(*commands: type[Message]) -> Callable[[M], M]:
    """Mark a method `(self, ctx, operation, committed)` to run when one of these commands is committed."""
    return _marker("__commits__", commands)


def after_refusal(*commands: type[Message]) -> Callable[[M], M]:
    """Mark a method `(self, ctx, operation, refused) -> bool` to run when the registry refuses one of these commands.
    It returns False if the requesters must still be notified."""
    return _marker("__refusals__", commands)


def recovers(record: type[Record]) -> Callable[[M], M]:
    """Mark a method `(self, ctx, record)` that a new leader calls for each registry record of this class."""
    return _marker("__recovers__", record)


def on_event(event: Event) -> Callable[[M], M]:
    """Mark a method `(self, ctx, *arguments)` as a listener of `event`."""
    return _marker("__event__", event)


def marked(kind: type) -> Iterator[tuple[str, Any]]:
    """Names and functions of a class that may have marks, inherited ones included."""
    seen = set()
    for base in kind.__mro__[:-1]:  # without `object`
        for name, attribute in vars(base).items():
            if name not in seen and callable(attribute):
                seen.add(name)
                if getattr(attribute, "__dict__", None):  # marks are attributes, and most functions have none
                    yield name, attribute


class Extensions:
    """The extensions of one actor, in the order of their creation."""

    def __init__(self) -> None:
        self.parts: list[object] = []
        self._listeners: dict[Event, list[Callable[..., None]]] = {event: [] for event in get_args(Event)}

    def add(self, *parts: object) -> None:
        """Add parts, and subscribe their listeners. Call this before the actor creates its `Composition`."""
        self.parts += parts
        for part in parts:
            for name, function in marked(type(part)):
                if hasattr(function, "__event__"):
                    self._listeners[function.__event__].append(getattr(part, name))

    def get(self, kind: type[P]) -> P:
        """Return the part of this class. Raises InternalError if it has not been added."""
        for part in self.parts:
            if isinstance(part, kind):
                return part
        raise InternalError(f"the actor has no extension {kind.__name__}; add it before those that need it")

    def emit(self, event: Event, ctx: Context, *arguments: object) -> None:
        """Call the event's listeners."""
        for listener in self._listeners[event]:
            listener(ctx, *arguments)


class Composition:
    """Dispatch tables for the marked methods of `parts`. `guards` has the `Guard` for each kind of sender that a
    handler may declare. Raises InternalError if two methods are marked for the same event."""

    def __init__(self, parts: Iterable[object], guards: Mapping[Sender | None, Guard]) -> None:
        self.messages: dict[type[Message], tuple[Guard, Callable[[Context, Any, Any], None]]] = {}
        self.timers: dict[str, Callable[[Context, str], None]] = {}
        self.commits: dict[type[Message], Callable[[Context, Any, Any], None]] = {}
        self.refusals: dict[type[Message], Callable[[Context, Any, Any], bool]] = {}
        self.records: dict[type[Record], Callable[[Context, Any], None]] = {}
        for part in parts:
            for name, function in marked(type(part)):
                method = getattr(part, name)
                for kind in getattr(function, "__handles__", ()):
                    _register(self.messages, kind, (guards[function.__sender__], method))
                for command in getattr(function, "__commits__", ()):
                    _register(self.commits, command, method)

                for command in getattr(function, "__refusals__", ()):
                    _register(self.refusals, command, method)
                if hasattr(function, "__recovers__"):
                    _register(self.records, function.__recovers__, method)
                if hasattr(function, "__timer__"):
                    _register(self.timers, function.__timer__, method)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        """Call the handler if the sender is authorized. A message without a handler is logged."""
        entry = self.messages.get(type(message))
        if entry is None:
            ctx.warn("unexpected_message", kind=type(message).__name__, sender=sender)
            return

        guard, handler = entry
        admitted = guard(ctx, sender, message)
        if admitted is not None:
            handler(ctx, admitted, message)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Call the handler of the timer `kind` or `kind:<rest>`."""
        kind, _, rest = name.partition(":")
        handler = self.timers.get(kind)
        if handler is None:
            ctx.warn("unknown_timer", name=name)
        else:
            handler(ctx, rest)


def _register(table: dict[Any, Any], key: Any, value: object) -> None:
    if key in table:
        raise InternalError(f"two methods are marked for {key}")
    table[key] = value
