"""The pickler for users' code, which calls and actors share.

A running actor loads this module when it first spawns a child, possibly after an upgrade has replaced the installation.
So this module imports only names that the previous release has too.
"""

from __future__ import annotations

import sys
from collections import ChainMap
from functools import lru_cache
from types import CodeType, FunctionType
from typing import Any

import cloudpickle

from mesos_actor.features.workers.shell.arrays import reduce_array

SCRIPT_MARK = "__mesos_actor_script__"
"""A key in the pickled globals of the functions of the submitter's script."""
MAX_CACHED_CODE = 256
"""Limit on code objects whose reduced form is kept."""
_REDUCERS: Any = cloudpickle.Pickler.dispatch_table


def _code(code: CodeType) -> tuple[Any, ...]:
    """Reduce a code object as cloudpickle does, but keep the file name for tracebacks."""
    return _reduced_code(code, id(code))


@lru_cache(MAX_CACHED_CODE)
def _reduced_code(code: CodeType, _identity: int) -> tuple[Any, ...]:
    """The identity is part of the key, because code objects from different files can be equal."""
    make, parts = _REDUCERS[CodeType](code)
    return make, tuple(code.co_filename if part == "<dynamic-code>" else part for part in parts)


class CodePickler(cloudpickle.Pickler):  # type: ignore[misc]
    """cloudpickle's pickler, which here also keeps the file names of code, and marks the functions of the script."""

    dispatch_table = ChainMap({CodeType: _code}, _REDUCERS)

    def reducer_override(self, obj: Any) -> Any:
        # Every function that is pickled by value refers to several of cloudpickle's own, which the workers have.
        # Looking them up would be a large part of the cost of `submit`.
        if type(obj) is FunctionType and obj.__globals__ is cloudpickle.dumps.__globals__ and not obj.__closure__:
            return NotImplemented

        if array := reduce_array(obj):
            return array

        reduced = super().reducer_override(obj)
        if type(obj) is FunctionType and reduced is not NotImplemented and _is_script(obj.__globals__):
            self.globals_ref[id(obj.__globals__)][SCRIPT_MARK] = True
        return reduced


def _is_script(namespace: dict[str, Any]) -> bool:
    """`__name__` does not tell: libraries such as attrs generate methods in changed copies of the script's globals."""
    return namespace is vars(sys.modules["__main__"]) or SCRIPT_MARK in namespace
