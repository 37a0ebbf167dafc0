"""The operations of a program on its actors, which are the same in one process, across hosts and in the simulator."""

import abc
import inspect
import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple, NoReturn, Protocol, Self, Unpack

import msgspec

from mesos_actor.actors.callback_names import check_callbacks
from mesos_actor.actors.framework_parts.absence import leaving_text
from mesos_actor.features.jobs.specs.front_ends import ACTORS
from mesos_actor.features.jobs.specs.options import (
    STAND_IN,
    TaskOptions,
    as_parsed,
    batch_of,
    check_options,
    errors_by_option,
)
from mesos_actor.features.user_actors import frames
from mesos_actor.features.user_actors.api import Actor, Answer, DeadLetter, Group, Handler, Ref, checked_name, error_of
from mesos_actor.features.user_actors.api import SpawnOptions as SpawnOptions
from mesos_actor.features.user_actors.caller import Call
from mesos_actor.features.user_actors.client import Client, OnAnswer
from mesos_actor.features.user_actors.codec import (
    Codec,
    MakeArray,
    arguments_layout,
    encode_arguments,
    encoded,
    name_of,
)
from mesos_actor.features.user_actors.directory import HEARTBEAT_S
from mesos_actor.features.user_actors.fingerprints import CODE, fingerprint_of
from mesos_actor.features.user_actors.frames import (
    MAX_NAMES,
    MAX_RECORD_BYTES,
    PROGRAM,
    ActorInfo,
    Location,
    Outcome,
    Spec,
    encode,
    split_layout,
    with_layout,
)
from mesos_actor.features.user_actors.stored_code import BYTE_CODE, Code, Python, decode_code
from mesos_actor.features.workers.environment import Environment, surroundings_of
from mesos_actor.features.workers.values import Handle, Outbox, Parcel
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S, duration_ms
from mesos_actor.protocol.errors import InvalidInput, LocalError, MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.passed_variables import LASTING_PREFIX
lazy from mesos_actor.features.jobs.specs.jobs import TaskSpec, batch_spec

DEFAULTS = {"cpus": 0.1}
"""The default resources of an actor that differ from those of a task."""
OF_THE_PROCESS = (
    *("container", "packages", "workdir", "uris", "cwd", "env_file", "secret_env"),
    *("user", "umask", "rlimits", "output"),
)
"""The options that only a program on a real cluster can give an actor. A child has those of its parent."""
MAX_ARGUMENTS_BYTES = MAX_RECORD_BYTES // 2
"""Limit on the encoded arguments of a constructor that the supervisor stores."""
CLOSE_S = 10.0
"""How long `close` waits for unfinished calls, and then for the supervisor."""
LAST_OUTPUT_PAUSES_S = (0.02,) * 10 + (0.2,) * 19
"""The pauses between the queries with which `close` checks whether the actors have ended. The answers bring what
`on_stop` has printed.
"""
LEAVE_S = 2.0
"""How long `close` waits for the supervisor after Ctrl-C."""


class Settleable(Answer[Any], Protocol):
    """The interface of a call's future result, through which the cluster object completes it."""

    def settle(self, value: Any, error: BaseException | None) -> None: ...


class Packed(NamedTuple):
    """An actor's class in the form that is sent to workers: the `code` and `modules` of a `Spawn`, and the `workdir` of
    its `Spec`, with the digests for its `fingerprint` that source files can improve.
    """

    code: bytes
    modules: str = ""
    workdir: str = ""
    fingerprint: Mapping[str, str] = frozendict()
    why_bound: str = ""
    """Why the code starts only on this version of Python; empty if it starts on later ones too."""


class ClassTable:
    """A table of actors' classes that replaces their pickled code where workers run in the program's own process."""

    def __init__(self) -> None:
        self._classes: list[type[Actor]] = []

    def code_of(self, kind: type[Actor], python: Python) -> bytes:
        """Return an encoded `Code` that holds the class's number, as if it were byte code of that Python."""
        if kind not in self._classes:
            self._classes.append(kind)
        return encode(Code(python, b"", BYTE_CODE + b"%d" % self._classes.index(kind)))

    def load(self, code: bytes) -> type[Actor]:
        return self._classes[int(decode_code(code).pickles.removeprefix(BYTE_CODE))]


