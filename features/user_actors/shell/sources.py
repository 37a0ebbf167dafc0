"""The digest of the statements that define an actor's class and what it uses.

Bytecode lacks constants, class attributes and defaults. Their values may differ in each run, as that of
`START = time.time()` does, so the statements that set them are compared.
"""

import ast
import sys
from functools import lru_cache
from pathlib import Path
from types import FunctionType, ModuleType

from mesos_actor.features.user_actors.fingerprints import names_in, own_parts
from mesos_actor.features.workers.environment import digest_of


def source_digest(kind: type) -> str:
    """Return the digest; empty if the class has no source file, as in a notebook."""
    parts = own_parts(kind)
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
def _statements_by_name(file: str, _spec_id: int) -> dict[str, list[ast.stmt]]:
    """Return a module's top-level definitions. It is read again only after a reload, which replaces its spec."""
    try:
        body = ast.parse(Path(file).read_bytes()).body if file.endswith(".py") else []
    except OSError, SyntaxError:  # deleted or edited since its import; the bytecode is still compared
        return {}

    found: dict[str, list[ast.stmt]] = {}
    for statement in body:
        names = []
        if isinstance(statement, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            names = [statement.name]
        elif isinstance(statement, ast.Assign | ast.AnnAssign | ast.AugAssign):
            nodes = ast.walk(statement)
            names = [node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
        for name in names:
            found.setdefault(name, []).append(statement)
    return found
