"""The picklers for users' code: towards a worker, and back.

What a script has defined goes by name, and so does what a library exports. Any other function goes by value, but
without the script's globals, which travel as variables; see namespace.py.
"""

import contextlib
import dis
import functools
import random
import re
import sys
import threading
from collections import ChainMap
from collections.abc import Collection
from functools import cache, lru_cache
from importlib import import_module
from types import BuiltinMethodType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

import cloudpickle

from mesos_actor.features.workers.shell.arrays import Reduced, reduce_array
from mesos_actor.features.workers.shell.classes import (
    Attributes,
    Fill,
    in_stages,
    prepare_empty_class,
    split_attributes,
)
from mesos_actor.features.workers.shell.deferred import DeferringPickler, reduce_deferred
from mesos_actor.features.workers.shell.namespace import (
    PROGRAM_ID,
    RECEIVED_CLASSES,
    SENT_CLASSES,
    Script,
    adopted,
    fill_class,
    find,
    make_class,
    script_globals,
)

MAX_CACHED_CODE = 8_192
"""Limit on code objects whose reduced form and names are kept."""
_REDUCERS: Any = cloudpickle.Pickler.dispatch_table
_GLOBAL_ACCESS = frozenset({"LOAD_GLOBAL", "STORE_GLOBAL", "DELETE_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"})
_IN_QUERIES = re.compile(r"@(\w+)").findall
"""pandas looks up `@name` in its caller's globals."""
_CACHED_FUNCTION = type(cache(len))


def _code(code: CodeType) -> tuple[Any, ...]:
    """Reduce a code object as cloudpickle does, but keep the file name for tracebacks."""
    return _reduced_code(code, id(code))


@lru_cache(MAX_CACHED_CODE)
def _reduced_code(code: CodeType, _identity: int) -> tuple[Any, ...]:
    """The identity is part of the key, because code objects from different files can be equal."""
    make, parts = _REDUCERS[CodeType](code)
    return make, tuple(code.co_filename if part == "<dynamic-code>" else part for part in parts)


@lru_cache(MAX_CACHED_CODE)
def global_names(code: CodeType) -> frozenset[str]:
    """Return the globals that a function and its nested functions may use."""
    names = {step.argval for step in dis.get_instructions(code) if step.opname in _GLOBAL_ACCESS}
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names |= global_names(constant)
        elif isinstance(constant, str) and {"query", "eval"} & set(code.co_names):
            names.update(_IN_QUERIES(constant))
    return frozenset(names)


def find_export(module: str, name: str) -> Any:
    """Return what a library exports. Pickles call this."""
    return getattr(import_module(module), name)


def _packages_of(kind: type) -> list[ModuleType]:
    """The module of a library's class, and the packages above it."""
    parts = str(kind.__module__).split(".")
    names = [] if parts[0] in ("__main__", "builtins") else [".".join(parts[:end]) for end in range(len(parts), 0, -1)]
    return [sys.modules[name] for name in names if sys.modules.get(name)]


@lru_cache(MAX_CACHED_CODE)
def _exported_instances(kind: type) -> dict[int, tuple[str, str, Any]]:
    packages = _packages_of(kind)
    attributes = ((package.__name__, *item) for package in packages for item in list(vars(package).items()))
    return {id(value): (module, name, value) for module, name, value in attributes if type(value) is kind}


def export_of(value: Any) -> tuple[str, str] | None:
    """Return the module and the name of an instance that its class's own package exports, such as `os.environ`."""
    found = _exported_instances(type(value)).get(id(value))  # type: ignore[arg-type]
    return None if found is None else found[:2]


def _reduce_library_state(value: Any) -> Reduced:
    """Reduce what stands for the state of a library in its process. A copy would be another thing."""
    kind = type(value)
    if kind in (MethodType, BuiltinMethodType) or kind.__name__ == "cython_function_or_method":
        # `random.random` is a method of a hidden generator.
        name = getattr(value, "__name__", "")
        for module in _packages_of(type(getattr(value, "__self__", None))):
            if vars(module).get(name) is value:
                return find_export, (module.__name__, name)
    elif kind.__module__ == "multiprocessing.managers" and hasattr(value, "_token"):
        raise TypeError("a proxy of a multiprocessing Manager works only on the manager's host; use an actor")
    elif kind is random.SystemRandom:
        return kind, ()
    elif kind.__basicsize__ <= _Sentinel.__basicsize__ and (export := export_of(value)):
        return None if getattr(value, "__dict__", None) != {} else (find_export, export)
    return None


class _Sentinel:
    """An instance of a class like this one has no state outside its `__dict__`."""


def _cache_again(parameters: dict[str, Any], function: FunctionType) -> Any:
    return lru_cache(**parameters)(function)


def _reduce_cached(wrapper: Any) -> Reduced:
    """Each process has a cache of its own."""
    if getattr(wrapper, "__module__", None) != "__main__" and "<locals>" not in wrapper.__qualname__:
        return None
    return _cache_again, (wrapper.cache_parameters(), wrapper.__wrapped__)


def _dispatch_again(registry: dict[type, Any]) -> Any:
    dispatcher = functools.singledispatch(registry[object])
    for kind, function in registry.items():
        dispatcher.register(kind, function)
    return dispatcher


