"""Small things are understood: modules, functions and handlers stay under their limits."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MODULE_LINES = 800
FUNCTION_LINES = 70
HANDLER_LINES = 40
BANNED_NAMES = {"utils", "util", "helpers", "helper", "manager", "common", "misc"}

SOURCE_FOLDERS = ("protocol", "actors", "transport", "runtime", "isolation", "raft", "features", "simulation", "apps")
SOURCES = sorted(
    p
    for folder in (*SOURCE_FOLDERS, "benchmarks", "examples")
    for p in (ROOT / folder).rglob("*.py")
    if "__pycache__" not in p.parts
)


def _length(node: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    """Lines of the body without the docstring: explaining is free."""
    body = node.body[1:] if ast.get_docstring(node) is not None else node.body
    return (node.end_lineno or 0) - body[0].lineno + 1 if body else 0


def _long_functions(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            handler = any(isinstance(d, ast.Call) and ast.unparse(d.func) == "handles" for d in node.decorator_list)
            limit = HANDLER_LINES if handler else FUNCTION_LINES
            if _length(node) > limit:
                yield f"{node.lineno}: {node.name} has {_length(node)} lines, at most {limit}"


def _faults(path: Path) -> Iterator[str]:
    text = path.read_text()
    tree = ast.parse(text)
    if len(text.splitlines()) > MODULE_LINES:
        yield f" has more than {MODULE_LINES} lines"
    if path.stem in BANNED_NAMES:
        yield " has a name that tells nothing"
    if text.strip() and not ast.get_docstring(tree):
        yield " has no docstring"
    yield from _long_functions(tree)


def test_modules_and_functions_are_small_and_modules_say_what_they_are() -> None:
    assert SOURCES
    assert [f"{path.relative_to(ROOT)}:{fault}" for path in SOURCES for fault in _faults(path)] == []
