"""Collects the variables of the script that a pickle may use, at home. namespace.py takes them in a worker.

Each variable is pickled by itself, or with those that share an object with it. So its bytes change only if the program
changes it. A definition goes by value too, for a process whose top has not made it.
 Its attributes, defaults and cells are variables of their own.
"""

import contextlib
import os
import re
from abc import ABCMeta
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

import msgspec

from mesos_actor.features.workers.shell.code_pickler import global_names
from mesos_actor.features.workers.shell.namespace import (
    ABSENT,
    Place,
    Script,
    Variable,
    bind,
    own_script,
    read_place,
    shape_of,
)
from mesos_actor.features.workers.shell.outbox import OUTBOX
from mesos_actor.features.workers.shell.parcels import (
    CallPickler,
    Pickling,
    as_variable,
    pickled,
    pickled_in_parts,
    prelude,
)
from mesos_actor.features.workers.shell.sharing import Datum, Sharing
from mesos_actor.features.workers.shell.snapshot import Snapshot
from mesos_actor.features.workers.values import INLINE_BYTES, SCALARS, Handle, Manifest, Outbox, Parcel
from mesos_actor.protocol.errors import InvalidInput

MAX_CACHED = 64
"""Limit on the sets of names whose variables are kept. A full cache is emptied."""
MAX_CACHED_BYTES = 256 << 10
"""Limit on the size of variables that are kept, because the cache keeps their values alive."""
_WORDS = re.compile(r"[A-Za-z_][A-Za-z_0-9]*").findall


class _Definition(NamedTuple):
    """A definition's pickle, which is valid while these names mean these objects."""

    parcel: Parcel | Exception
    definitions: dict[str, Any]
    shape: str
    serial: bytes

    def is_current(self, script: Script) -> bool:
        return all(script.find(name) is value for name, value in self.definitions.items())


class _Changeable(NamedTuple):
    """A value that may change in place. If its snapshot is not complete, only a new pickle tells."""

    value: Any
    how: Pickling
    manifest: Manifest
    snapshot: Snapshot

    def is_current(self) -> bool:
        if self.snapshot.complete:
            return self.snapshot.is_current()
        parcel = _attempt(self.value, self.how)
        return isinstance(parcel, Parcel) and parcel.manifest == self.manifest


_DEFINITIONS: dict[tuple[str, str, type[CallPickler]], _Definition] = {}
_SHARING: dict[tuple[str, type[CallPickler]], Sharing] = defaultdict(Sharing)
_CACHE: dict[frozenset[str], Variables] = {}


