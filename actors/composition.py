"""Composition: an actor made of parts, each with the handlers, timers and steps of its own subject.

Decorators mark the parts' methods: `@handles(Decline, sender=Sender.FRAMEWORK)` (actor.py), `@timer("offers")`,
`@after_commit(SetWeight)`, `@after_refusal(SetWeight)`, `@recovers(WeightRecord)`, `@on_event("term_began")`.
`Composition` builds dispatch tables from them once, when the parts are created, so that a message costs one lookup.

A part gets the earlier parts that it needs as arguments, and reaches later ones by emitting an event. No constructor
sets another part's attributes, so each can be read alone, and none is ever half made.

An **extension** is a part that a feature adds to the master or the agent, which do not know its class. To ask one a
question, they declare a protocol and look for it with `Extensions.find`.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Any, Literal, get_args

from mesos_actor.actors.actor import Context, Guard
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.senders import Sender

# What a part can listen to. Each comment names the arguments after `ctx`.
Event = Literal[
    # -- in a leader
    "term_began",  # the registry's records, after `@recovers` has seen them
    "term_ended",
    "committed",  # the `Command` and the records that it changed, before its `@after_commit`
    "access_changed",
    "users_added",  # perhaps: after an invitation, or a change of the keys in files
    "upgrade_finished",
    "framework_loaded",  # each live `FrameworkEntry`, oldest first, after `term_began`
    "framework_changed",  # the `FrameworkEntry`, after the handler in which it has subscribed, ended, or been woken
    "job_instructed",  # the id of a framework that a user has asked to change something, or to try again
    "link_lost",  # the `Node` of a process that is no longer connected
    "allocating",  # none; before the scheduler makes offers
    "allocated",
    "kept_capacity_declared",  # a service's `FrameworkEntry` and its `InstanceCapacity`s
    "identities_declared",  # a service's `FrameworkEntry`, whose `identities` have changed
    "tasks_added",  # none; tasks are sent to an agent, or an agent has registered with some
    "tasks_recalled",  # the `AgentEntry`, a page of the tasks that have ended there, and the offset of their times
    "agent_left",  # the `AgentEntry` of an agent that has refused a launch because it no longer follows this leader
    "agent_returning",  # the `AgentRecord` of an unreachable agent, before it is admitted again
    "moves_changed",  # an `AgentEntry` with moving volumes that has registered, or has confirmed an operation
    # -- in a leader, from `ClusterState`, which has no `ctx` to pass
    "framework_state_changed",  # the id of a framework that may have connected, left, ended, or stopped its last task
    "instance_ended",  # a service's `TaskEntry`, before its resources are freed
    # -- in an agent
    "agent_started",  # none; before the agent reads its records
    "recovered",  # the agent's records by key, after its workload is restored and before any task can end
    "registered",  # the master's `Registered`
    "task_launched",  # the `TaskRun` and its `RunTasks`, before the task is persisted
    "task_running",  # the `TaskRun` of a command that has started, or is found running after a restart
    "task_updated",  # the `TaskRun` and its new `Status` or `TaskOutcome`, in the handler that persists it
    "array_finished",  # pairs of `TaskRun` and `Status`, likewise: it replaces `task_updated` for quick instances
    "container_exited",  # the `ContainerExited`, possibly more than once
    "framework_left",  # none; nothing of a removed framework runs here any more
    "vacating",  # the leader's `Vacate`
    "transfer_reported",  # the port's `TransferReport` about anything but the move of a volume
    "checkpoint_tended",  # the port's `VolumeTended` about a checkpoint's directory
    "garbage_collected",  # the port's `GarbageCollected`, after `sandboxes_removed`
    "space_made",  # the ids of the containers whose sandboxes a full disk has taken, before `sandboxes_removed`
    "sandboxes_removed",  # their containers' ids
]


def _marker[M: Callable[..., object]](attribute: str, value: object) -> Callable[[M], M]:
    def mark(method: M) -> M:
        setattr(method, attribute, value)
        return method

    return mark


def timer[M: Callable[..., object]](name: str) -> Callable[[M], M]:
    """Mark a method `(self, ctx, rest)` as the handler of the timer `name` or `name:<rest>`."""
    return _marker("__timer__", name.removesuffix(":"))


def after_commit[M: Callable[..., object]](*commands: type[Message]) -> Callable[[M], M]:
    """Mark a method `(self, ctx, operation, committed)` to run when one of these commands is committed."""
    return _marker("__commits__", commands)


def after_refusal[M: Callable[..., object]](*commands: type[Message]) -> Callable[[M], M]:
    """Mark a method `(self, ctx, operation, refused) -> bool` to run when the registry refuses one of these commands.
    It returns False if the requesters must still be notified."""
    return _marker("__refusals__", commands)


def recovers[M: Callable[..., object]](record: type[Record]) -> Callable[[M], M]:
    """Mark a method `(self, ctx, record)` that a new leader calls for each registry record of this class."""
    return _marker("__recovers__", record)


def on_event[M: Callable[..., object]](event: Event) -> Callable[[M], M]:
    """Mark a method `(self, ctx, *arguments)` as a listener of `event`."""
    return _marker("__event__", event)


@cache
def marked(kind: type) -> tuple[tuple[str, Any], ...]:
    """Names and functions of a class that may have marks, inherited ones included."""
    found = []
    seen = set()
    for base in kind.__mro__[:-1]:  # without `object`
        for name, attribute in vars(base).items():
            # An override hides the marks of the method that it replaces, so it must repeat them.
            if name not in seen and callable(attribute):
                seen.add(name)
                if getattr(attribute, "__dict__", None):  # marks are attributes, and most functions have none
                    found.append((name, attribute))
    return tuple(found)


class Extensions:
    """The parts that features have added to one master or agent, in the order of their creation."""

    def __init__(self) -> None:
        self.parts: list[object] = []
        self._by_class: dict[object, Any] = {}

    def add(self, *parts: object) -> None:
        """Add parts. Call this while the actor is being created."""
        self.parts += parts
        for part in parts:
            self._by_class |= dict.fromkeys(type(part).__mro__, part)

    def find[P](self, kind: Callable[..., P]) -> P | None:
        """Return the part that inherits from this class or protocol, if there is one."""
        return self._by_class.get(kind)

    def find_all[P](self, kind: Callable[..., P]) -> list[P]:
        """Return all parts that inherit from this class or protocol."""
        parts: list[Any] = self.parts
        return [part for part in parts if any(base is kind for base in type(part).__mro__)]

    def get[P](self, kind: type[P]) -> P:
        """Return the part of this class. Raises InternalError if it has not been added."""
        part = self.find(kind)
        if part is None:
            raise InternalError(f"the actor has no extension {kind.__name__}; add it before those that need it")
        return part


class Composition:
    """Dispatch tables for the marked methods of an actor's parts. It begins empty, so that parts can be given it."""

    def __init__(self) -> None:
        self.messages: dict[type[Message], tuple[Guard, Callable[[Context, Any, Any], None]]] = {}
        self.timers: dict[str, Callable[[Context, str], None]] = {}
        self.commits: dict[type[Message], Callable[[Context, Any, Any], None]] = {}
        self.refusals: dict[type[Message], Callable[[Context, Any, Any], bool]] = {}
        self.records: dict[type[Record], Callable[[Context, Any], None]] = {}
        self.listeners: dict[Event, list[Callable[..., None]]] = {event: [] for event in get_args(Event)}

    def add(self, parts: Iterable[object], guards: Mapping[Sender | None, Guard]) -> None:
        """Enter the parts' marked methods. `guards` has the `Guard` for each kind of sender that a handler may declare.
        Raises InternalError if two methods have the same mark, other than `@on_event`."""
        for part in parts:
            part_class: type = type(part)
            for name, function in marked(part_class):
                method = getattr(part, name)
                marks = function.__dict__
                for kind in marks.get("__handles__", ()):
                    register(self.messages, kind, (guards[marks["__sender__"]], method))
                for command in marks.get("__commits__", ()):
                    register(self.commits, command, method)

                for command in marks.get("__refusals__", ()):
                    register(self.refusals, command, method)
                if "__recovers__" in marks:
                    register(self.records, marks["__recovers__"], method)
                if "__timer__" in marks:
                    register(self.timers, marks["__timer__"], method)
                if "__event__" in marks:
                    self.listeners[marks["__event__"]].append(method)

    def emit(self, event: Event, *arguments: object) -> None:
        """Call the event's listeners, in the order in which their parts were added."""
        for listener in self.listeners[event]:
            listener(*arguments)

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


def register(table: dict[Any, Any], key: Any, value: object) -> None:
    """Add an entry to a dispatch table. Raises InternalError if the key is taken."""
    if key in table:
        raise InternalError(f"two methods are marked for {key}")
    table[key] = value
