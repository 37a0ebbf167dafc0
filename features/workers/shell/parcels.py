"""Pickles a value into a `Parcel`: whole if it is short, and otherwise in parts that equal values share."""

import contextlib
import io
import mmap
import pickle
import sys
from collections import deque
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future
from functools import partial
from types import CellType, CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

from mesos_actor.features.workers.shell.code_pickler import CodePickler, ScriptGlobals, export_of, find_export
from mesos_actor.features.workers.shell.handles import ClusterHandle
from mesos_actor.features.workers.shell.modules import is_own_module
from mesos_actor.features.workers.shell.namespace import Script
from mesos_actor.features.workers.shell.outbox import OUTBOX
from mesos_actor.features.workers.shell.snapshot import MAX_OBJECTS
from mesos_actor.features.workers.shell.unpickling import resolve_call, resolve_handle, resolve_input
from mesos_actor.features.workers.values import (
    INLINE_BYTES,
    MIN_BUFFER_BYTES,
    PART_BYTES,
    SCALARS,
    BlockMaker,
    Handle,
    Manifest,
    Packer,
    Parcel,
    check_size,
)

MAX_SEARCHED = 20_000
"""Limit on the objects of a large call among which its large values are sought."""
_CONTAINERS = (tuple, list, dict, set, frozenset)
_WRAPPERS = (FunctionType, MethodType, CellType, partial)


class Resolved(NamedTuple):
    """A call that has waited for futures, and their results."""

    call: Handle
    inputs: Sequence[Handle]


class Evaluated:
    """A value that is unpickled as the result of `function(*arguments)`."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._reduced = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced


def prelude(function: Callable[..., Any], *arguments: Any) -> bytes:
    """Return opcodes that call a function of ours with plain arguments, and may stand before any pickle. They take no
    position in its memo."""
    file = io.BytesIO()
    pickler = pickle.Pickler(file, protocol=5)
    pickler.fast = True
    pickler.dump(Evaluated(function, *arguments))
    return file.getvalue().removesuffix(pickle.STOP) + pickle.POP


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
        elif type(obj) is Resolved and self.handles is not None:
            self.handles.append(obj.call)
            return resolve_call, (obj.call.encoded_manifest, obj.inputs)
        elif issubclass(type(obj), Future):
            if self.inputs is None:
                raise TypeError("a future can only be part of a call; here, use its result()")
            return resolve_input, (self.inputs.setdefault(obj, len(self.inputs)),)
        return super().reducer_override(obj)


class Pickling(NamedTuple):
    """How a value is pickled; `CallPickler` explains the fields."""

    script: Script
    inputs: dict[Future[Any], int] | None = None
    defining: Collection[str] = ()
    is_variable: bool = False
    is_snapshot: bool = False
    pickler_class: type[CallPickler] = CallPickler
    inline_bytes: int = INLINE_BYTES
    """A longer pickle is cut into parts."""

    def begin(self, file: io.RawIOBase | io.BytesIO, handles: list[Handle], **options: Any) -> CallPickler:
        """Return a pickler that adds the value's handles to `handles`."""
        pickler = self.pickler_class(file, protocol=5, **options)
        pickler.script = self.script
        pickler.inputs = self.inputs
        pickler.defining = self.defining
        pickler.is_variable = self.is_variable
        pickler.is_snapshot = self.is_snapshot
        pickler.handles = handles
        return pickler


class _TooLong(Exception):
    """The exception that stops the pickling of a value that turns out to be large."""


class _Pieces(io.RawIOBase):
    """Collects a pickle. Large `bytes` objects are referenced, not copied. Raises _TooLong beyond `max_bytes`."""

    def __init__(self, max_bytes: int | None = None) -> None:
        self.pieces: list[bytes] = []
        self._max_bytes = max_bytes
        self._size_bytes = 0

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        size_bytes = memoryview(data).nbytes
        self._size_bytes += size_bytes
        if self._max_bytes is not None and self._size_bytes > self._max_bytes:
            raise _TooLong
        check_size(self._size_bytes)
        self.pieces.append(bytes(data))
        return size_bytes


def pickled(value: Any, how: Pickling) -> Parcel:
    """Pickle a value, and add its futures to `how.inputs`. Raises pickling errors and InvalidInput."""
    file = _Pieces(how.inline_bytes)
    handles: list[Handle] = []
    pickler = how.begin(file, handles)
    with contextlib.suppress(_TooLong):
        pickler.dump(value)
        if not handles:
            return Parcel(Manifest(b"".join(file.pieces)), (), pickler.needs_credential, frozenset(pickler.names))
        packer = Packer(OUTBOX)
        packer.handles += handles
        return packer.finish([deque(file.pieces)], how.inline_bytes, pickler.needs_credential, pickler.names)
    return pickled_in_parts(value, how, OUTBOX, PART_BYTES)


def short_pickle(value: Any, script: Script, max_bytes: int) -> bytes | None:
    """Return the pickle of a variable's value; b"" if it is longer than `max_bytes`, and None if it has none."""
    file = _Pieces(max_bytes)
    handles: list[Handle] = []
    try:
        Pickling(script, is_variable=True).begin(file, handles).dump(as_variable(value))
    except _TooLong:
        return b""
    except Exception:  # noqa: BLE001 - a user's class may raise anything
        return None
    return None if handles else b"".join(file.pieces)


def as_variable(value: Any) -> Any:
    """Return what is pickled for a global with this value. Some things are only the same if they are not copied."""
    if type(value).__name__ == "memmap" and isinstance(value.base, mmap.mmap) and value.mode in ("r+", "w+"):
        order = "C" if value.flags.c_contiguous else "F"
        return Evaluated(type(value), value.filename, value.dtype, "r+", value.offset, value.shape, order)

    export = None if type(value) in SCALARS or callable(value) else export_of(value)
    if export is not None and not is_own_module(sys.modules[export[0]]):
        return Evaluated(find_export, *export)
    return value


class _ValueFinder(CallPickler):
    """Finds the values of a call that may be large: long containers, and instances. It goes the pickler's way through
    functions and short containers, so it finds nothing that would not be sent, and runs none of the user's code."""

    def __init__(self, how: Pickling) -> None:
        super().__init__(io.BytesIO(), protocol=5)
        self.script = how.script
        self.defining = how.defining
        self.is_snapshot = how.is_snapshot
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

        if type(obj) is not ScriptGlobals:
            self.values.append(obj)
        return 0


def pickled_in_parts(call: Any, how: Pickling, outbox: BlockMaker, inline_bytes: int) -> Parcel:
    """Pickle a large call so that a value gives the same bytes as in other calls.

    What precedes a value shifts its frames, and the numbers by which it refers to its own objects. So the values come
    first, and each starts a frame. The call then finds them in the pickle's memo, which keeps all identities. They stay
    in their order, since some cycles can be unpickled only from one side.
    """
    finder = _ValueFinder(how)
    finder.dump(call)

    packer = Packer(outbox)

    def stays_in_pickle(buffer: pickle.PickleBuffer) -> bool:
        if len(buffer.raw()) < MIN_BUFFER_BYTES:
            return True
        packer.add_buffer(buffer.raw())
        return False

    file = _Pieces()
    pickler = how.begin(file, packer.handles, buffer_callback=stays_in_pickle)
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
    return packer.finish(sections, inline_bytes, pickler.needs_credential, pickler.names)
