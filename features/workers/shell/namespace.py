"""A script's namespace in a worker, which lasts as long as the process.

Each call brings the **variables** of the script that it may use; variables.py collects them. A variable replaces the
process's own value only if the program has changed it. So a generator advances, and a cache fills, from call to call.
"""

import os
import pickle
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from functools import reduce
from inspect import unwrap
from itertools import pairwise
from traceback import walk_tb
from types import FunctionType, LazyImportType
from typing import Any, NamedTuple

import msgspec

from mesos_actor.features.workers.shell.classes import HASHED_TOO_EARLY
from mesos_actor.features.workers.shell.lazy_imports import catch_up
from mesos_actor.features.workers.shell.unpickling import resolve_handle
from mesos_actor.features.workers.values import Manifest

PROGRAM_ID = os.urandom(8).hex()
"""Tells this process's pickles from those of other programs."""
ABSENT = object()
"""The value of a variable that is not set."""
RECEIVED_CLASSES: set[type] = set()
"""The classes that have come by value, and whose originals the program has."""
SENT_CLASSES: set[type] = set()
"""The classes that this program has sent by value. They stay alive, because a result only refers to them."""

Place = tuple[str | int, ...]
"""A global's name, and the way from there: names of attributes, and positions of a closure's cells."""


class Variable(msgspec.Struct, frozen=True, array_like=True):
    """The program's value of a global, or of an attribute, a default or a cell of a function or class."""

    place: Place
    manifest: bytes
    """The pickled value, as a handle has it; empty if it cannot be pickled."""
    problem: str = ""
    """Why it cannot be pickled."""
    others: tuple[Place, ...] = ()
    """The other variables of its group (sharing.py). The pickle then is a tuple of all their values."""
    refers_to: tuple[str, ...] = ()
    """The definitions that the value holds. If one of them is replaced, so is the value."""
    serial: bytes = b""
    """Differs for a new object, also if its pickle is the same."""
    shape: str = ""
    """Only for a definition; see `shape_of`."""


class Script(NamedTuple):
    """The globals of a program's script, at home or in a worker."""

    program_id: str
    globals: dict[str, Any]

    def name_of(self, value: Any) -> str:
        """Return the qualified name of a **definition**: a function, class, sentinel or type alias that the script has
        under its own name. Empty for any other value."""
        if not callable(value):
            if type(value).__name__ not in ("sentinel", "TypeAliasType"):
                return ""
            name = getattr(value, "__name__", None) if value.__module__ == "__main__" else None
        elif isinstance(value, type | FunctionType):
            name = value.__qualname__ if value.__module__ == "__main__" else None
        else:  # a wrapper, such as that of `lru_cache`
            attributes = getattr(value, "__dict__", {})
            name = attributes.get("__qualname__") if attributes.get("__module__") == "__main__" else None
        return name if isinstance(name, str) and self.find(name) is value else ""

    def find(self, qualified_name: str) -> Any:
        """Return what has that name, or ABSENT."""
        first, *rest = qualified_name.split(".")
        return reduce(lambda owner, name: getattr(owner, name, ABSENT), rest, self.globals.get(first, ABSENT))


def own_script() -> Script:
    """Return the script of this process."""
    return Script(PROGRAM_ID, vars(sys.modules["__main__"]))


def shape_of(definition: Any) -> str:
    """Return the lines at which a definition's code begins. They tell whether two processes that have run one script
    mean the same definition by a name."""
    if isinstance(definition, type):
        functions = [value for value in vars(definition).values() if type(value) is FunctionType]
        own = [function for function in functions if function.__qualname__.startswith(definition.__qualname__)]
        return f"class {sorted(function.__code__.co_firstlineno for function in own)}"

    layers: list[Any] = []
    layers.append(unwrap(definition, stop=layers.append))
    return f"def {[layer.__code__.co_firstlineno if type(layer) is FunctionType else 0 for layer in layers]}"


