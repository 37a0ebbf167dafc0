"""Pickles an actor's class for workers: by name if they can import it, and otherwise by value."""

from __future__ import annotations

import contextlib
import io
import pickle
import re
import sys
import threading
import zipfile
from pathlib import Path
from types import FunctionType
from typing import Any

import cloudpickle
import msgspec

from mesos_actor.features.user_actors.api import Actor, Ref
from mesos_actor.features.user_actors.frames import MAX_RECORD_BYTES, Code
from mesos_actor.features.workers.shell.code_pickler import CodePickler
from mesos_actor.features.workers.shell.modules import is_installed
from mesos_actor.protocol.errors import InvalidInput

_NAMES = re.compile(r"[^\W\d]\w*").findall
_REGISTRY_LOCK = threading.Lock()


class _Pickler(CodePickler):
    """Collects the names in postponed annotations. cloudpickle leaves them out, because no code refers to them."""

    def __init__(self, file: io.BytesIO, by_value: set[str]) -> None:
        super().__init__(file, protocol=5)
        self.annotated: list[tuple[Any, dict[str, Any]]] = []
        self._by_value = by_value

    def reducer_override(self, obj: Any) -> Any:
        if isinstance(obj, Ref):  # its calls would bypass the turn's commit
            raise TypeError(f"{obj!r} cannot be pickled")
        if isinstance(obj, type | FunctionType) and self._is_by_value(obj.__module__):
            if isinstance(obj, type) and issubclass(obj, msgspec.Struct):
                fix = "define it in a module beside the script, or make it a dataclass"
                raise InvalidInput(f"{obj.__name__}: a msgspec.Struct of {obj.__module__} cannot be sent; {fix}")
            # Code from `exec` has globals that are not those of the module that it names.
            module = sys.modules.get(obj.__module__)
            scope = obj.__globals__ if isinstance(obj, FunctionType) else getattr(module, "__dict__", {})
            words = _NAMES(" ".join(map(str, getattr(obj, "__annotations__", {}).values())))
            if names := {word: scope[word] for word in words if word in scope and word != "__main__"}:
                self.annotated.append((obj, names))
        reduced = super().reducer_override(obj)
        if isinstance(obj, type) and isinstance(reduced, tuple) and reduced[2:] and isinstance(reduced[2], tuple):
            reduced[2][0].pop("__msgspec_cache__", None)  # msgspec keeps an unpicklable object in each class it decodes
        return reduced

    def _is_by_value(self, module: str) -> bool:
        return module in self._by_value or module not in sys.modules


def pack(kind: type[Actor], archive: bytes, cwd: bytes) -> bytes:
    """Return an encoded `Code`, for workers that have the modules in the zip file `archive`. Raises InvalidInput."""
    files = zipfile.ZipFile(io.BytesIO(archive)).namelist() if archive else []
    return _code(kind, files, cwd)


def pack_child(kind: type[Actor], parent: bytes, modules: Path | None) -> bytes:
    """Like `pack`, in the worker of the `parent`'s code, which has the directory `modules`."""
    code = msgspec.msgpack.decode(parent, type=Code)
    files = [str(path.relative_to(modules)) for path in modules.rglob("*.py")] if modules else []
    return _code(kind, files, code.cwd)


def _code(kind: type[Actor], files: list[str], cwd: bytes) -> bytes:
    module = sys.modules.get(kind.__module__)
    file = io.BytesIO()
    with _REGISTRY_LOCK, contextlib.ExitStack() as registered:
        by_value = {"__main__", *cloudpickle.list_registry_pickle_by_value()}
        if module is not None and kind.__module__ not in by_value and not _is_importable(module, files):
            by_value.add(kind.__module__)
            cloudpickle.register_pickle_by_value(module)
            registered.callback(cloudpickle.unregister_pickle_by_value, module)
        pickler = _Pickler(file, by_value)
        try:
            pickler.dump(kind)
            while pickler.annotated:
                annotated, pickler.annotated = pickler.annotated, []
                pickler.dump(annotated)
            pickler.dump([])
        except (pickle.PicklingError, TypeError) as error:
            fix = "pass references as arguments, and create locks, files and connections in the actor"
            raise InvalidInput(f"{kind.__name__}: uses a global that cannot be sent ({error}); {fix}") from None
    code = msgspec.msgpack.encode(Code((sys.version_info[0], sys.version_info[1]), b"", file.getvalue(), cwd))
    if len(code) > MAX_RECORD_BYTES:
        raise InvalidInput(
            f"{kind.__name__}: has {len(code)} bytes with its globals, and at most "
            f"{MAX_RECORD_BYTES} are stored; define the class in a module beside the script, or load data in the actor"
        )
    return code


def _is_importable(module: Any, files: list[str]) -> bool:
    """Whether the module is among the sent `files`, or installed here and thus presumably on the agents."""
    if module.__name__ == "builtins" or is_installed(getattr(module, "__file__", None) or ""):
        return True
    stem = module.__name__.replace(".", "/")
    return f"{stem}.py" in files or f"{stem}/__init__.py" in files
