"""Carries what a program has changed in its own modules, as by `settings.THRESHOLD = 0.9` or `config.load(arguments)`.

A worker imports those modules anew, and then takes the program's small values where its own differ. It keeps what
describes its host, such as a module's path, a device or the number of cores.
"""

import ast
import contextlib
import os
import pickle
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum
from functools import cache, reduce
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import decode_source
from itertools import accumulate
from pathlib import Path
from types import LazyImportType, ModuleType
from typing import Any, NamedTuple

from mesos_actor.features.job_client.shell_variables import holds_credential
from mesos_actor.features.workers.shell.lazy_imports import catch_up, declaration_of
from mesos_actor.features.workers.shell.modules import MAX_LOOKED_AT, is_own_module, parse
from mesos_actor.features.workers.shell.namespace import ABSENT, Script, own_script, read_place
from mesos_actor.features.workers.shell.parcels import short_pickle
from mesos_actor.features.workers.shell.script import GENERATORS, bound_names

MAX_SETTING_BYTES = 64 << 10
"""Limit on one variable. A larger one is a cache or a model, which each process makes for itself."""
_DESCRIBES_HOST = re.compile(
    r"__file__|__path__|resources|cwd|getcwd|home|expanduser|tempfile|platform|gethostname|uname|getpid|uuid\d?|which"
    r"|executable|cpu_count|sched_getaffinity|psutil|cuda|mps|\w*devices|device_count|getpass|keyring|netrc"
).fullmatch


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
        for name in (name for value in list(namespace.values()) for name in _modules_behind(value)):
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


def _modules_behind(value: Any) -> Iterable[object]:
    if type(value) is LazyImportType:  # its module may have been imported in another way
        return accumulate(declaration_of(value).imported.split("."), "{}.{}".format)
    owner = value if isinstance(value, type) or hasattr(type(value), "__get__") else type(value)
    return [value.__name__ if type(value) is ModuleType else getattr(owner, "__module__", None)]


@cache
def source_of(module: ModuleType) -> str:
    """Return a module's source as it was when it was first asked for; empty if there is none."""
    return read_source(Path(module.__file__ or ""))


def read_source(file: Path) -> str:
    """Return the text of a Python file; empty if there is none."""
    try:
        return decode_source(file.read_bytes()) if file.suffix == ".py" else ""
    except OSError, SyntaxError, ValueError:
        return ""


class _Analysis(NamedTuple):
    literals: dict[tuple[str, ...], Any]
    """The variables that are set once, to a literal."""
    of_the_host: set[str]


@cache
def _analyse(module: ModuleType) -> _Analysis:
    try:
        tree = parse(source_of(module))
    except SyntaxError, ValueError:  # it has been edited since its import
        tree = ast.Module([], [])

    of_the_host: set[str] = set()
    for node in _statements_in(tree.body):
        words = {str(getattr(part, "id", None) or getattr(part, "attr", "")) for part in ast.walk(node)}
        if not words.isdisjoint(of_the_host) or any(map(_DESCRIBES_HOST, words)) or _makes_own_generator(node):
            of_the_host |= bound_names(node)
    return _Analysis(dict(_literals_in(tree.body, ())), of_the_host)


def _statements_in(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    for node in body:
        if isinstance(node, ast.ClassDef):
            yield from _statements_in(node.body)
        elif not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Import | ast.ImportFrom):
            yield node


def _makes_own_generator(node: ast.stmt) -> bool:
    match getattr(node, "value", None):
        case ast.Call(ast.Name(maker) | ast.Attribute(attr=maker), [], []):
            return maker in GENERATORS
    return False


def _literals_in(body: list[ast.stmt], owner: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any]]:
    counts = Counter(name for node in body for name in bound_names(node))
    for node in body:
        match node:
            case ast.ClassDef(name=name, body=inner):
                yield from _literals_in(inner, (*owner, name))
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), value=ast.expr() as value):
                with contextlib.suppress(ValueError, TypeError):  # it is no literal
                    yield from [((*owner, name), ast.literal_eval(value))] if counts[name] == 1 else []


def _data_of(module: ModuleType) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield the variables of a module, and those of its plain classes."""
    for name, value in list(vars(module).items()):
        if type(value) is type and value.__module__ == module.__name__:
            attributes = ((key, inner) for key, inner in list(vars(value).items()) if not key.startswith("__"))
            yield from (((name, key), inner) for key, inner in attributes if not hasattr(type(inner), "__get__"))
        elif not (name.startswith("__") or callable(value) or isinstance(value, ModuleType | LazyImportType)):
            yield (name,), value


def read_module_settings(modules: list[ModuleType]) -> list[Setting]:
    """Return the variables of these modules that a worker's import may give other values."""
    script = own_script()
    # Another module may have imported such a variable by its name.
    of_the_host = {name for module in modules for name in _analyse(module).of_the_host}
    settings = []
    for module in modules:
        literals = _analyse(module).literals
        for place, value in _data_of(module):
            first = literals.get(place, ABSENT)
            if place[-1] in of_the_host or (type(value) is type(first) and _is_equal(value, first)):
                continue
            pickled = short_pickle(value, script, MAX_SETTING_BYTES)
            if pickled and not holds_credential(place[-1], pickled, os.environ):
                settings.append(Setting(module.__name__, place, pickled))
    return settings


def _is_equal(first: Any, second: Any) -> bool:
    try:
        return bool(first == second)
    except ValueError, TypeError, RuntimeError:  # it holds an array
        return False


class ModuleSettings:
    """Gives a worker's modules the program's settings, each as soon as the module is imported.

    For that, it is one of the finders of `sys.meta_path`.
    """

    def __init__(self, settings: list[Setting], script: Script) -> None:
        self._waiting = settings
        self._script = script
        if any(setting.module not in sys.modules for setting in settings):
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Sequence[str] | None, _target: object = None) -> ModuleSpec | None:
        """Return a spec that applies the module's settings, or leave the module to the other finders."""
        spec = PathFinder.find_spec(name, path) if any(setting.module == name for setting in self._waiting) else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        execute = spec.loader.exec_module

        def execute_and_apply(module: ModuleType) -> None:
            execute(module)
            self.apply(name)

        spec.loader.exec_module = execute_and_apply  # type: ignore[method-assign]
        return spec

    def apply(self, only: str = "") -> None:
        """Set the variables of the modules that are imported by now, or `only` of that one."""
        waiting, self._waiting = self._waiting, []  # a value's pickle may import a further module
        left = [setting for setting in waiting if only not in ("", setting.module) or not self._set(setting)]
        self._waiting = left

    def _set(self, setting: Setting) -> bool:
        if setting.module not in sys.modules:
            return False
        owner = reduce(read_place, setting.place[:-1], vars(sys.modules[setting.module]))
        own = read_place(owner, setting.place[-1])
        if own is ABSENT or short_pickle(own, self._script, len(setting.pickled)) != setting.pickled:
            try:
                value = pickle.loads(setting.pickled)  # noqa: S301 - the program's
                _replace(owner, setting.place[-1], catch_up(own, value), value)
            except NameError:  # it holds a definition of the script, which no call has brought yet
                return False
        return True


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