def read_place(owner: Any, step: str | int) -> Any:
    """Return one step of a place, or ABSENT. `owner` may be the dict of the globals."""
    if type(owner) is dict:
        return owner.get(step, ABSENT)
    if isinstance(step, str):
        return vars(owner).get(step, ABSENT) if isinstance(owner, type) else getattr(owner, step, ABSENT)
    try:
        return owner.__closure__[step].cell_contents
    except AttributeError, TypeError, IndexError, ValueError:  # the last: an empty cell
        return ABSENT


def _write_place(owner: Any, step: str | int, value: Any) -> None:
    if type(owner) is dict:
        owner[step] = value
    elif isinstance(step, str):
        setattr(owner, step, value)
    else:
        owner.__closure__[step].cell_contents = value


type ShortPickle = Callable[[Any, Script, int], bytes | None]


class _Seen(NamedTuple):
    variable: Variable
    owner: Any
    loads: tuple[int, ...]


class Namespace:
    """A worker's copy of one program's script. With `short_pickle`, it compares the values that it has made itself."""

    def __init__(self, script: Script, short_pickle: ShortPickle | None = None) -> None:
        self.script = script
        self._short_pickle = short_pickle
        self.missing: dict[str, str] = {}
        """Why the process lacks some globals that the program has."""
        self._seen: dict[Place, _Seen] = {}
        self._loads = Counter[str]()
        self._pinned: set[Place] = set()
        self._table = b""
        self._lock = threading.RLock()

    def update(self, table: bytes, *, only_new: bool = False) -> None:
        """Take the encoded variables of a call. `only_new`: they may be older than those that the process has."""
        with self._lock:
            if table == self._table:
                return
            self._table = b""
            for variable in _VARIABLES.decode(table):
                if not (only_new and variable.place in self._seen):
                    self._take(variable)
            if not only_new:
                self._table = table

    def _take(self, variable: Variable) -> None:
        """Set a variable, unless the process has it already. Raises whatever its pickle raises."""
        places = (variable.place, *variable.others)
        owners = [reduce(read_place, place[:-1], self.script.globals) for place in places]
        wanted = [
            (place, owner)
            for place, owner in zip(places, owners, strict=True)
            if owner is not ABSENT and (variable.shape or place not in self._pinned)
        ]
        loads = tuple(self._loads[name] for name in variable.refers_to)
        known = [seen for place, owner in wanted if (seen := self._seen.get(place)) and seen.owner is owner]
        if len(known) == len(wanted) and all((seen.variable, seen.loads) == (variable, loads) for seen in known):
            return

        own = [read_place(owner, place[-1]) for place, owner in zip(places, owners, strict=True)]
        if not variable.manifest:
            if own[0] is ABSENT and len(variable.place) == 1:
                name = str(variable.place[0])
                self.missing[name] = "; ".join(filter(None, (variable.problem, self.missing.get(name))))
        elif any(seen.variable.others == variable.others for seen in known) or not self._is_equal(own, variable):
            found = resolve_handle(variable.manifest)
            values = dict(zip(places, found if variable.others else (found,), strict=True))
            for place, owner in wanted:
                _write_place(owner, place[-1], values[place])
            self._loads[str(variable.place[0])] += bool(variable.shape)
        self._seen |= {place: _Seen(variable, owner, loads) for place, owner in wanted}

    def _is_equal(self, own: list[Any], variable: Variable) -> bool:
        """The process's own values are better than copies: other things that the top has made may hold them."""
        if variable.shape:
            return self.script.name_of(own[0]) == variable.place[0] and shape_of(own[0]) == variable.shape

        sent = msgspec.msgpack.decode(variable.manifest, type=Manifest)
        if sent.parts or self._short_pickle is None or any(value is ABSENT for value in own):
            return False
        if LazyImportType in map(type, own):
            found = resolve_handle(variable.manifest)
            own = list(map(catch_up, own, found if variable.others else (found,)))
        return (
            self._short_pickle(tuple(own) if variable.others else own[0], self.script, len(sent.inline)) == sent.inline
        )

    def pin(self, names: Iterable[str]) -> None:
        """Let these globals belong to this process, whatever the program sends."""
        self._pinned.update((name,) for name in names if name in self.script.globals)

    def initialize(self, run: Callable[[], None]) -> None:
        """Run an initializer. The data that it uses or sets then belong to this process."""
        before = dict(self.script.globals)
        run()
        self._pinned.update(self._seen)
        self.pin(name for name, value in self.script.globals.items() if before.get(name, ABSENT) is not value)


