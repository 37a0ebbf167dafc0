"""Collects the source of an actor's class and of the user's code that it reaches, in a form that no Python changes.

Imports are followed by reading (own_files.py), whether they are eager, lazy or resolved. Comments and layout are left
out, and so are the files and lines where the code is.
"""

import ast
import sys
from collections.abc import Iterator
from functools import cache, lru_cache
from inspect import getattr_static
from itertools import accumulate
from types import CodeType, FunctionType, LazyImportType, ModuleType
from typing import Any

from mesos_actor.features.user_actors.fingerprints import names_in, own_parts
from mesos_actor.features.user_actors.shell.function_sources import SOURCES, NoSource, find_source, parse_function
from mesos_actor.features.user_actors.shell.generated_methods import is_generated
from mesos_actor.features.user_actors.shell.own_files import (
    Import,
    OwnFile,
    file_of,
    find_file,
    imports_of,
    own_submodules,
)
from mesos_actor.features.workers.shell.lazy_imports import declaration_of

_SEEN_UNRESOLVED: set[tuple[str, str]] = set()
"""The module and the name of each lazy import that was met unresolved. A notebook has no file that could tell later."""


class CodeTexts:
    """The texts of the code that a class reaches."""

    def __init__(self, kind: type) -> None:
        self.parts = own_parts(kind, lambda scope, name: bool(_imports_behind(scope, name)))
        """The functions and classes that are reached without passing an import."""
        self.texts: set[str] = set()
        self.is_complete = True
        """Whether all the `parts` have a source."""
        self._wanted: list[tuple[OwnFile, str]] = []
        self._attributes: set[str] = set()
        self._modules: set[str] = set()
        self._followed: set[Import] = set()
        self._find_file = cache(find_file)

        for part in self.parts:
            if isinstance(part, type):
                self._add_class(part)
            elif isinstance(part, FunctionType) and not is_generated(part):
                self._add_function(part)
        self._read_wanted()

    def _add_class(self, kind: type) -> None:
        fields = list(vars(kind).get("__dataclass_fields__", ()))
        if issubclass(kind, tuple):
            fields += vars(kind).get("_fields", ())
        self.texts.add(repr((kind.__name__, [base.__name__ for base in kind.__bases__], fields)))

        file = file_of(getattr(sys.modules.get(kind.__module__), "__dict__", {}))
        if file is not None and "<locals>" not in kind.__qualname__:
            self._wanted.append((file, kind.__qualname__.partition(".")[0]))

    def _add_function(self, function: FunctionType) -> None:
        code = function.__code__
        file = file_of(function.__globals__)
        outermost = code.co_qualname.partition(".")[0]
        is_named = file is not None and code.co_filename == file.path and "<" not in code.co_qualname
        if file is not None and is_named and file.bindings_of(outermost):
            self._wanted.append((file, outermost))
            return

        try:
            node = _tree_of(function, code)
        except NoSource:
            self.is_complete = False
            names = names_in(code)
            self._attributes |= names
        else:
            self.texts.add(code.co_qualname)
            names = self._add_text(node, file.package if file else "")

        if file is not None:
            self._wanted += ((file, name) for name in names)
            return
        for name in names & function.__globals__.keys():
            for imported in _imports_behind(function.__globals__, name):
                # Once it is resolved, nothing in a notebook tells an imported constant from the notebook's own.
                if not _is_assigned(imported):
                    self._follow(imported)

    def _add_text(self, statement: ast.AST, package: str) -> set[str]:
        """Return the names that the statement uses."""
        text, names, attributes, imports = _contents_of(statement, package)
        self.texts.add(text)
        self._attributes |= attributes
        for imported in imports:
            self._follow(imported)
        return set(names)

    def _follow(self, imported: Import) -> None:
        if imported in self._followed:
            return
        self._followed.add(imported)

        if not imported.attribute:
            self._modules.update(accumulate(imported.module.split("."), "{}.{}".format))
            return
        self._modules |= own_submodules(imported.module, {imported.attribute})
        if file := self._find_file(imported.module):
            self._wanted.append((file, imported.attribute))

    def _follow_attributes(self, module: str, attributes: set[str]) -> None:
        self._modules.update(own_submodules(module, attributes))
        if file := self._find_file(module):
            self._wanted += ((file, name) for name in file.may_set(attributes))

    def _read_wanted(self) -> None:
        """A module may be passed around, so any attribute that the code names may be one of any module's."""
        asked: dict[str, set[str]] = {}
        seen: set[tuple[OwnFile, str]] = set()
        while True:
            for module in list(self._modules):
                if attributes := self._attributes - asked.get(module, set()):
                    self._follow_attributes(module, attributes)
                asked[module] = self._attributes.copy()

            unread = set(self._wanted) - seen
            self._wanted.clear()
            if not unread and self._modules == asked.keys():
                return

            seen |= unread
            for file, name in unread:
                for binding in file.bindings_of(name):
                    if isinstance(binding, Import):
                        self._follow(binding)
                    else:
                        self._wanted += ((file, used) for used in self._add_text(binding, file.package))


