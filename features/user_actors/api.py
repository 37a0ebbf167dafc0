"""The classes that an actor's author uses: `Actor`, `Ref`, `Group` and the errors. See docs/python/actors.md."""

import hashlib
import inspect
import random
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable, Iterator, Mapping
from typing import (
    TYPE_CHECKING,  # noqa: TID251 - hides `__getattr__` from type checkers
    Any,
    Concatenate,
    Protocol,
    Self,
    Unpack,
    overload,
)

import msgspec

from mesos_actor.features.jobs.specs.options import TaskOptions
from mesos_actor.features.user_actors.frames import MAX_NAME_CHARS, Name, Outcome, RestartType, Strategy
from mesos_actor.protocol.errors import InvalidInput, LocalError, MesosActorError


class ActorError(MesosActorError):
    """Base of the errors of a call to an actor."""


class Rejected(ActorError):
    """The error for a call that the actor has refused; the actor keeps running. Raise it in a handler for an expected
    error.

    Also raised for an unknown handler, and for arguments that do not match the handler's annotations, and
    for a result that cannot be sent.
    """


class ActorCrashed(ActorError):
    """The error for a call whose handler raised an exception, which leaves the actor to its supervisor. The text has
    the traceback.
    """


class NotDelivered(ActorError):
    """The error for a call that has not run and never will: the actor has ended or does not exist, or the timeout came
    first.
    """


class OutcomeUnknown(ActorError):
    """The error for a call that may or may not have run: the actor's process or host was lost, or the timeout came
    first.
    """


Handler = Callable[..., Any] | str


_ERRORS: dict[Outcome, type[ActorError]] = {
    Outcome.REJECTED: Rejected,
    Outcome.CRASHED: ActorCrashed,
    Outcome.NOT_DELIVERED: NotDelivered,
    Outcome.UNKNOWN: OutcomeUnknown,
}


def error_of(outcome: Outcome, data: bytes) -> ActorError:
    """Return the error for an outcome other than OK."""
    return _ERRORS[outcome](data.decode(errors="replace"))


class Answer[R_co](Protocol):
    """The future result of `ask`. On a real cluster, outside actors, it is a `concurrent.futures.Future`."""

    def result(self, timeout: float | None = None) -> R_co:
        """Wait for the result, or raise the call's ActorError. Raises TimeoutError after `timeout` seconds, while the
        call goes on. Inside an actor, use `await` instead."""
        ...

    def done(self) -> bool:
        """Whether the result or the error has arrived."""
        ...

    def __await__(self) -> Generator[Any, None, R_co]: ...