_VARIABLES = msgspec.msgpack.Decoder(list[Variable])
_NAMESPACES: dict[str, Namespace] = {}
_adopted: list[Namespace] = []


def namespace_of(program_id: str) -> Namespace:
    """Return the namespace of a program. Any program may pass a handle to an actor, so a worker can have several."""
    if program_id not in _NAMESPACES:
        _NAMESPACES[program_id] = Namespace(Script(program_id, {"__name__": "__main__"}))
    return _NAMESPACES[program_id]


def adopt(namespace: Namespace) -> Namespace:
    """Note the namespace that has become this worker's `__main__`."""
    _NAMESPACES[namespace.script.program_id] = namespace
    _adopted[:] = [namespace]
    return namespace


def adopted() -> Namespace | None:
    """Return the namespace of the program for which this process works."""
    return _adopted[0] if _adopted else None


def explain(error: BaseException) -> None:
    """Add to a NameError why the process lacks that global, and to an error of an unpickled key why it has no hash."""
    names = [frame.f_code.co_name for frame, _ in walk_tb(error.__traceback__)]
    if isinstance(error, NameError | AttributeError) and ("unpickle", "__hash__") in pairwise(names):
        error.add_note(HASHED_TOO_EARLY)
        return

    namespace = adopted()
    if not isinstance(error, NameError) or namespace is None:
        return
    if why := namespace.missing.get(error.name or ""):
        error.add_note(f"the worker lacks the script's {error.name}: {why}. Make it in an initializer, or in the call")
    else:
        error.add_note("a worker has the globals that the call's functions name, and those of a script's top")


# -- what pickles call -------------------------------------------------------------------------------------------------


def bind(program_id: str, table: bytes, only_new: bool) -> None:
    """Give a worker the variables that the rest of the pickle may use."""
    if program_id != PROGRAM_ID:
        namespace_of(program_id).update(table, only_new=only_new)


def script_globals(program_id: str) -> dict[str, Any]:
    """Return the globals for a function of the script that comes by value."""
    return (own_script() if program_id == PROGRAM_ID else namespace_of(program_id).script).globals


def find(program_id: str, name: str) -> Any:
    """Return a global of the script, or something inside it. Raises NameError."""
    found = Script(program_id, script_globals(program_id)).find(name)
    if found is ABSENT:
        raise NameError(f"name {name!r} is not defined", name=name.partition(".")[0])
    return found


def find_or_load(name: str, pickled: bytes) -> Any:
    """Return the script's definition if this process has the script, and otherwise a copy of it."""
    namespace = adopted()
    found = namespace.script.find(name) if namespace else ABSENT
    return pickle.loads(pickled) if found is ABSENT else found  # noqa: S301 - from a parent or a child of this process


def make_class(make: Callable[..., type], arguments: tuple[Any, ...], bases: tuple[type, ...]) -> type:
    """Make a class that comes by value. What the script's `__init_subclass__` has done for it arrives as data, and that
    method's globals are not there yet."""
    scripts = {base for first in bases for base in first.__mro__ if base.__module__ == "__main__"}
    hooks = {base: vars(base)["__init_subclass__"] for base in scripts if "__init_subclass__" in vars(base)}
    for base in hooks.keys() - SENT_CLASSES:
        delattr(base, "__init_subclass__")
    try:
        return make(*arguments)
    finally:
        for base in hooks.keys() - SENT_CLASSES:
            type.__setattr__(base, "__init_subclass__", hooks[base])


def fill_class(kind: type, state: tuple[Callable[[type, Any], None], Any, bool]) -> None:
    """Set the attributes of a class that comes by value, but never those of the program's original."""
    fill, attributes, program_has_it = state
    if kind not in SENT_CLASSES:
        fill(kind, attributes)
        if program_has_it:
            RECEIVED_CLASSES.add(kind)
