"""Tells whether a value would still be pickled as before, at a fraction of the cost of pickling it."""

import sys
from functools import partial
from operator import attrgetter, is_
from types import (
    BuiltinFunctionType,
    CellType,
    CodeType,
    FunctionType,
    GenericAlias,
    LazyImportType,
    ModuleType,
    UnionType,
)
from typing import Any

import cloudpickle

from mesos_actor.features.workers.shell.code_pickler import export_of, global_names
from mesos_actor.features.workers.shell.lazy_imports import late_annotations
from mesos_actor.features.workers.shell.namespace import own_script
from mesos_actor.features.workers.values import SCALARS

MAX_OBJECTS = 200
"""Limit on the objects that a snapshot examines. A value that refers to more is pickled for every call."""
_ABSENT = object()
_UNREADABLE = (ValueError, RuntimeError)
"""The errors that mean that a function's state cannot be read. Raised by an empty cell, and a change by another
thread.
"""
_ATTRIBUTES = attrgetter(
    *("__code__", "__name__", "__qualname__", "__module__", "__doc__"),
    *("__defaults__", "__kwdefaults__", "__dict__"),
)


class Snapshot:
    """A record of every mutable place that the pickler reads for `value`, which shows whether a cached pickle of the
    value is still valid.

    Covers functions, partials, scalars, built-in containers, and objects that are pickled by name. With any other
    object, such as an instance, the snapshot is not `complete`.
    """

    def __init__(self, value: Any) -> None:
        self._script = own_script()
        self._by_value: set[str] = cloudpickle.list_registry_pickle_by_value()
        self._functions: list[FunctionType] = []
        self._annotated: list[FunctionType] = []
        self._variables: list[tuple[dict[str, Any], str]] = []
        self._cells: list[CellType] = []
        self._collections: list[Any] = []
        self._seen: dict[int, Any] = {}
        try:
            self.complete = self._watch(value)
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

    @property
    def is_constant(self) -> bool:
        """Whether the value has no place that could change."""
        return self.complete and not self._content

    def _read(self) -> list[Any]:
        content: list[Any] = []
        for function in self._functions:
            content += _ATTRIBUTES(function)
        for function in self._annotated:
            content.append(function.__annotations__)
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
        if kind in SCALARS or kind in (CodeType, LazyImportType, object, range):
            return []
        if name := self._script.name_of(value):
            self._variables.append((self._script.globals, name.partition(".")[0]))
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
        if kind is FunctionType:
            return self._function_parts(value)
        return [] if getattr(value, "__dict__", None) == {} and export_of(value) else None

    def _is_importable(self, value: object) -> bool:
        """Whether `value` is a module that cloudpickle refers to by name."""
        if type(value) is not ModuleType or sys.modules.get(name := getattr(value, "__name__", "")) is not value:
            return False
        return not any(f"{name}.".startswith(f"{package}.") for package in self._by_value)

    def _function_parts(self, function: FunctionType) -> list[Any]:
        names = () if function.__globals__ is self._script.globals else global_names(function.__code__)
        cells = function.__closure__ or ()
        self._functions.append(function)
        self._variables += [(function.__globals__, name) for name in names]
        self._cells += cells
        parts = [*_ATTRIBUTES(function), *map(function.__globals__.get, names), *(cell.cell_contents for cell in cells)]
        if evaluator := late_annotations(function):
            return [*parts, evaluator]
        self._annotated.append(function)
        return [*parts, function.__annotations__]
