"""The digests of an actor's code that need its source. Two actors are compared by the keys that both have.

Byte code lacks constants, class attributes and defaults. Their values may differ in each run, as that of
`START = time.time()` does, so the statements that set them are compared.
"""

import ast
import sys
from collections.abc import Iterable
from functools import lru_cache
from types import FunctionType, ModuleType
from typing import Any

from mesos_actor.features.user_actors.fingerprints import CODE, code_digest, names_in, own_parts
from mesos_actor.features.user_actors.shell.code_texts import CodeTexts, is_lazy_and_own
from mesos_actor.features.user_actors.shell.own_files import names_set_by, statements_in
from mesos_actor.features.workers.environment import digest_of

TEXT = "code text"
"""The key of the only digest that two versions of Python can compare. A class with a function from `exec` has none."""


def code_fingerprint(kind: type) -> dict[str, str]:
    """Return the entries of a `Spec.fingerprint` that cover the class's code."""
    found = CodeTexts(kind)
    fingerprint = {f"{CODE} and text": _digest_of_texts([*found.texts, code_digest(found.parts)])}
    if found.is_complete:
        fingerprint[TEXT] = _digest_of_texts(found.texts)
    return fingerprint | _digests_of_objects(kind)


def _digest_of_texts(texts: Iterable[str]) -> str:
    return digest_of("\n".join(sorted(texts)).encode())


def _digests_of_objects(kind: type) -> dict[str, str]:
    """Return the digests that 0.8 has stored, computed as it does. They follow the values of globals, so with a lazy
    import of the user's code they depend on whether the program has resolved it. Such a class gets none."""
    lazy_names = []

    def note_lazy(scope: dict[str, Any], name: str) -> bool:
        if is_lazy_and_own(scope, name):
            lazy_names.append(name)
        return False

    parts = own_parts(kind, note_lazy)
    if lazy_names:
        return {}
    digests = {CODE: code_digest(parts)}
    if digest := _source_digest(parts):
        digests[f"{CODE} source"] = digest
    return digests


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
    return _digest_of_texts(texts) if texts else ""


@lru_cache(256)
def _statements_by_name(file: str, spec_id: int) -> dict[str, list[ast.stmt]]:
    found: dict[str, list[ast.stmt]] = {}
    for statement in statements_in(file, spec_id):
        for name in names_set_by(statement):
            found.setdefault(name, []).append(statement)
    return found