class Sender(Protocol):
    """The program or actor that holds a reference and makes its calls."""

    def ask(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Answer[Any]: ...
    def tell(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None: ...


class Ref[A: "Actor"]:
    """The address of an actor. It stays valid when the actor restarts or moves, and can be sent and persisted.

    The calls of one program or actor to one actor start in the order in which they were made.
    """

    __slots__ = ("_sender", "name", "retry", "timeout_s")

    def __init__(self, name: str, sender: Sender, retry: bool = False, timeout_s: float | None = None) -> None:
        self.name = name
        self.retry = retry
        self.timeout_s = timeout_s
        self._sender = sender

    @overload
    def ask[**P, R](
        self, handler: Callable[Concatenate[A, P], Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Answer[R]: ...
    @overload
    def ask[**P, R](
        self, handler: Callable[Concatenate[A, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> Answer[R]: ...
    @overload
    def ask(self, handler: str, /, *args: Any, **kwargs: Any) -> Answer[Any]: ...
    def ask(self, handler: Handler, /, *args: Any, **kwargs: Any) -> Answer[Any]:
        """Call a handler, and return its future result.

        Example:
            count = counter.ask(Counter.add, 2).result()

        Args:
            handler: A method of the actor's class, such as `Counter.add`, or its name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.

        Raises:
            InvalidInput: The arguments cannot be encoded, or exceed 1 GiB.
        """
        return self._sender.ask(self, handler, args, kwargs)

    @overload
    def tell[**P](self, handler: Callable[Concatenate[A, P], Any], /, *args: P.args, **kwargs: P.kwargs) -> None: ...
    @overload
    def tell(self, handler: str, /, *args: Any, **kwargs: Any) -> None: ...
    def tell(self, handler: Handler, /, *args: Any, **kwargs: Any) -> None:
        """Like `ask`, without a result. A failure goes to the sender's `on_dead_letter`.

        Example:
            counter.tell(Counter.add, 2)

        Args:
            handler: A method of the actor's class, such as `Counter.add`, or its name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
        """
        self._sender.tell(self, handler, args, kwargs)

    def options(self, *, retry: bool | None = None, timeout_s: float | None = None) -> Ref[A]:
        """Return a reference whose calls have these options. They are not sent along with the reference.

        Example:
            counter.options(retry=True, timeout_s=60).ask(Counter.add, 2)

        Args:
            retry: Whether a call is sent again to the next incarnation if the actor is lost during it. The handler may
                then run twice, but what it persists takes effect once. None: as before.
            timeout_s: Seconds after which a call ends with an ActorError. None: as before.

        Raises:
            InvalidInput: The timeout is not positive.
        """
        if timeout_s is not None and not timeout_s > 0:
            raise InvalidInput(f"timeout_s: {timeout_s!r} is not a time; give a positive number of seconds")
        return Ref(self.name, self._sender, self.retry if retry is None else retry, timeout_s or self.timeout_s)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Ref) and other.name == self.name

    def __reduce__(self) -> tuple[Any, ...]:
        if (sender := getattr(self._sender, "_portable", None)) is None:
            raise TypeError(f"{self!r} cannot be pickled")
        return Ref, (self.name, sender)

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, _memo: object) -> Self:
        return self

    def __hash__(self) -> int:
        return hash(self.name)

    def __repr__(self) -> str:
        return f"Ref({self.name!r})"

    if not TYPE_CHECKING:  # type checkers would take every attribute for valid

        def __getattr__(self, name):
            raise _no_attribute("Ref", name, f"ref.ask({name!r}, ...).result(), or ref.tell({name!r}, ...)")


class Group[A: "Actor"]:
    """The references to the actors of a group, in the order of their spawning. It can be sent and persisted."""

    __slots__ = ("members",)

    def __init__(self, members: Iterable[Ref[A]]) -> None:
        self.members = tuple(members)

    @overload
    def ask_all[**P, R](
        self, handler: Callable[Concatenate[A, P], Coroutine[Any, Any, R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> list[Answer[R]]: ...
    @overload
    def ask_all[**P, R](
        self, handler: Callable[Concatenate[A, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> list[Answer[R]]: ...
    def ask_all(self, handler: Callable[..., Any], /, *args: Any, **kwargs: Any) -> list[Answer[Any]]:
        """Ask every member, and return the future results in the members' order.

        Example:
            counts = [answer.result() for answer in shards.ask_all(Counter.add, 0)]

        Args:
            handler: A method of the actor's class, such as `Counter.add`, or its name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
        """
        return [member.ask(handler, *args, **kwargs) for member in self.members]

    def tell_all[**P](self, handler: Callable[Concatenate[A, P], Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Tell every member.

        Args:
            handler: A method of the actor's class, such as `Counter.add`, or its name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
        """
        for member in self.members:
            member.tell(handler, *args, **kwargs)

    def member_for(self, key: str) -> Ref[A]:
        """Return the member that is responsible for `key`: the same in every process (rendezvous hashing)."""
        return max(
            self.members, key=lambda member: hashlib.blake2b(f"{member.name}/{key}".encode(), digest_size=8).digest()
        )

    def options(self, *, retry: bool | None = None, timeout_s: float | None = None) -> Group[A]:
        """Return a group whose members have these options; see `Ref.options`.

        Args:
            retry: Whether a call is sent again to the next incarnation if the actor is lost during it. The handler may
                then run twice, but what it persists takes effect once. None: as before.
            timeout_s: Seconds after which a call ends with an ActorError. None: as before.
        """
        return Group(member.options(retry=retry, timeout_s=timeout_s) for member in self.members)

    def __getitem__(self, index: int) -> Ref[A]:
        return self.members[index]

    def __iter__(self) -> Iterator[Ref[A]]:
        return iter(self.members)

    def __len__(self) -> int:
        return len(self.members)

    def __repr__(self) -> str:
        return f"Group({[member.name for member in self.members]})"

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            raise _no_attribute("Group", name, f"group.ask_all(TheClass.{name}, ...), or group[0].ask({name!r}, ...)")


def _no_attribute(kind: str, name: str, call: str) -> AttributeError:
    return AttributeError(f"{kind} has no attribute {name!r}; to call an actor's method, write {call}")


class SpawnOptions(TaskOptions, total=False):
    """The options of `spawn` and `spawn_group`: the keys of a `[[task]]`, and these. See docs/reference/python.md.

    By default an actor gets 0.1 `cpus` and 128 MiB of `mem`. A worker process takes 48 MiB more.
    """

    kwargs: Mapping[str, Any]
    """Keyword arguments for the constructor."""
    detached: bool
    """True: the actor outlives this program. It needs a name."""
    restart: RestartType
    """`permanent`: always restarted. `transient`, the default: not after its own `stop`. `temporary`: never."""
    max_restarts: int
    """After more failures within `period_s` (by default 5 in 60 s), the actor and its group fail for good."""
    period_s: float
    """The seconds within which `max_restarts` counts failures."""
    strategy: Strategy
    """Who restarts with a failed member of a group: nobody (`one_for_one`, the default), all (`one_for_all`), or those
    spawned later (`rest_for_one`)."""
    shared: bool
    """True: share one process with the namespace's other such actors on the agent."""
    lane_ports: range
    """The ports on which the worker may listen; by default any."""


class DeadLetter(msgspec.Struct, frozen=True):
    """A report of a `tell`, a one-way call to an actor, that has failed. The class of `error` says whether its handler
    has run.
    """

    to: str
    """The name of the actor that was told."""
    handler: str
    """The name of the handler."""
    error: ActorError
    """What an `ask` would have raised."""

    def __str__(self) -> str:
        return f"tell {self.handler} to {self.to}: {type(self.error).__name__}: {self.error}"


class ActorServices(Sender, Protocol):
    """The interface of the services that a user's actor gets from its runtime; see the methods of `Actor` with the same
    names.
    """

    name: str
    now_s: float
    rng: random.Random

    def persist(self, key: str, value: Any) -> None: ...
    def persisted(self, key: str, default: Any, kind: Any) -> Any: ...
    def persisted_keys(self, prefix: str) -> list[str]: ...
    def set_timer(self, name: str, delay_s: float | None) -> None: ...
    def sleep(self, delay_s: float) -> Awaitable[None]: ...
    def run_blocking(self, call: Callable[[], Any]) -> Awaitable[Any]: ...
    def stop(self) -> None: ...
    def spawn(
        self, kind: type[Actor], args: tuple[Any, ...], name: str | None, group: str | None, options: SpawnOptions
    ) -> Awaitable[Any]: ...
    def stop_actor(self, name: str) -> Awaitable[None]: ...
    def log(self, text: str) -> None: ...


class Actor:
    """The base class of your own actors. Each public method that does not start with `on_` is a handler.

    Handlers run one at a time. An `async def` handler lets others run at each `await`. The code between two such points
    is a **turn**. A turn's writes are committed together, and its result and messages leave only after that commit. A
    turn that raises has none of these effects. Handlers must not block, or use the system's clock and randomness.

    Example:
        class Counter(Actor):
            def add(self, amount: int) -> int:
                count = self.persisted("count", 0) + amount
                self.persist("count", count)
                return count
    """

    _services: ActorServices

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        if taken := sorted(name for name in vars(cls) if name in vars(Actor) and not name.startswith(("_", "on_"))):
            raise LocalError(f"{cls.__name__}.{taken[0]}: mesos_actor.Actor has this name already; choose another")
        if inspect.iscoroutinefunction(cls.on_stop):
            raise LocalError(f"{cls.__name__}.on_stop: is the actor's last turn, so it cannot await; remove `async`")

    def on_stop(self) -> None:
        """Called as the last turn at an orderly end, but not after a crash. It has about 2 s to persist and tell."""

    # -- callbacks; each may be `async def` ---------------------------------------------------------------------------

    def on_start(self) -> Awaitable[None] | None:
        """Called after `__init__` in every incarnation. Calls wait until it has returned."""
        return None

    def on_timer(self, name: str) -> Awaitable[None] | None:
        """Called when a timer of `set_timer` is due.

        Args:
            name: The name that `set_timer` was given.
        """
        return None

    def on_dead_letter(self, letter: DeadLetter) -> Awaitable[None] | None:
        """Called when a `tell` of this incarnation has failed. The default writes a line to the task's stderr.

        Args:
            letter: The failed `tell`, with its error.
        """
        self._services.log(str(letter))
        return None

    # -- services, also available in `__init__` -----------------------------------------------------------------------

    @property
    def ref(self) -> Ref[Self]:
        """This actor's own address."""
        return Ref(self._services.name, self._services)

    @property
    def now_s(self) -> float:
        """Seconds since 1970 on this host's clock; constant during a turn."""
        return self._services.now_s

    @property
    def rng(self) -> random.Random:
        """A random number generator that is reproducible in a simulation."""
        return self._services.rng

    def ref_to(self, name: str) -> Ref[Any]:
        """Return the address of the actor `name`. Calls to it fail with NotDelivered while there is no such actor."""
        return Ref(checked_name("name", name), self._services)

    def spawn[A: Actor](
        self,
        kind: type[A],
        /,
        *args: Any,
        name: str | None = None,
        group: str | None = None,
        **options: Unpack[SpawnOptions],
    ) -> Awaitable[Ref[A]]:
        """Start another actor, like `Cluster.spawn`, after this turn's commit.

        Unless it is `detached`, the child ends with this incarnation, and this incarnation fails if the child exceeds
        its `max_restarts`.

        Example:
            child = await self.spawn(Counter, mem=64)

        Args:
            kind: The actor's class.
            args: The arguments of its constructor.
            name: Its name, unique in the namespace. None: one is made up.
            group: The name of a group that it joins.
            options: Its resources, placement and restarts; see `SpawnOptions`.

        Raises:
            InvalidInput: The class, its arguments or an option is invalid.
        """
        return self._services.spawn(kind, args, name, group, options)

    def stop_actor(self, actor: Ref[Any]) -> Awaitable[None]:
        """End another actor and delete its state. The awaitable completes when the supervisor has recorded that.

        Args:
            actor: The reference of the actor to end.
        """
        return self._services.stop_actor(actor.name)

    def persist(self, key: str, value: Any) -> None:
        """Store a copy of a value for all later incarnations, on any host.

        Example:
            self.persist("seen", {1, 2})

        Args:
            key: 1 to 128 printable characters.
            value: What a call could pass. None deletes the key.

        Raises:
            InvalidInput: The value cannot be stored, or the key, the value or the whole state exceeds its limit.
        """
        self._services.persist(key, value)

    def persisted(self, key: str, default: Any = None, type: Any = Any) -> Any:
        """Return a copy of a value that this or an earlier incarnation has persisted.

        The standard library's value types return as they were, at any depth. Your own dataclasses, named tuples and
        enums need their class, from `type` or `default`. Otherwise they return as dicts, lists and plain values.

        Example:
            self.seen = self.persisted("seen", set())
            self.points = self.persisted("points", [], type=list[Point])

        Args:
            key: The key that `persist` was given.
            default: What to return if there is no such key.
            type: The type to decode the value as.

        Raises:
            InvalidInput: The value has another type, or no value could return as that type.
        """
        return self._services.persisted(key, default, type)

    def persisted_keys(self, prefix: str = "") -> list[str]:
        """Return the persisted keys that start with `prefix`, sorted."""
        return self._services.persisted_keys(prefix)

    def set_timer(self, name: str, delay_s: float) -> None:
        """Schedule `on_timer(name)`, replacing an earlier timer of this name. Timers end with their incarnation.

        Example:
            self.set_timer("flush", 5)

        Args:
            name: Any text; `on_timer` gets it.
            delay_s: Seconds from now.

        Raises:
            InvalidInput: The delay is negative or too long.
            LocalError: The actor has too many timers.
        """
        self._services.set_timer(name, delay_s)

    def cancel_timer(self, name: str) -> None:
        """Cancel the timer `name`, if it is set."""
        self._services.set_timer(name, None)

    def sleep(self, delay_s: float) -> Awaitable[None]:
        """Return an awaitable that completes after `delay_s` seconds."""
        return self._services.sleep(delay_s)

    def run_blocking[**P, R](self, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> Awaitable[R]:
        """Run `function` in a thread, after this turn's commit. Await its result or exception. The function may block
        and start processes, but must not use the actor or a reference.

        Example:
            text = await self.run_blocking(path.read_text)

        Args:
            function: What to call.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
        """
        return self._services.run_blocking(lambda: function(*args, **kwargs))

    def stop(self) -> None:
        """End this incarnation normally after the current turn. Only a `permanent` actor is then restarted."""
        self._services.stop()


def checked_name(field: str, name: str) -> str:
    """Return `name`. Raises InvalidInput if no actor, group or namespace can have it."""
    try:
        return str(msgspec.convert(name, Name))
    except msgspec.ValidationError:
        fix = f"use 1 to {MAX_NAME_CHARS} letters, digits and _ . : @ -"
        raise InvalidInput(f"{field}: {name!r} is not a name; {fix}") from None