class Variables:
    """The variables that code with the global `names` may use, as they are now. Raises InvalidInput and OSError for a
    value that is too large.
    """

    def __init__(self, names: Iterable[str], how: Pickling) -> None:
        self._script = how.script
        self._how = how._replace(is_variable=True)
        self._definitions: list[Variable] = []
        self._data: list[Datum] = []
        self._sharing = _SHARING[self._script.program_id, how.pickler_class]
        self._parcels: list[Parcel] = []
        self._errors: list[tuple[str, Exception]] = []
        self._watched: list[tuple[Any, str | int, Any]] = []
        self._sizes: list[tuple[Any, int]] = []
        self._changeable: list[_Changeable] = []
        self._visited: set[str] = set()
        self._walked: set[int] = set()

        self._waiting = deque(sorted(names))
        self._visit_waiting()
        if not self._visited.isdisjoint(("eval", "exec")):  # the text to evaluate may be among the data
            parcels = (*self._parcels, *(datum.parcel for datum in self._data))
            texts = (parcel.manifest.inline.decode("latin-1") for parcel in parcels)
            self._waiting += sorted({word for text in texts for word in _WORDS(text)} & self._script.globals.keys())
            self._visit_waiting()

        # A value's pickle may run the script's code, so the definitions and the modules come first.
        self._data.sort(key=lambda datum: not _is_module(datum))
        data = list(map(self._of_group, self._sharing.group(self._data)))
        modules = sum(map(_is_module, self._data))
        variables = data[:modules] + self._definitions + data[modules:]
        self._table = msgspec.msgpack.encode(variables) if variables else b""
        self._preludes: dict[bool, bytes] = {}
        self._blocks = tuple(block for parcel in self._parcels for block in parcel.blocks)
        self.is_small = not self._blocks and len(self._table) <= MAX_CACHED_BYTES

    def is_current(self) -> bool:
        """Whether the program has changed none of the variables since."""
        for owner, step, value in self._watched:
            if read_place(owner, step) is not value:
                return False
        for attributes, size in self._sizes:
            if len(attributes) != size:
                return False
        return own_script().globals is self._script.globals and all(map(_Changeable.is_current, self._changeable))

    def check(self) -> None:
        """Raise the pickling error of a global that cannot be sent, if there is one."""
        for name, error in self._errors:
            raised = type(error)(*error.args) if type(error).__module__ in ("builtins", "_pickle") else error
            raised.add_note(
                f"the script's {name} cannot be sent to a worker. Make it in an initializer, or make the executor "
                'under `if __name__ == "__main__":`, so that each worker runs the top of the script'
            )
            raise raised

    def added_to(self, parcel: Parcel, inline_bytes: int = INLINE_BYTES, *, only_new: bool = False) -> Parcel:
        """Return a parcel whose pickle first gives these variables to the process; see `Namespace.update`."""
        if not self._table:
            return parcel
        if only_new not in self._preludes:
            self._preludes[only_new] = prelude(bind, self._script.program_id, self._table, only_new)
        return with_prelude(parcel, self._preludes[only_new], self._parcels, inline_bytes)

    # -- the walk -----------------------------------------------------------------------------------------------------

    def _visit_waiting(self) -> None:
        while self._waiting:
            self._visit(self._waiting.popleft(), ())

    def _watch(self, owner: Any, step: str | int) -> Any:
        value = read_place(owner, step)
        self._watched.append((owner, step, value))
        return value

    def _visit(self, name: str, defining: tuple[str, ...]) -> None:
        """Add a global, after the globals that its pickle needs."""
        if name in self._visited or name in ("__name__", "__builtins__"):
            return
        self._visited.add(name)
        value = self._watch(self._script.globals, name)
        if self._script.name_of(value) == name:
            self._add_definition(name, value, (*defining, name))
        elif value is not ABSENT:
            self._add_data((name,), value)

    def _add_definition(self, name: str, value: Any, defining: tuple[str, ...]) -> None:
        key = self._script.program_id, name, self._how.pickler_class
        definition = _DEFINITIONS.get(key)
        if definition is None or not definition.is_current(self._script):
            definition = _DEFINITIONS[key] = self._pickle_definition(name, value, defining)

        for other in sorted(definition.definitions):
            self._visit(other, defining)
        self._definitions.append(
            self._variable((name,), definition.parcel, shape=definition.shape, serial=definition.serial)
        )
        self._walk((name,), value)

    def _pickle_definition(self, name: str, value: Any, defining: tuple[str, ...]) -> _Definition:
        """The definitions that are still waiting for this one go into its pickle too."""
        parcel = _attempt(value, self._how._replace(defining=defining))
        definitions = {name: value}
        if isinstance(parcel, Parcel):
            definitions |= {other: self._script.find(other) for other in self._definitions_among(parcel.names)}
        return _Definition(parcel, definitions, shape_of(value), os.urandom(4))

    def _definitions_among(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if self._script.name_of(self._script.find(name)) == name]

    def _add_data(self, place: Place, value: Any) -> None:
        snapshot = Snapshot(value)
        parcel = _attempt(value, self._how)
        if isinstance(parcel, Exception):
            self._definitions.append(self._variable(place, parcel))
            return

        if not snapshot.is_constant:
            self._changeable.append(_Changeable(value, self._how, parcel.manifest, snapshot))
        self._data.append(Datum(place, value, parcel))
        self._waiting += sorted(parcel.names)
        self._waiting += (str(partner[0]) for partner in self._sharing.partners_of(place))

    def _of_group(self, group: list[Datum]) -> Variable:
        first, *others = group
        parcel = first.parcel
        if others:
            parcel = pickled(tuple(as_variable(member.value) for member in group), self._how)
        return self._variable(
            first.place,
            parcel,
            others=tuple(member.place for member in others),
            refers_to=tuple(sorted(self._definitions_among(parcel.names))),
            serial=b"".join(map(self._sharing.serial_of, group)),
        )

    def _variable(self, place: Place, parcel: Parcel | Exception, **fields: Any) -> Variable:
        if isinstance(parcel, Exception):
            if len(place) == 1:
                self._errors.append((str(place[0]), parcel))
            return Variable(place, b"", f"it cannot be pickled ({parcel})", **fields)

        self._parcels.append(parcel)
        self._waiting += sorted(parcel.names)
        return Variable(place, msgspec.msgpack.encode(parcel.manifest), **fields)

    def _walk(self, place: Place, code: Any) -> None:
        """Add what a function or class holds, and the globals that it uses."""
        if id(code) in self._walked:
            return
        self._walked.add(id(code))

        if isinstance(code, type):
            self._waiting += filter(None, (self._script.name_of(base).partition(".")[0] for base in code.__bases__))
        elif type(code) is FunctionType and code.__globals__ is self._script.globals:
            self._waiting += sorted(global_names(code.__code__))
        if isinstance(code, type | FunctionType):
            self._sizes.append((vars(code), len(vars(code))))

        for step, is_data in _steps_of(code, self._script):
            value = self._watch(code, step)
            name = self._script.name_of(value)
            if _is_part_of(code, step, value, self._script) and (not name or name.startswith(f"{place[0]}.")):
                self._walk((*place, step), value)
            elif is_data and value is not ABSENT:
                self._add_data((*place, step), value)