def is_lazy_and_own(scope: dict[str, Any], name: str) -> bool:
    """Whether a global is a lazy import of the user's own code, resolved or not."""
    is_all_lazy = sys.get_lazy_imports() == "all" or "__lazy_modules__" in scope
    imports = (imported for imported in _imports_behind(scope, name) if imported.is_lazy or is_all_lazy)
    return any(find_file(each.module) or find_file(f"{each.module}.{each.attribute}".rstrip(".")) for each in imports)


def _imports_behind(scope: dict[str, Any], name: str) -> list[Import]:
    """Return the imports that may have set a global."""
    if file := file_of(scope):
        return [binding for binding in file.bindings_of(name) if isinstance(binding, Import)]

    # A notebook's statements are gone, so the value must tell.
    value = scope[name]
    key = (str(scope.get("__name__")), name)
    if type(value) is LazyImportType:
        _SEEN_UNRESOLVED.add(key)
        declaration = declaration_of(value)
        module, _, attribute = declaration.imported.rpartition(".")
        is_from = declaration.binds == "attribute"
        return [Import(module, attribute, is_lazy=True) if is_from else Import(declaration.imported, is_lazy=True)]

    is_lazy = key in _SEEN_UNRESOLVED
    return [imported._replace(is_lazy=is_lazy) for imported in _origins_of(value)]


def _origins_of(value: Any) -> Iterator[Import]:
    """Yield the import that gives a module, or a definition of the user's own modules."""
    if isinstance(value, ModuleType):
        if "__path__" in vars(value) or file_of(vars(value)):
            yield Import(value.__name__)
        return

    definition = value if isinstance(value, type | FunctionType) else getattr_static(value, "__wrapped__", None)
    if isinstance(definition, type | FunctionType):
        file = file_of(getattr(sys.modules.get(definition.__module__), "__dict__", {}))
        if file is not None and file.bindings_of(definition.__qualname__):
            yield Import(file.module, definition.__qualname__)


def _is_assigned(imported: Import) -> bool:
    file = find_file(imported.module)
    bindings = file.bindings_of(imported.attribute) if file and imported.attribute else []
    return any(isinstance(binding, ast.Assign | ast.AnnAssign) for binding in bindings)


@lru_cache(1_024)
def _tree_of(function: FunctionType, _code: CodeType) -> ast.AST:
    """The code is part of the key, since a notebook's `%autoreload` replaces it. Raises NoSource."""
    return parse_function(SOURCES[find_source(function)])


@lru_cache(8_192)
def _contents_of(statement: ast.AST, package: str) -> tuple[str, frozenset[str], frozenset[str], tuple[Import, ...]]:
    """Return a statement's text, and the names, attributes and imports in it."""
    nodes = list(ast.walk(statement))
    names = frozenset(node.id for node in nodes if isinstance(node, ast.Name))
    attributes = frozenset(node.attr for node in nodes if isinstance(node, ast.Attribute))
    imports = tuple(imported for node in nodes for _, imported in imports_of(node, package))
    return _text_of(statement), names, attributes, imports


def _text_of(node: Any) -> str:
    """Unlike `ast.dump`, this leaves out all fields that are not set, as are those that a later Python adds."""
    if isinstance(node, list):
        return f"[{', '.join(map(_text_of, node))}]"
    if isinstance(node, ast.Constant):
        return ascii(node.value)
    if not isinstance(node, ast.AST):
        return ascii(node)
    fields = sorted(f"{name}={_text_of(value)}" for name, value in ast.iter_fields(node) if value)
    return f"{type(node).__name__}({', '.join(fields)})"