def _new_lock(is_reentrant: bool) -> Any:
    return threading.RLock() if is_reentrant else threading.Lock()


LOCKS = {type(threading.Lock()): False, type(threading.RLock()): True}
"""The classes of locks, each with whether it is reentrant."""


class ScriptGlobals(NamedTuple):
    """Stands for the script's globals in a function that is pickled by value."""

    program_id: str


class CodePickler(DeferringPickler):
    """The pickler for what goes to a worker."""

    dispatch_table = ChainMap({CodeType: _code}, _REDUCERS)
    #: The script whose variables travel beside the pickle. Any other function takes its globals along.
    script = Script(PROGRAM_ID, {})
    #: The definitions that go by value.
    defining: Collection[str] = ()
    #: Whether the value is one of the script's variables, whose locks belong to their process.
    is_variable = False
    #: Whether a function that goes by value takes a copy of its globals along.
    is_snapshot = False

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.names: set[str] = set()
        """The globals of the script that the pickle needs, and does not have."""

    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        # Every function that is pickled by value refers to several of cloudpickle's own, which the workers have.
        # Looking them up would be a large part of the cost of `submit`.
        if kind is FunctionType and obj.__globals__ is cloudpickle.dumps.__globals__ and not obj.__closure__:
            return NotImplemented
        if array := reduce_array(obj):
            return array

        script = self.script
        if (name := script.name_of(obj)) and (first := name.partition(".")[0]) not in self.defining:
            self.names.add(first)
            return find, (script.program_id, name)
        if isinstance(obj, type):
            return self._reduce_class(obj, script)
        if kind is FunctionType:
            return self._reduce_function(obj, script)
        if kind is ScriptGlobals:
            return script_globals, tuple(obj)
        if self.is_variable and kind in LOCKS:
            return _new_lock, (LOCKS[kind],)
        reduce = _reduce_cached if kind is _CACHED_FUNCTION else _reduce_library_state
        return reduce_deferred(obj) or reduce(obj) or NotImplemented

    def _reduce_function(self, function: FunctionType, script: Script) -> Any:
        reduced = super().reducer_override(function)
        if reduced is not NotImplemented and function.__globals__ is vars(functools) and "registry" in vars(function):
            return _dispatch_again, (dict(vars(function)["registry"]),)
        # `__name__` does not tell: libraries such as attrs generate methods in changed copies of the script's globals.
        if reduced is NotImplemented or function.__globals__ is not script.globals or self.is_snapshot:
            return reduced

        make, (code, _, *arguments), state, *rest = reduced
        state[1]["__globals__"] = {}
        self.names |= global_names(code)
        return make, (code, ScriptGlobals(script.program_id), *arguments), state, *rest

    def _reduce_class(self, kind: type, script: Script) -> Any:
        _import_module_of(kind)
        reduced = super().reducer_override(kind)
        if reduced is NotImplemented or len(reduced) == 2:
            return reduced

        make, arguments, (attributes, _), *_, fill = reduced
        attributes.pop("__msgspec_cache__", None)  # msgspec keeps an unpicklable object in each class it decodes
        prepare_empty_class(kind, arguments, attributes)
        is_home = script.program_id == PROGRAM_ID
        if is_home:
            SENT_CLASSES.add(kind)
        states = [(*stage, is_home or kind in RECEIVED_CLASSES) for stage in self.stages_of(kind, fill, attributes)]
        return (
            make_class,
            (make, arguments, kind.__bases__),
            in_stages(kind, fill_class, states),
            None,
            None,
            fill_class,
        )

    def stages_of(self, kind: type, fill: Fill, attributes: Attributes) -> list[tuple[Fill, Any]]:
        """Return the functions that fill a class, each with its state. `fill` is cloudpickle's."""
        return [(fill, (stage, {})) for stage in split_attributes(attributes)]


def _import_module_of(kind: type) -> None:
    """As pickle does. cloudpickle would copy a library's class whose module is not imported yet, such as a recarray."""
    if isinstance(kind.__module__, str) and kind.__module__.partition(".")[0] in sys.modules:
        with contextlib.suppress(ImportError):
            import_module(kind.__module__)


class ResultPickler(DeferringPickler):
    """The pickler for what returns to the program. What came from there goes back as a reference."""

    def reducer_override(self, obj: Any) -> Any:
        if array := reduce_array(obj):
            return array
        namespace = adopted()
        if namespace is not None and namespace.script.name_of(obj):
            return NotImplemented
        if not isinstance(obj, type):
            return super().reducer_override(obj)

        _import_module_of(obj)
        reduced = super().reducer_override(obj)
        if reduced is NotImplemented or len(reduced) == 2:
            return reduced

        make, arguments, (attributes, _), *_, fill = reduced
        if obj in RECEIVED_CLASSES:
            # cloudpickle finds the original by an id in the arguments, and would then overwrite all of its attributes.
            return make, arguments
        prepare_empty_class(obj, arguments, attributes)
        states: list[Any] = [(stage, {}) for stage in split_attributes(attributes)]
        return make, arguments, in_stages(obj, fill, states), None, None, fill
