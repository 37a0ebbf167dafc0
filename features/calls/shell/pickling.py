"""Pickles calls for `ClusterExecutor`, and reuses the pickle of a function that has not changed."""

from __future__ import annotations

import contextlib
import io
import pickle
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from functools import cache, partial
from operator import attrgetter, is_
from types import BuiltinFunctionType, CellType, CodeType, FunctionType, GenericAlias, MethodType, ModuleType, UnionType
from typing import Any, NamedTuple, TypeVar

import cloudpickle

from mesos_actor.actors.callback_names import names_in
from mesos_actor.features.calls.shell.content import CallContent
from mesos_actor.features.calls.shell.wire import SCALARS
from mesos_actor.features.workers.shell.code_pickler import CodePickler
from mesos_actor.features.workers.shell.handles import ClusterHandle
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.workers.shell.outbox import OUTBOX
from mesos_actor.features.workers.shell.unpickling import resolve_call, resolve_handle, resolve_input
from mesos_actor.features.workers.values import (
    INLINE_BYTES,
    MIN_BUFFER_BYTES,
    PART_BYTES,
    BlockMaker,
    Handle,
    Manifest,
    Outbox,
    Packer,
    Parcel,
    check_size,
)

# -- whether a function would still be pickled as before, at a fraction of the cost of pickling it ---------------------

MAX_OBJECTS = 200
"""Limit on the objects that a snapshot examines. A function that refers to more is pickled for every call."""
_ABSENT = object()
_UNREADABLE = (ValueError, NameError, RuntimeError)
"""The errors that mean that a function's state cannot be read. Raised by an empty cell, a deferred annotation with an
undefined name, and a change by another thread.
"""
_ATTRIBUTES = attrgetter(
    *("__code__", "__name__", "__qualname__", "__module__", "__doc__"),
    *("__defaults__", "__kwdefaults__", "__annotations__", "__dict__"),
)


class Snapshot:
    """A record of every mutable place that cloudpickle reads for `function`, which shows whether a cached pickle of the
    function is still valid.

    Covers functions, partials, scalars, built-in containers, and objects that are pickled by name. With any other
    object, such as an instance or a class of the script, the snapshot is not `complete`.
    """

    def __init__(self, function: Any) -> None:
        self._by_value: set[str] = cloudpickle.list_registry_pickle_by_value()
        self._functions: list[FunctionType] = []
        self._variables: list[tuple[dict[str, Any], str]] = []
        self._cells: list[CellType] = []
        self._collections: list[Any] = []
        self._seen: dict[int, Any] = {}
        try:
            self.complete = self._watch(function)
            self._content = self._read() if self.complete else []
        except _UNREADABLE:
            self.complete = False

    def is_current(self) -> bool:
        """Whether the snapshot is complete, and each place still holds the identical object."""
        if not self.complete or cloudpickle.list_registry_pickle_by_value() != self._by_value:
            return False
        try:
            content = self._read()
        except _UNREADABLE:
            return False
        return len(content) == len(self._content) and all(map(is_, content, self._content))

    def _read(self) -> list[Any]:
        content: list[Any] = []
        for function in self._functions:
            content += _ATTRIBUTES(function)
        for namespace, name in self._variables:
            content.append(namespace.get(name, _ABSENT))
        for cell in self._cells:
            content += (cell.cell_contents,)
        for collection in self._collections:
            content += collection
            content.append(_ABSENT)  # an item that moves to the next collection is a change
        return content

    def _watch(self, value: Any) -> bool:
        """Add the places that are reachable from `value`. Returns False if some cannot be watched."""
        if id(value) in self._seen:
            return True
        self._seen[id(value)] = value
        parts = self._parts(value) if len(self._seen) <= MAX_OBJECTS else None
        return parts is not None and all(map(self._watch, parts))

    def _parts(self, value: Any) -> list[Any] | None:
        """Add the places of `value` itself. Returns the objects that it refers to, or None if they are unknown."""
        kind = type(value)
        if kind in SCALARS or kind is CodeType:
            return []
        if kind in (tuple, frozenset, list, set, dict) and len(value) <= MAX_OBJECTS:
            views = [value, value.values()] if kind is dict else [value]
            self._collections += views
            return [item for view in views for item in view]
        if self._is_importable(value):
            self._variables.append((vars(value), "__spec__"))  # importlib.reload replaces it
            return []
        if kind in (GenericAlias, UnionType):
            return [getattr(value, "__origin__", None), value.__args__]
        if kind is partial:
            return [value.func, value.args, value.keywords, vars(value)]
        if kind in (FunctionType, BuiltinFunctionType) or issubclass(kind, type):
            module = sys.modules.get(value.__module__) if value.__module__ != "__main__" else None
            name = value.__qualname__
            if self._is_importable(module) and vars(module).get(name) is value:
                self._variables.append((vars(module), name))
                return [module]
        return self._function_parts(value) if kind is FunctionType else None

    def _is_importable(self, value: object) -> bool:
        """Whether `value` is a module that cloudpickle refers to by name."""
        if type(value) is not ModuleType or sys.modules.get(name := getattr(value, "__name__", "")) is not value:
            return False
        return not any(f"{name}.".startswith(f"{package}.") for package in self._by_value)

    def _function_parts(self, function: FunctionType) -> list[Any]:
        names = set(names_in(function.__code__))
        cells = function.__closure__ or ()
        self._functions.append(function)
        self._variables += [(function.__globals__, name) for name in names]
        self._cells += cells
        return [*_ATTRIBUTES(function), *map(function.__globals__.get, names), *(cell.cell_contents for cell in cells)]


