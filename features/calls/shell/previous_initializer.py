"""Runs the initializer of a program of 0.7, whose workers may be of this release, and keeps what it sets up.

Each pickle of such a program has its own copy of the script's globals. After an initializer, the script's functions
share one namespace instead, and no call's pickle overwrites what the initializer has used.
"""

import pickle
from collections.abc import Callable, Iterable
from functools import partial
from types import CodeType, FunctionType
from typing import Any, BinaryIO

from mesos_actor.features.calls.shell.results import InitializerFailed
from mesos_actor.features.workers.shell.unpickling import unpickle
from mesos_actor.features.workers.values import Manifest, Part

SCRIPT_MARK = "__mesos_actor_script__"
"""A key in the pickled globals of the script's functions."""


class Initialized:
    """The state of a worker's process after its initializer has run. The initializer is the pickled call of `manifest`,
    whose parts `read` returns.
    """

    def __init__(self, manifest: Manifest, read: Callable[[Part], memoryview]) -> None:
        self._globals: dict[str, Any] = {}
        self._kept_names: frozenset[str] | None = None
        self._kept_classes: list[type] = []
        self._failure: BaseException | None = None
        try:
            function, args, _ = unpickle(manifest, read, self.load)
            function(*args)
        except BaseException as error:  # noqa: BLE001 - `load` reports it
            self._failure = error
        self._kept_names = frozenset(self._globals)

    def load(self, file: BinaryIO, buffers: Iterable[memoryview] = ()) -> Any:
        """Unpickle a call. Raises InitializerFailed, and whatever the pickle raises."""
        if self._failure is not None:
            raise InitializerFailed(f"the initializer failed: {self._failure!r}") from self._failure
        unpickler = _Unpickler(file, buffers=buffers)
        unpickler.wrappers = {
            "_make_function": self._make_function,
            "_function_setstate": self._fill_function,
            "_class_setstate": self._fill_class,
        }
        return unpickler.load()

    def _make_function(self, make: Any, code: CodeType, namespace: dict[str, Any], *rest: Any) -> Any:
        if SCRIPT_MARK in namespace:
            self._globals.update(namespace)
            namespace = self._globals
        return make(code, namespace, *rest)

    def _fill_function(self, fill: Any, function: FunctionType, state: Any) -> None:
        if function.__globals__ is self._globals and self._kept_names:
            sent = state[1]["__globals__"]
            for name in self._kept_names.intersection(sent):
                del sent[name]
        fill(function, state)

    def _fill_class(self, fill: Any, kind: type, state: Any) -> None:
        if kind not in self._kept_classes:
            fill(kind, state)
            if self._kept_names is None:
                self._kept_classes.append(kind)


class _Unpickler(pickle.Unpickler):
    """Wraps functions of cloudpickle. Their names are private, but stable, because stored pickles contain them."""

    wrappers: dict[str, Any]

    def find_class(self, module: str, name: str, /) -> Any:
        found = super().find_class(module, name)
        is_wrapped = name in self.wrappers and module.startswith("cloudpickle.")
        return partial(self.wrappers[name], found) if is_wrapped else found
