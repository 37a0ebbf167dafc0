"""Pickles calls for `ClusterExecutor`, and reuses the pickle of a function that has not changed."""

import pickle
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from functools import cache, partial
from types import FunctionType, SimpleNamespace
from typing import Any, NamedTuple

from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.workers.shell.namespace import own_script
from mesos_actor.features.workers.shell.outbox import OUTBOX
from mesos_actor.features.workers.shell.parcels import Pickling, Resolved, pickled, pickled_in_parts
from mesos_actor.features.workers.shell.program import Program
from mesos_actor.features.workers.shell.snapshot import Snapshot
from mesos_actor.features.workers.shell.variables import Variables, variables_of
from mesos_actor.features.workers.values import SCALARS, Handle, Parcel

MAX_SETTINGS_BYTES = 8 << 10
"""The workers' settings travel with every task, so a longer initializer is fetched."""
MAX_PLAIN_BYTES = 64 << 10
"""Limit on arguments that are pickled apart from their function."""
MAX_CACHED_FUNCTIONS = 32
"""Limit on functions whose pickle is kept. A full cache is emptied."""
MAX_CACHED_BYTES = 128 << 10
"""Limit on the size of a call whose function is kept, because the cache keeps the function's variables alive."""
CACHE_S = 0.1
"""A cached function is pickled again after this time, which also notices reloaded modules."""

type PickleCall = Callable[[tuple[Any, ...], dict[str, Any]], CallContent]
"""Pickles a call of one function with these arguments."""


class _Cached(NamedTuple):
    content: CallContent
    snapshot: Snapshot
    variables: Variables
    modules: int
    """The number of imported modules. An import may add submodules to the pickle, and files to the archive."""
    expires_s: float