def _is_module(datum: Datum) -> bool:
    return isinstance(datum.value, ModuleType) and len(datum.place) == 1


def _attempt(value: Any, how: Pickling) -> Parcel | Exception:
    try:
        return pickled(as_variable(value), how)
    except InvalidInput, OSError, MemoryError:
        raise
    except Exception as error:  # noqa: BLE001 - a user's class may raise anything; the worker's top may have the value
        return error.with_traceback(None)


def _steps_of(code: Any, script: Script) -> Iterator[tuple[str | int, bool]]:
    """Yield the places in a function, a class or a wrapper, each with whether its value is the user's to change."""
    if isinstance(code, type):
        is_plain = type(code) in (type, ABCMeta)  # a metaclass, such as that of enums, has its own use of attributes
        for name, value in list(vars(code).items()):
            if name == "__annotate_func__":  # it holds the whole class; the annotations are in the class's pickle
                continue
            is_special = name.startswith("__") or name == "_abc_impl"
            is_patched = type(value) is FunctionType and value.__globals__ is script.globals
            yield name, is_patched or (is_plain and not is_special and not hasattr(type(value), "__get__"))
    elif type(code) is FunctionType and code.__globals__ is script.globals:
        yield from ((name, True) for name in ("__defaults__", "__kwdefaults__", *vars(code)))
        if not code.__code__.co_filename.startswith("<string"):  # a dataclass's methods hold only their own helpers
            yield from ((position, True) for position in range(len(code.__closure__ or ())))
    else:
        names = ("fget", "fset", "fdel") if isinstance(code, property) else ("__wrapped__", "func")
        yield from ((name, False) for name in names)


def _is_part_of(owner: Any, step: str | int, value: Any, script: Script) -> bool:
    """Whether `value` is code that the statement of `owner` has made, so that a worker has it at the same place."""
    if value is ABSENT or isinstance(value, (*SCALARS, ModuleType)):
        return False
    if isinstance(owner, type):
        if isinstance(value, type | FunctionType):
            is_decorated = type(value) is FunctionType and "<locals>" in value.__qualname__ and bool(value.__closure__)
            return is_decorated or value.__qualname__.startswith(f"{owner.__qualname__}.")
        return hasattr(type(value), "__get__")
    if step in ("__wrapped__", "func", "fget", "fset", "fdel") or isinstance(step, int):
        return type(value) is FunctionType or hasattr(type(value), "__get__")
    return False


def with_prelude(parcel: Parcel, opcodes: bytes, needed: Iterable[Parcel], inline_bytes: int) -> Parcel:
    """Return a parcel whose pickle begins with `opcodes`, which unpickle the parcels `needed`."""
    manifest = parcel.manifest
    inline = opcodes + manifest.inline
    stream = manifest.stream
    buffers = manifest.buffers
    of_handles = manifest.of_handles
    blocks = parcel.blocks
    if stream or len(inline) > inline_bytes:
        block = OUTBOX.intern(inline)
        inline = b""
        stream = (block.part, *stream)
        blocks += (block,)

    needs_credential = parcel.needs_credential
    for other in needed:
        needs_credential |= other.needs_credential
        if other.blocks:
            buffers += other.manifest.stream + other.manifest.buffers  # behind those that the pickle itself takes
            of_handles += other.manifest.of_handles
            blocks += other.blocks
    return Parcel(Manifest(inline, stream, buffers, of_handles), blocks, needs_credential, parcel.names)


def variables_of(names: frozenset[str]) -> Variables:
    """Return the present variables for `names`, from a cache if they are unchanged. Raises as `Variables` does."""
    variables = _CACHE.get(names)
    with contextlib.suppress(RuntimeError):  # another thread changes a value
        if variables is not None and variables.is_current():
            return variables

    variables = Variables(names, Pickling(own_script()))
    if len(_CACHE) >= MAX_CACHED:
        _CACHE.clear()
    _CACHE.pop(names, None)
    if variables.is_small:
        _CACHE[names] = variables
    return variables


def put(value: Any, outbox: Outbox = OUTBOX) -> Handle:
    """Pickle a value once, for any number of calls. Raises pickling errors and InvalidInput."""
    parcel = pickled_in_parts(value, Pickling(own_script(), is_snapshot=True), outbox, inline_bytes=0)
    return Handle(variables_of(parcel.names).added_to(parcel, inline_bytes=0, only_new=True))
