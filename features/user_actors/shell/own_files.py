"""Finds the files of the user's own modules, and what their statements bind. It only reads, and imports nothing, so the
answers are the same whether or not the program has resolved a lazy import."""

import ast
import sys
from collections.abc import Iterator, Mapping
from functools import lru_cache
from importlib.util import find_spec, resolve_name
from pathlib import Path
from typing import Any, NamedTuple

from mesos_actor.features.workers.shell.modules import is_own_code, parse


class Import(NamedTuple):
    """What an import statement does for one name."""

    module: str
    """The absolute name of the module that it loads."""
    attribute: str = ""
    """What `from` takes out of the module. Without one, the name means the module or its outermost package."""
    is_lazy: bool = False


type Binding = ast.stmt | Import


class OwnFile(NamedTuple):
    """The source file of a module. It is read again only after an import or a reload, which replace the spec."""

    path: str
    module: str
    package: str
    spec_id: int

    def bindings_of(self, name: str) -> list[Binding]:
        """Return the statements that may set a global."""
        bindings = _bindings_in(self)
        starred = [star._replace(attribute=name) for star in bindings.get("*", ()) if isinstance(star, Import)]
        return [*bindings.get(name, ()), *starred]

    def may_set(self, names: set[str]) -> set[str]:
        """Return those of the `names` that have bindings."""
        bindings = _bindings_in(self)
        return names if "*" in bindings else names & bindings.keys()


def file_of(scope: Mapping[str, Any]) -> OwnFile | None:
    """Return the file of the module with these globals. None if it has no source of the user's, as in a notebook."""
    path = scope.get("__file__")
    if not isinstance(path, str) or not is_own_code(scope):
        return None
    file = OwnFile(path, str(scope.get("__name__")), scope.get("__package__") or "", id(scope.get("__spec__")))
    return file if statements_in(path, file.spec_id) else None


def find_file(module: str) -> OwnFile | None:
    """Like `file_of`, for a module that need not be imported."""
    if module in sys.modules:
        return file_of(getattr(sys.modules[module], "__dict__", {}))
    path, folders = _locate(module)
    package = module if folders else module.rpartition(".")[0]
    return file_of({"__file__": path, "__name__": module, "__package__": package})


def own_submodules(module: str, names: set[str]) -> set[str]:
    """Return the full names of those `names` that may be modules in a package of the user's."""
    folders = [Path(folder) for folder in _locate(module)[1]]
    own = [folder for folder in folders if is_own_code({"__file__": str(folder / "__init__.py"), "__name__": module})]
    return {f"{module}.{path.stem}" for folder in own for path in folder.glob("*") if path.stem in names}


def _locate(module: str) -> tuple[str | None, list[str]]:
    """Return a module's file, and the folders of its submodules. For a submodule, `find_spec` imports the package."""
    if module in sys.modules:
        scope = getattr(sys.modules[module], "__dict__", {})
        return scope.get("__file__"), list(scope.get("__path__") or ())

    package, _, name = module.rpartition(".")
    if not package:
        spec = find_spec(name)
        return (spec.origin, list(spec.submodule_search_locations or ())) if spec else (None, [])

    places = [Path(folder, name) for folder in _locate(package)[1]]
    for place in places:
        if (place / "__init__.py").is_file():
            return str(place / "__init__.py"), [str(place)]
        if place.with_suffix(".py").is_file():
            return str(place.with_suffix(".py")), []
    return None, [str(place) for place in places if place.is_dir()]


@lru_cache(1_024)
def statements_in(path: str, _spec_id: int) -> list[ast.stmt]:
    """Return a module's top-level statements."""
    try:
        return parse(Path(path).read_bytes()).body if path.endswith(".py") else []
    except OSError, SyntaxError, ValueError:  # deleted or edited since its import; the byte code is still compared
        return []


def names_set_by(statement: ast.AST) -> list[str]:
    """Return the names that a definition or an assignment sets."""
    if isinstance(statement, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
        return [statement.name]
    if isinstance(statement, ast.Assign | ast.AnnAssign | ast.AugAssign):
        nodes = ast.walk(statement)
        return [node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
    return []


def imports_of(statement: ast.AST, package: str) -> Iterator[tuple[str, Import]]:
    """Yield each name that an import statement binds, with its import."""
    if isinstance(statement, ast.Import):
        for alias in statement.names:
            yield alias.asname or alias.name.partition(".")[0], Import(alias.name, "", bool(statement.is_lazy))
    elif isinstance(statement, ast.ImportFrom):
        try:
            module = resolve_name("." * statement.level + (statement.module or ""), package)
        except ImportError:  # it leaves the outermost package, and so it fails and binds nothing
            return
        for alias in statement.names:
            yield alias.asname or alias.name, Import(module, alias.name, bool(statement.is_lazy))


@lru_cache(1_024)
def _bindings_in(file: OwnFile) -> dict[str, list[Binding]]:
    top = statements_in(file.path, file.spec_id)
    found: dict[str, list[Binding]] = {}
    waiting: list[ast.AST] = [*top]
    for position, node in enumerate(waiting):  # the list grows
        for name, imported in imports_of(node, file.package):
            found.setdefault(name, []).append(imported)

        # What a script assigns inside its blocks, as under its guard, belongs to the program and not to the actor.
        is_definition = isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
        if isinstance(node, ast.stmt) and (is_definition or position < len(top) or file.module != "__main__"):
            for name in names_set_by(node):
                found.setdefault(name, []).append(node)
        if not is_definition:
            waiting += (child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr))
    return found