class FunctionCache:
    """A pickler for the calls of `submit`, with a cache of the pickles of unchanged functions. Each call gets the
    function's state at that moment. `has_top`: the workers run the script's top, and so may have what cannot be
    pickled. Thread-safe.
    """

    def __init__(self, *, has_top: bool = False) -> None:
        self._has_top = has_top
        self._modules = OwnModules()
        #: By the function's id, which stays unique because the snapshot refers to the function.
        self._cached: dict[int, _Cached] = {}

    def call(self, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> CallContent:
        """Pickle a call. Raises pickling errors, InvalidInput and OSError."""
        if arguments := _plain_arguments(function, args, kwargs):
            return self._without_arguments(function).with_arguments(arguments)
        return self._pickle(function, args, kwargs)[0]

    def for_map(self, function: Callable[..., Any]) -> PickleCall:
        """Return `call` for one `map`. Its calls with plain arguments share the first pickle of the function."""
        shared = cache(partial(self._pickle, function, (), {}))

        def call(args: tuple[Any, ...], kwargs: dict[str, Any]) -> CallContent:
            if arguments := _plain_arguments(function, args, kwargs):
                return shared()[0].with_arguments(arguments)
            return self._pickle(function, args, kwargs)[0]

        return call

    def _without_arguments(self, function: Callable[..., Any]) -> CallContent:
        cached = self._cached.get(id(function))
        now_s = time.monotonic()
        modules = len(sys.modules)
        is_recent = cached and now_s < cached.expires_s and cached.modules == modules
        if cached and is_recent and cached.snapshot.is_current() and cached.variables.is_current():
            return cached.content
        snapshot = Snapshot(function)
        content, variables = self._pickle(function, (), {})
        if content.size_bytes <= MAX_CACHED_BYTES and not content.parts and snapshot.is_current():
            if len(self._cached) >= MAX_CACHED_FUNCTIONS:
                self._cached.clear()
            self._cached[id(function)] = _Cached(content, snapshot, variables, modules, now_s + CACHE_S)
        return content

    def _pickle(self, function: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[CallContent, Variables]:
        inputs: dict[Future[Any], int] = {}
        parcel = pickled((function, args, kwargs), Pickling(own_script(), inputs))
        variables = variables_of(parcel.names)
        if not self._has_top:
            variables.check()
        content = CallContent(
            variables.added_to(parcel), *self._modules.archive(), _name(function), inputs=tuple(inputs)
        )
        return content, variables


class _NotPlain(Exception):
    """The exception that stops the pickling of arguments that have to travel with their function."""


class _PlainPickler(pickle.Pickler):
    """Pickles only built-in scalars and containers, for which no reducer is asked, up to MAX_PLAIN_BYTES."""

    def __init__(self) -> None:
        self.data = b""
        super().__init__(SimpleNamespace(write=self._write), 5)

    def _write(self, data: bytes) -> None:
        if len(self.data) + memoryview(data).nbytes > MAX_PLAIN_BYTES:
            raise _NotPlain
        self.data += data

    def reducer_override(self, obj: Any) -> Any:
        raise _NotPlain


def _plain_arguments(function: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    """Pickle short and plain arguments. Returns b"" for others, and if they may share objects with `function`."""
    values = (*args, *kwargs, *kwargs.values()) if kwargs else args
    if SCALARS.issuperset(map(type, values)) and sum(map(sys.getsizeof, values)) <= MAX_PLAIN_BYTES:
        return pickle.dumps((args, kwargs), 5)
    if not _goes_by_name(function):
        return b""

    pickler = _PlainPickler()
    try:
        pickler.dump((args, kwargs))
    except _NotPlain:
        return b""
    return pickler.data


def _goes_by_name(function: Any) -> bool:
    module = sys.modules.get(getattr(function, "__module__", None) or "")
    return getattr(module, getattr(function, "__qualname__", ""), None) is function


def snapshot_of(result: Any) -> Handle:
    """Pickle a future's result for `with_inputs`. Raises pickling errors and InvalidInput."""
    return result if type(result) is Handle else Handle(pickled(result, Pickling(own_script())))


def with_inputs(content: CallContent, inputs: Sequence[Handle]) -> CallContent:
    """Return a call with the results of its futures. Raises InvalidInput."""
    parcel = pickled(Resolved(Handle(content.parcel), inputs), Pickling(own_script()))
    # The call itself has the variables of the moment of `submit`. The results may need further ones.
    needed = frozenset().union(*(result.parcel.names for result in inputs))
    return content.with_parcel(variables_of(needed).added_to(parcel, only_new=True))


def _name(function: Any) -> str:
    """Return the name under which a function's duration is estimated. The line number distinguishes lambdas."""
    if isinstance(function, partial):
        return f"chunk of {_name(function.args[0])}" if function.func is apply_to_chunk else _name(function.func)
    if isinstance(function, FunctionType):
        return f"{function.__qualname__}:{function.__code__.co_firstlineno}"
    return str(getattr(function, "__qualname__", type(function)))


def pickled_program(program: Program) -> Parcel:
    """Pickle the description of this process for the workers' settings. It is always fetched from here, so that no
    master and no agent's store gets it."""
    return pickled_in_parts(program.encode(), Pickling(own_script()), OUTBOX, inline_bytes=0)


def pickled_initializer(
    initializer: Callable[..., object] | None, args: Iterable[Any], *, has_top: bool = False
) -> Parcel | None:
    """Pickle an initializer's call, if there is one. Raises TypeError, pickling errors and InvalidInput."""
    if initializer is None:
        return None
    if not callable(initializer):
        raise TypeError("initializer must be a callable")
    parcel = pickled_in_parts((initializer, tuple(args), {}), Pickling(own_script()), OUTBOX, MAX_SETTINGS_BYTES)
    variables = variables_of(parcel.names)
    if not has_top:
        variables.check()
    parcel = variables.added_to(parcel, MAX_SETTINGS_BYTES)
    if parcel.has_kept_parts:
        raise TypeError("initargs: a handle of `keep` works only in calls of its own executor")
    return parcel


def apply_to_chunk[R](fn: Callable[..., R], chunk: list[tuple[Any, ...]]) -> list[R]:
    """Return the result of `fn` for each tuple of arguments. Runs in the worker."""
    return [fn(*items) for items in chunk]