MAX_PLAIN_BYTES = 64 << 10
"""Limit on arguments that are pickled apart from their function."""
MAX_CACHED_FUNCTIONS = 32
"""Limit on functions whose pickle is kept. A full cache is emptied."""
MAX_CACHED_BYTES = 128 << 10
"""Limit on the size of a call whose function is kept, because the cache keeps the function's variables alive."""
CACHE_S = 0.1
"""A cached function is pickled again after this time, which also notices reloaded modules."""

R = TypeVar("R")
PickleCall = Callable[[tuple[Any, ...], dict[str, Any]], CallContent]
"""Pickles a call of one function with these arguments."""


class _Cached(NamedTuple):
    content: CallContent
    snapshot: Snapshot
    modules: int
    """The number of imported modules. An import may add submodules to the pickle, and files to the archive."""
    expires_s: float


class FunctionCache:
    """A pickler for the calls of `submit`, with a cache of the pickles of unchanged functions. Each call gets the
    function's state at that moment. Thread-safe.
    """

    def __init__(self) -> None:
        self._modules = OwnModules()
        #: By the function's id, which stays unique because the snapshot refers to the function.
        self._cached: dict[int, _Cached] = {}

    def call(self, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> CallContent:
        """Pickle a call. Raises pickling errors, InvalidInput and OSError."""
        if arguments := _plain_arguments(args, kwargs):
            return self._without_arguments(function).with_arguments(arguments)
        return _content(function, args, kwargs, self._modules)

    def for_map(self, function: Callable[..., Any]) -> PickleCall:
        """Return `call` for one `map`. Its calls with plain arguments share the first pickle of the function."""
        shared = cache(partial(_content, function, (), {}, self._modules))

        def call(args: tuple[Any, ...], kwargs: dict[str, Any]) -> CallContent:
            if arguments := _plain_arguments(args, kwargs):
                return shared().with_arguments(arguments)
            return _content(function, args, kwargs, self._modules)

        return call

    def _without_arguments(self, function: Callable[..., Any]) -> CallContent:
        cached = self._cached.get(id(function))
        now_s = time.monotonic()
        modules = len(sys.modules)
        if cached and now_s < cached.expires_s and cached.modules == modules and cached.snapshot.is_current():
            return cached.content
        snapshot = Snapshot(function)
        content = _content(function, (), {}, self._modules)
        if content.size_bytes <= MAX_CACHED_BYTES and not content.parts and snapshot.is_current():
            if len(self._cached) >= MAX_CACHED_FUNCTIONS:
                self._cached.clear()
            self._cached[id(function)] = _Cached(content, snapshot, modules, now_s + CACHE_S)
        return content


def _plain_arguments(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    """Pickle short scalar arguments. Returns b"" for others, which may share objects with their function."""
    values = (*args, *kwargs, *kwargs.values()) if kwargs else args
    if SCALARS.issuperset(map(type, values)) and sum(map(sys.getsizeof, values)) <= MAX_PLAIN_BYTES:
        return pickle.dumps((args, kwargs), 5)
    return b""


def _content(function: Any, args: tuple[Any, ...], kwargs: dict[str, Any], modules: OwnModules) -> CallContent:
    inputs: dict[Future[Any], int] = {}
    parcel = _pickled((function, args, kwargs), inputs)
    return CallContent(parcel, *modules.archive(), _name(function), inputs=tuple(inputs))


class _Resolved(NamedTuple):
    """A call that has waited for futures, and their results."""

    call: Handle
    inputs: Sequence[Handle]


def snapshot_of(result: Any) -> Handle:
    """Pickle a future's result for `with_inputs`. Raises pickling errors and InvalidInput."""
    return result if type(result) is Handle else Handle(_pickled(result))


def with_inputs(content: CallContent, inputs: Sequence[Handle]) -> CallContent:
    """Return a call with the results of its futures. Raises InvalidInput."""
    return content.with_parcel(_pickled(_Resolved(Handle(content.parcel), inputs)))


def _name(function: Any) -> str:
    """Return the name under which a function's duration is estimated. The line number distinguishes lambdas."""
    if isinstance(function, partial):
        return f"chunk of {_name(function.args[0])}" if function.func is apply_to_chunk else _name(function.func)
    if isinstance(function, FunctionType):
        return f"{function.__qualname__}:{function.__code__.co_firstlineno}"
    return str(getattr(function, "__qualname__", type(function)))


class CallPickler(CodePickler):
    """The pickler for calls, which may also contain handles and futures."""

    needs_credential = False
    #: Collects the handles of `put`. None: they cannot be pickled.
    handles: list[Handle] | None = None
    #: Collects the futures, each with its position. None: they cannot be pickled.
    inputs: dict[Future[Any], int] | None = None

    def reducer_override(self, obj: Any) -> Any:
        if issubclass(type(obj), ClusterHandle):
            self.needs_credential = True
        elif type(obj) is Handle and self.handles is not None:
            self.handles.append(obj)
            return resolve_handle, (obj.encoded_manifest,)
        elif type(obj) is _Resolved and self.handles is not None:
            self.handles.append(obj.call)
            return resolve_call, (obj.call.encoded_manifest, obj.inputs)
        elif issubclass(type(obj), Future):
            if self.inputs is None:
                raise TypeError("a future can only be part of a call; here, use its result()")
            return resolve_input, (self.inputs.setdefault(obj, len(self.inputs)),)
        return super().reducer_override(obj)


class _NotInline(Exception):
    """The exception that stops the pickling of a call that turns out to be large."""


class _Pieces(io.RawIOBase):
    """Collects a pickle. Large `bytes` objects are referenced, not copied."""

    def __init__(self, inline: bool) -> None:
        self.pieces: list[bytes] = []
        self._inline = inline
        self._size_bytes = 0

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        size_bytes = memoryview(data).nbytes
        self._size_bytes += size_bytes
        check_size(self._size_bytes)
        if self._inline and self._size_bytes > INLINE_BYTES:
            raise _NotInline
        self.pieces.append(bytes(data))
        return size_bytes


def _pickled(call: Any, inputs: dict[Future[Any], int] | None = None) -> Parcel:
    """Pickle a call, and add its futures to `inputs`. Raises pickling errors and InvalidInput."""
    file = _Pieces(inline=True)
    pickler = CallPickler(file, protocol=5)
    handles: list[Handle] = []
    pickler.handles = handles
    pickler.inputs = inputs
    with contextlib.suppress(_NotInline):
        pickler.dump(call)
        if not handles:
            return Parcel(Manifest(b"".join(file.pieces)), (), pickler.needs_credential)
        packer = Packer(OUTBOX)
        packer.handles += handles
        return packer.finish([deque(file.pieces)], INLINE_BYTES, pickler.needs_credential)
    return pickled_in_parts(call, OUTBOX, PART_BYTES, inputs)


def put(value: Any, outbox: Outbox = OUTBOX) -> Handle:
    """Pickle a value once, for any number of calls. Raises pickling errors and InvalidInput."""
    return Handle(pickled_in_parts(value, outbox, inline_bytes=0))


MAX_INLINE_INITIALIZER_BYTES = 4 << 10
"""The workers' settings travel with every task, so a longer initializer is fetched."""
MAX_SEARCHED = 20_000
"""Limit on the objects of a large call among which its large values are sought."""
_CONTAINERS = (tuple, list, dict, set, frozenset)
_WRAPPERS = (FunctionType, MethodType, CellType, partial)


class _ValueFinder(CallPickler):
    """Finds the values of a call that may be large: long containers, and instances. It goes the pickler's way through
    functions and short containers, so it finds nothing that would not be sent, and runs none of the user's code."""

    def __init__(self) -> None:
        super().__init__(io.BytesIO(), protocol=5)
        self.values: list[Any] = []
        self._searched = 0

    def persistent_id(self, obj: Any) -> int | None:
        """Return None to look inside `obj`."""
        kind = type(obj)
        self._searched += 1
        if kind in SCALARS or kind is CodeType or self._searched > MAX_SEARCHED:
            return 0
        if kind in _WRAPPERS or (kind in _CONTAINERS and len(obj) <= MAX_OBJECTS):
            return None

        self.values.append(obj)
        return 0


def pickled_in_parts(
    call: Any, outbox: BlockMaker, inline_bytes: int, inputs: dict[Future[Any], int] | None = None
) -> Parcel:
    """Pickle a large call so that a value gives the same bytes as in other calls.

    What precedes a value shifts its frames, and the numbers by which it refers to its own objects. So the values come
    first, and each starts a frame. The call then finds them in the pickle's memo, which keeps all identities. They stay
    in their order, since some cycles can be unpickled only from one side.
    """
    finder = _ValueFinder()
    finder.dump(call)

    packer = Packer(outbox)

    def stays_in_pickle(buffer: pickle.PickleBuffer) -> bool:
        if len(buffer.raw()) < MIN_BUFFER_BYTES:
            return True
        packer.add_buffer(buffer.raw())
        return False

    file = _Pieces(inline=False)
    pickler = CallPickler(file, protocol=5, buffer_callback=stays_in_pickle)
    pickler.handles = packer.handles
    pickler.inputs = inputs
    sections: list[deque[bytes]] = [deque()]
    for value in finder.values:
        pickler.dump(value)
        file.pieces[-1] = file.pieces[-1].removesuffix(pickle.STOP) + pickle.POP  # the pickle goes on
        if sum(map(len, file.pieces)) >= PART_BYTES:
            sections += [deque(file.pieces), deque()]
        else:
            sections[-1].extend(file.pieces)
        file.pieces.clear()

    pickler.dump(call)
    sections.append(deque(file.pieces))
    file.pieces.clear()
    return packer.finish(sections, inline_bytes, pickler.needs_credential)


def pickled_initializer(initializer: Callable[..., object] | None, args: Iterable[Any]) -> Parcel | None:
    """Pickle an initializer's call, if there is one. Raises TypeError, pickling errors and InvalidInput."""
    if initializer is None:
        return None
    if not callable(initializer):
        raise TypeError("initializer must be a callable")
    parcel = pickled_in_parts((initializer, tuple(args), {}), OUTBOX, MAX_INLINE_INITIALIZER_BYTES)
    if parcel.has_kept_parts:
        raise TypeError("initargs: a handle of `keep` works only in calls of its own executor")
    return parcel


def apply_to_chunk(fn: Callable[..., R], chunk: list[tuple[Any, ...]]) -> list[R]:
    """Return the result of `fn` for each tuple of arguments. Runs in the worker."""
    return [fn(*items) for items in chunk]
