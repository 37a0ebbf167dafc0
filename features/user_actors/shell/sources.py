"""The digests of an actor's code that need its source files, which tell the lazy imports, and the statements that
define the class and what it uses.

Bytecode lacks constants, class attributes and defaults. Their values may differ in each run, as that of
`START = time.time()` does, so the statements that set them are compared.
"""

import ast
import sys
from functools import lru_cache
from pathlib import Path
from types import FunctionType, LazyImportType, ModuleType
from typing import Any

from mesos_actor.features.user_actors.fingerprints import CODE, code_digest, names_in, own_parts
from mesos_actor.features.workers.environment import digest_of

_SEEN_UNRESOLVED: set[tuple[str, str]] = set()
"""The module and the name of each lazy import that was met unresolved. A notebook has no file that could tell later."""


def code_fingerprint(kind: type) -> dict[str, str]:
    """Return the entries of a `Spec.fingerprint` that cover the class's code."""
    parts = own_parts(kind, _is_declared)
    fingerprint = {CODE: code_digest(parts)}
    if digest := _source_digest(parts):
        fingerprint[f"{CODE} source"] = digest
    return fingerprint


def _is_declared(scope: dict[str, Any], name: str) -> bool:
    key = (str(scope.get("__name__")), name)
    if type(scope[name]) is LazyImportType:
        _SEEN_UNRESOLVED.add(key)
    return key in _SEEN_UNRESOLVED or name in _lazy_names(scope.get("__file__") or "", id(scope.get("__spec__")))


def _source_digest(parts: list[Any]) -> str:
    """Empty if the class has no source file, as in a notebook."""
    definitions = [part for part in parts if not isinstance(part, ModuleType)]
    names = {part.__qualname__.partition(".")[0] for part in definitions if "<locals>" not in part.__qualname__}
    names = names.union(*(names_in(part.__code__) for part in parts if isinstance(part, FunctionType)))
    modules = {part if isinstance(part, ModuleType) else sys.modules.get(part.__module__) for part in parts}

    texts: set[str] = set()
    for module in modules:
        file = getattr(module, "__file__", None) or ""
        statements = _statements_by_name(file, id(getattr(module, "__spec__", None)))
        unread = names & statements.keys()
        seen = set(unread)
        while unread:
            for statement in statements[unread.pop()]:
                texts.add(ast.dump(statement))
                used = {node.id for node in ast.walk(statement) if isinstance(node, ast.Name)} & statements.keys()
                unread |= used - seen
                seen |= used
    return digest_of("\n".join(sorted(texts)).encode()) if texts else ""


@lru_cache(256)
def _statements(file: str, _spec_id: int) -> list[ast.stmt]:
    """Return a module's top-level statements. It is read again only after a reload, which replaces its spec."""
    try:
        return ast.parse(Path(file).read_bytes()).body if file.endswith(".py") else []
    except OSError, SyntaxError:  # deleted or edited since its import; the bytecode is still compared
        return []


@lru_cache(256)
def _lazy_names(file: str, spec_id: int) -> frozenset[str]:
    nodes = (node for statement in _statements(file, spec_id) for node in ast.walk(statement))
    imports = (node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom) and node.is_lazy)
    return frozenset(alias.asname or alias.name.partition(".")[0] for node in imports for alias in node.names)


@lru_cache(256)
def _statements_by_name(file: str, spec_id: int) -> dict[str, list[ast.stmt]]:
    found: dict[str, list[ast.stmt]] = {}
    for statement in _statements(file, spec_id):
        names = []
        if isinstance(statement, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            names = [statement.name]
        elif isinstance(statement, ast.Assign | ast.AnnAssign | ast.AugAssign):
            nodes = ast.walk(statement)
            names = [node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
        for name in names:
            found.setdefault(name, []).append(statement)
    return found