class BaseCluster(abc.ABC):
    """Spawns, finds and stops the actors of one namespace. Use it in a `with` block, or call `close`.

    Methods that ask the supervisor raise InvalidInput if it refuses, and Unavailable after `timeout_s`.

    Args:
        rng: The source of every random choice.
        timeout_s: Seconds to wait for the supervisor.
        log: Gets each warning.
        role: The role of the actors' resources.
        make_array: Builds a NumPy array from its dtype, shape and bytes.
    """

    _outbox: Outbox
    _failover_timeout_s = FAILOVER_TIMEOUT_S

    def __init__(
        self, rng: random.Random, timeout_s: float, log: Callable[[str], None], role: str, make_array: MakeArray
    ) -> None:
        self.on_dead_letter: Callable[[DeadLetter], None] = lambda letter: log(str(letter))
        """Called for each `tell` of this program that has failed. The default logs a warning."""
        self.identity = f"{PROGRAM}{rng.getrandbits(64):016x}"
        self._rng = rng
        self._role = role
        self._write_log = log
        self._timeout_s = timeout_s
        self._codec = Codec(self, make_array)
        self._owns_actors = self._is_closed = False

    def spawn[A: Actor](
        self,
        kind: type[A],
        /,
        *args: Any,
        name: str | None = None,
        group: str | None = None,
        **options: Unpack[SpawnOptions],
    ) -> Ref[A]:
        """Start `kind(*args)` as an actor, and return its address as soon as the supervisor has recorded it.

        If an actor of this class has the `name` already, with the same code and arguments, returns that actor and
        changes nothing. If one with the name has failed, waits for another version of Python, or was stopped with
        `keep_state`, the new actor gets its state. `group` adds the actor to a group.

        Example:
            counter = cluster.spawn(Counter, name="visits", cpus=0.5, detached=True)

        Args:
            kind: The actor's class.
            args: The arguments of its constructor.
            name: Its name, unique in the namespace. None: one is made up.
            group: The name of a group that it joins.
            options: Its resources, placement and restarts; see `SpawnOptions`.

        Raises:
            InvalidInput: The class, its arguments or an option is invalid, the name belongs to an actor with other code
                or arguments, or the supervisor refuses.
            Unavailable: The supervisor has not answered in time. The actor may exist all the same.
        """
        if name is None and options.get("detached"):
            raise InvalidInput("detached: no other program could find this actor; give it a name")
        name = new_name(kind, self._token()) if name is None else name
        return self._spawn(kind, args, [checked_name("name", name)], group, options)[0]

    def spawn_group[A: Actor](
        self, kind: type[A], size: int, /, *args: Any, name: str | None = None, **options: Unpack[SpawnOptions]
    ) -> Group[A]:
        """Like `spawn`, for the members `NAME-0` to `NAME-(size - 1)` of the group `name`. They are spread over the
        agents that offer capacity.

        Example:
            shards = cluster.spawn_group(Counter, 4, name="shard")

        Args:
            kind: The actor's class.
            size: The number of members.
            args: The arguments of its constructor.
            name: The group's name. None: one is made up.
            options: Its resources, placement and restarts; see `SpawnOptions`.
        """
        if name is None and options.get("detached"):
            raise InvalidInput("detached: no other program could find this group; give it a name")
        if not 1 <= size <= MAX_NAMES:
            raise InvalidInput(f"size: {size} is not the size of a group; give 1 to {MAX_NAMES}")
        name = new_name(kind, self._token()) if name is None else name
        return Group(self._spawn(kind, args, [checked_name("name", f"{name}-{n}") for n in range(size)], name, options))

    def put(self, value: Any) -> Any:
        """Take a snapshot of `value`, and return a handle to pass to actors and calls in the value's place.

        The value goes to each host once, when an actor there first needs it. Each call receives a value of its own, but
        the memory of arrays is shared until a call changes it. The value is released with its last handle.

        Example:
            predictors = cluster.spawn_group(Predictor, 4, cluster.put(model))

        Args:
            value: Anything that cloudpickle can pickle.

        Raises:
            InvalidInput: The value exceeds 1 GiB.
        """
        return self._put(value)

    def lookup(self, name: str) -> Ref[Any]:
        """Return the address of the actor `name`. Raises NotFound if there is none, or it has ended."""
        (location,) = self._request(frames.Locate((checked_name("name", name),)))
        if location.is_over:
            why = f" (it has {location.info.state}: {location.info.reason})" if location.life else ""
            raise NotFound(f"name: there is no actor {name!r}{why}; spawn it first")
        return Ref(name, self)

    def group(self, name: str) -> Group[Any]:
        """Return the current members of the group `name`. Raises NotFound if it has none."""
        members = [
            location.info.name
            for location in self._request(frames.Locate())
            if location.info.group == name and not location.is_over
        ]
        if not members:
            raise NotFound(f"name: there is no group {name!r}; spawn it first")
        return Group(Ref[Any](member, self) for member in members)

    def actors(self) -> list[ActorInfo]:
        """Return the actors of the namespace, including those that have ended recently, oldest first."""
        return [location.info for location in self._request(frames.Locate())]

    def info(self, actor: Ref[Any] | str) -> ActorInfo:
        """Return the state of one actor; it is "unknown" if there is no such actor.

        Args:
            actor: The actor's reference or name.
        """
        return self._request(frames.Locate(_names(actor)))[0].info

    def stop(self, actors: Ref[Any] | Group[Any] | str, *, keep_state: bool = False) -> None:
        """End actors, and wait until they have ended. Their state is deleted, unless `keep_state` keeps it for the next
        actors with their names. Calls that have not started end with NotDelivered.

        Args:
            actors: An actor's reference or name, or a group.
            keep_state: Whether what they have persisted is kept.
        """
        locations = self._request(frames.Stop(self._token(), _names(actors), keep_state=keep_state))
        while names := tuple(location.info.name for location in locations if location.info.state == "stopping"):
            self._pause(0.02)
            locations = self._request(frames.Locate(names, self.identity))

    def close(self) -> None:
        """Wait up to 10 s for this program's calls, then stop its actors that are not detached, and wait up to 4 s for
        their end. Idempotent. A `with` block that raises waits for neither."""
        self._close(CLOSE_S)

    def _close(self, wait_s: float, limit_s: float = CLOSE_S) -> None:
        if self._is_closed:
            return
        try:
            self._drain(wait_s)
            if self._owns_actors:
                request = frames.Stop(self._token(), owner=self.identity)
                stop = partial(self._request, request, min(limit_s, self._timeout_s or limit_s))
                remaining = stop()
                self._owns_actors = False
                for pause_s in LAST_OUTPUT_PAUSES_S if wait_s else ():
                    if remaining:
                        self._pause(pause_s)
                        remaining = stop()
        except (Unavailable, InvalidInput) as error:
            left_s = self._failover_timeout_s + 3 * HEARTBEAT_S
            self._write_log(f"this program's work may run on; {leaving_text(left_s)}: {error}")
        finally:
            self._is_closed = True
            self._disconnect()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a cluster cannot be pickled")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._close(CLOSE_S if kind is None else 0, LEAVE_S if kind is KeyboardInterrupt else CLOSE_S)

    # -- for references -----------------------------------------------------------------------------------------------

    def ask(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Answer[Any]:
        """Carry out `Ref.ask`.

        Args:
            to: The actor to call.
            handler: A method of the actor's class, such as `Counter.add`, or its name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
        """
        answer = self._new_answer()
        self._call(to, handler, (args, kwargs), partial(self._answered, answer, handler))
        return answer

    def tell(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Carry out `Ref.tell`.

        Args:
            to: The actor to call.
            handler: A method of the actor's class, such as `Counter.add`, or its name.
            args: Its positional arguments.
            kwargs: Its keyword arguments.
        """
        self._call(to, handler, (args, kwargs), partial(self._told, to.name, handler))

    def _call(self, to: Ref[Any], handler: Handler, arguments: Any, on_end: Callable[[Outcome, bytes], None]) -> None:
        self._check_open()
        name = name_of(handler)
        data, parcel = encode_arguments(name, arguments, self._outbox)
        self._submit(Call(to.name, name, data, to.retry, to.timeout_s, on_end, parcel))

    def _answered(self, answer: Settleable, handler: Handler, outcome: Outcome, data: bytes) -> None:
        answer.settle(*self._codec.ending(handler, outcome, data))

    def _told(self, name: str, handler: Handler, outcome: Outcome, data: bytes) -> None:
        if outcome is not Outcome.OK:
            self.on_dead_letter(DeadLetter(name, name_of(handler), error_of(outcome, data)))

    # -- requests ------------------------------------------------------------------------------------------------------

    def _spawn[A: Actor](
        self, kind: type[A], args: tuple[Any, ...], names: list[str], group: str | None, options: SpawnOptions
    ) -> list[Ref[A]]:
        outbox = None if options.get("detached") else self._outbox
        task, environment = self._admit(task_keys(kind, options))
        description, image, requirements = environment
        spec, parcel = checked_spec(kind, args, group, self.identity, options, task, self._codec, outbox)
        code, modules, workdir, fingerprint, why_bound = self._pack(kind, task, environment)
        if why_bound and options.get("detached"):
            self._write_log(
                f"{kind.__name__} is stored as byte code only, because {why_bound}. On hosts with another version of "
                "Python, the actor will keep its state and wait for a new spawn"
            )
        if fingerprint:  # it replaces the digest that was made without the source
            spec.fingerprint.pop(CODE, None)
            spec.fingerprint.update(fingerprint)
        spec = msgspec.structs.replace(
            spec, failover_timeout_s=self._failover_timeout_s, environment=description, image=image, workdir=workdir
        )
        request = frames.Spawn(self._token(), tuple(names), spec, code, modules, self._role, requirements)
        is_refused = False
        try:
            locations = self._request(request)
        except InvalidInput:
            is_refused = True
            raise
        finally:  # after a timeout or an interrupt, the actors may exist
            if spec.owner and not is_refused:
                self._own_actors()
            if parcel is not None and not is_refused and not self._is_closed:
                self._post(partial(_supply, names, parcel))

        for location in locations:
            if location.warning:
                self._write_log(location.warning)
        return [Ref(name, self) for name in names]

    def _admit(self, keys: dict[str, Any]) -> tuple[TaskSpec, Environment]:
        """Return an actor's checked options and its environment. Only a real cluster starts a process for it."""
        return plain_task({key: value for key, value in keys.items() if key not in OF_THE_PROCESS}), Environment()

    def _own_actors(self) -> None:
        self._owns_actors = True

    def _request(self, request: frames.SupervisorRequest, timeout_s: float | None = None) -> list[Location]:
        self._check_open()

        def send(on_answer: OnAnswer) -> None:
            self._post(lambda client: client.request(request, timeout_s or self._timeout_s, on_answer))

        answer = self._ask_supervisor(send)
        if isinstance(answer, MesosActorError):
            raise answer
        return list(answer)

    def _ask_supervisor(self, send: Callable[[OnAnswer], None]) -> list[Location] | MesosActorError:
        """Call `send`, and wait for the answer that it leads to."""
        return list(self._send_request(send).result())

    def _send_request(self, send: Callable[[OnAnswer], None]) -> Settleable:
        answer = self._new_answer()

        def on_answer(found: list[Location] | MesosActorError) -> None:
            if isinstance(found, MesosActorError):
                answer.settle(None, found)
            else:
                answer.settle(found, None)

        send(on_answer)
        return answer

    def _token(self) -> str:
        return f"{self._rng.getrandbits(64):016x}"

    def _check_open(self) -> None:
        if self._is_closed:
            raise LocalError("the cluster was closed; use its actors inside its `with` block")

    # -- what differs between the three ways to run -------------------------------------------------------------------

    @abc.abstractmethod
    def _new_answer(self) -> Settleable: ...

    @abc.abstractmethod
    def _post(self, event: Callable[[Client], None]) -> None:
        """Call `event` in the client's thread."""

    @abc.abstractmethod
    def _submit(self, call: Call) -> None: ...

    @abc.abstractmethod
    def _pack(self, kind: type[Actor], task: TaskSpec, wanted: Environment) -> Packed:
        """Make the class available to workers. Raises InvalidInput, Unavailable."""

    @abc.abstractmethod
    def _put(self, value: Any) -> Handle: ...

    @abc.abstractmethod
    def _pause(self, for_s: float) -> None: ...

    @abc.abstractmethod
    def _drain(self, within_s: float) -> None:
        """Wait until no call is unfinished, or the time is over."""

    @abc.abstractmethod
    def _disconnect(self) -> None:
        """End the unfinished calls, and the client."""


def _supply(names: list[str], parcel: Parcel, client: Client) -> None:
    for name in names:
        client.supply(name, parcel)


def new_name(kind: type[Actor], token: str) -> str:
    """Return a name for an actor that was given none."""
    plain = "".join(
        character for character in getattr(kind, "__name__", "") if character.isascii() and character.isalnum()
    )[:60]
    return f"{plain or 'actor'}-{token[:12]}"


def task_keys(kind: type[Actor], options: SpawnOptions) -> dict[str, Any]:
    """Return those options of a `spawn` that are keys of a job file. Raises InvalidInput."""
    if not (isinstance(kind, type) and issubclass(kind, Actor)):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise InvalidInput(f"spawn: {kind!r} is not a subclass of mesos_actor.Actor; give the class itself")
    check_callbacks(kind, Actor, may_be_async=True)

    own = SpawnOptions.__optional_keys__ - TaskOptions.__optional_keys__
    keys = {key: value for key, value in options.items() if key not in own}
    for key in keys:
        if key not in TaskOptions.__optional_keys__ and key in inspect.signature(kind.__init__).parameters:
            raise InvalidInput(f"{key}: is no option of spawn; pass it to the constructor as kwargs={{{key!r}: ...}}")
    check_options(ACTORS, keys, is_of_task=True, others=sorted(own))
    return as_parsed(keys)


def plain_task(keys: dict[str, Any]) -> TaskSpec:
    """Check the keys of an actor that needs no admission, because it has no files and no image of its own."""
    for key in filter(keys.__contains__, OF_THE_PROCESS):
        raise InvalidInput(f"{key}: a child has that of its parent; give it to the parent's spawn")
    with errors_by_option():
        return batch_spec(batch_of("actor", DEFAULTS | keys | STAND_IN)).task[0]


def checked_spec(
    kind: type[Actor],
    args: tuple[Any, ...],
    group: str | None,
    owner: str,
    options: SpawnOptions,
    task: TaskSpec,
    codec: Codec,
    outbox: Outbox | None = None,
) -> tuple[Spec, Parcel | None]:
    """Return the spec for the arguments of a `spawn`, and their large values, which need an `outbox` that outlasts the
    actor. Raises InvalidInput."""
    given = (args, dict(options.get("kwargs", {})))
    parcel = None
    if outbox is None:
        arguments = encoded("arguments", given, MAX_ARGUMENTS_BYTES)
        arguments = with_layout(arguments_layout(given), arguments)
    else:
        arguments, parcel = encode_arguments("arguments", given, outbox, MAX_ARGUMENTS_BYTES)
    codec.check(kind, arguments, parcel)

    layout, arguments = split_layout(arguments)
    spec = _spec(kind, arguments, group, "" if options.get("detached") else owner, options, task)
    spec = msgspec.structs.replace(spec, layout=layout, fingerprint=fingerprint_of(kind, *given))
    try:
        msgspec.json.decode(msgspec.json.encode(spec), type=Spec)
    except msgspec.ValidationError as error:
        raise InvalidInput(f"spawn: {error}".replace("$.", "")) from None
    return spec, parcel


def _spec(
    kind: type[Actor], arguments: bytes, group: str | None, owner: str, options: SpawnOptions, task: TaskSpec
) -> Spec:
    if group is None and "strategy" in options:
        raise InvalidInput("strategy: applies only to a group; name one")
    ports = options.get("lane_ports")
    if ports is not None and (not isinstance(ports, range) or not ports or ports.step != 1):
        raise InvalidInput(f"lane_ports: {ports!r} is not a range of ports; give one such as range(7000, 7100)")
    if task.gpus and options.get("shared"):
        raise InvalidInput("shared: the actors of a process would share its GPUs; leave it out")

    # A child may differ from its parent in its variables, secrets and key, so the spec has them apart from the rest.
    command = surroundings_of(task)
    of_env_files = (name for name in task.secrets if name.startswith(LASTING_PREFIX))
    inherited = (*task.secret_env.values(), *of_env_files)
    shared = msgspec.structs.replace(command, env={}, credential=False, secrets=inherited)
    return Spec(
        class_name=kind.__qualname__,
        arguments=arguments,
        resources=task.resources("task"),
        constraints=tuple(map(str, task.parsed_constraints("task"))),
        restart=options.get("restart", "transient"),
        max_restarts=options.get("max_restarts", 5),
        period_s=options.get("period_s", 60.0),
        group=None if group is None else checked_name("group", group),
        strategy=options.get("strategy", "one_for_one"),
        shared=options.get("shared", False),
        lane_ports=None if ports is None else (ports[0], ports[-1]),
        owner=owner,
        env=command.env,
        secrets=task.secrets,
        credential=task.credential,
        surroundings=shared,
        time_limit_s=duration_ms(task.time_limit, "time_limit") / 1_000,
    )


def _names(actors: Ref[Any] | Group[Any] | str) -> tuple[str, ...]:
    if isinstance(actors, str):
        return (checked_name("name", actors),)
    return (actors.name,) if isinstance(actors, Ref) else tuple(member.name for member in actors)
