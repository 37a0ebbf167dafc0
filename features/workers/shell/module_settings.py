"""Carries what a program has changed in its own modules, as by `settings.THRESHOLD = 0.9` or `config.load(arguments)`.

A worker imports those modules anew. What a module computes at its import, such as its own path or a device, is right
for each host. So only a variable travels that begins as a constant, and no longer has that value.
"""

from __future__ import annotations

import ast
import contextlib
import pickle
import sys
from collections import Counter
from collections.abc import Iterator
from enum import Enum
from functools import cache, reduce
from importlib import import_module
from importlib.util import decode_source
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from mesos_actor.features.job_client.shell_variables import looks_like_credential
from mesos_actor.features.workers.shell.modules import MAX_LOOKED_AT, is_own_module, parse
from mesos_actor.features.workers.shell.namespace import ABSENT, Script, own_script, read_place
from mesos_actor.features.workers.shell.parcels import short_pickle
from mesos_actor.features.workers.shell.script import bound_names

MAX_SETTING_BYTES = 64 << 10
"""Limit on one variable. A larger one is a cache or a model, which each process makes for itself."""
_UNKNOWN = object()


class Setting(NamedTuple):
    """A variable of a module, or of one of its classes, with the program's pickled value."""

    module: str
    place: tuple[str, ...]
    pickled: bytes


def used_modules() -> list[ModuleType]:
    """Return the program's own modules that its script holds, or holds something of, and those that they hold."""
    found: dict[str, ModuleType] = {}
    namespaces = [own_script().globals]
    for namespace in namespaces:
        for value in list(namespace.values()):
            owner = value if isinstance(value, type) or hasattr(type(value), "__get__") else type(value)
            name = value.__name__ if type(value) is ModuleType else getattr(owner, "__module__", None)
            module = sys.modules.get(name) if isinstance(name, str) and name != "__main__" else None
            if (
                module is not None
                and module.__name__ not in found
                and len(found) < MAX_LOOKED_AT
                and is_own_module(module)
            ):
                found[module.__name__] = module
                namespaces.append(vars(module))
    return list(found.values())


@cache
def source_of(module: ModuleType) -> str:
    """Return a module's source as it was when it was first asked for; empty if there is none."""
    file = Path(module.__file__ or "")
    try:
        return decode_source(file.read_bytes()) if file.suffix == ".py" else ""
    except (OSError, SyntaxError, ValueError):
        return ""


@cache
def _first_values(module: ModuleType) -> dict[tuple[str, ...], Any]:
    """Return the variables that begin as a constant, each with that constant, or with _UNKNOWN if a class is called."""
    try:
        tree = parse(source_of(module))
    except (SyntaxError, ValueError):  # it has been edited since its import
        return {}
    declared = {(name,) for node in ast.walk(tree) if isinstance(node, ast.Global) for name in node.names}
    at_import = {(name,) for name in bound_names(tree)}
    return dict.fromkeys(sorted(declared - at_import), _UNKNOWN) | dict(_constants_in(tree.body, ()))


def _constants_in(body: list[ast.stmt], owner: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any]]:
    counts = Counter(name for node in body for name in bound_names(node))
    for node in body:
        match node:
            case ast.ClassDef(name=name, body=inner) if counts[name] == 1:
                yield from _constants_in(inner, (*owner, name))
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), value=ast.expr() as value):
                if counts[name] == 1 and not name.startswith("__") and (first := _constant(value)) is not ABSENT:
                    yield (*owner, name), first


def _constant(node: ast.expr) -> Any:
    match node:
        case ast.Call(ast.Name(name) | ast.Attribute(ast.Name(), name), arguments, keywords):
            is_container = name in ("dict", "list", "set", "defaultdict", "deque") or name[0].isupper()
            parts = [*arguments, *(keyword.value for keyword in keywords)]
            is_fixed = all(_constant(part) is not ABSENT or ast.unparse(part) in ("list", "int") for part in parts)
            return _UNKNOWN if is_container and is_fixed and name not in ("Random", "RandomState") else ABSENT
    try:
        return ast.literal_eval(node)
    except (ValueError, TypeError):
        return ABSENT


def read_module_settings(modules: list[ModuleType]) -> list[Setting]:
    """Return the variables of these modules that may have changed since their import."""
    script = own_script()
    settings = []
    for module in modules:
        for place, first in _first_values(module).items():
            owner = reduce(read_place, place[:-1], vars(module))
            if type(owner) not in (dict, type) or looks_like_credential(place[-1]):
                continue
            value = read_place(owner, place[-1])
            if value is ABSENT or (first is not _UNKNOWN and type(value) is type(first) and _is_equal(value, first)):
                continue
            if pickled := short_pickle(value, script, (), MAX_SETTING_BYTES):
                settings.append(Setting(module.__name__, place, pickled))
    return settings


def _is_equal(first: Any, second: Any) -> bool:
    try:
        return bool(first == second)
    except (ValueError, TypeError, RuntimeError):  # it holds an array
        return False


class ModuleSettings:
    """Gives a worker's modules the program's settings, each as soon as the module is imported."""

    def __init__(self, settings: list[Setting], script: Script) -> None:
        self._waiting = settings
        self._script = script

    def apply(self) -> None:
        """Set the variables of the modules that are imported by now."""
        if not self._waiting:
            return
        ready = [setting for setting in self._waiting if setting.module in sys.modules]
        self._waiting = [setting for setting in self._waiting if setting.module not in sys.modules]
        for setting in ready:
            owner = reduce(read_place, setting.place[:-1], vars(import_module(setting.module)))
            own = read_place(owner, setting.place[-1])
            if own is ABSENT or short_pickle(own, self._script, (), len(setting.pickled)) != setting.pickled:
                # A value of a class that only the script has stays at home if no call has brought that class.
                with contextlib.suppress(NameError):
                    _replace(owner, setting.place[-1], own, pickle.loads(setting.pickled))  # noqa: S301 - the program's


def _is_plain(value: Any) -> bool:
    """Whether an object is its attributes, as one of the program's own classes or a `Namespace` is."""
    is_record = is_own_module(sys.modules.get(type(value).__module__)) or type(value).__name__.endswith("Namespace")
    return is_record and hasattr(value, "__dict__") and not isinstance(value, Enum)


def _replace(owner: Any, name: str, own: Any, value: Any) -> None:
    """Change a container or an object in place, because other modules may have imported it by name."""
    if type(own) is type(value) and isinstance(own, dict | set):
        own.clear()
        own.update(value)
    elif type(own) is type(value) and isinstance(own, list):
        own[:] = value
    elif type(own) is type(value) and _is_plain(value):
        vars(own).update(vars(value))
    elif isinstance(owner, dict):
        owner[name] = value
    else:
        setattr(owner, name, value)
