"""Small things are understood: modules, functions and handlers stay under their limits."""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.structure.sources import ROOT, modules, nodes, tree

MODULE_LINES = 800
FOLDER_MODULES = 25
FUNCTION_LINES = 70
HANDLER_LINES = 40
BANNED_NAMES = {"utils", "util", "helpers", "helper", "manager", "common", "misc"}

BUDGETS = {
    "protocol": 10_810,
    "actors": 26_300,
    "transport": 5_180,
    "runtime": 5_160,
    "raft": 6_620,
    "isolation": 23_560,
    "features": 41_960,
    "simulation": 12_280,
    "apps": 15_410,
}
"""The most lines of Python in each source folder. See docs/internals/architecture.md#layers before raising one."""
SOURCES = modules(*BUDGETS, "benchmarks", "examples")


def _length(node: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    """Lines of the body without the docstring: explaining is free."""
    body = node.body[1:] if ast.get_docstring(node) is not None else node.body
    return (node.end_lineno or 0) - body[0].lineno + 1 if body else 0


def _long_functions(path: Path) -> Iterator[str]:
    for node in nodes(path):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            handler = any(isinstance(d, ast.Call) and ast.unparse(d.func) == "handles" for d in node.decorator_list)
            limit = HANDLER_LINES if handler else FUNCTION_LINES
            if _length(node) > limit:
                yield f"{node.lineno}: {node.name} has {_length(node)} lines, at most {limit}"


def _faults(path: Path) -> Iterator[str]:
    text = path.read_text()
    if len(text.splitlines()) > MODULE_LINES:
        yield f" has more than {MODULE_LINES} lines"
    if path.stem in BANNED_NAMES:
        yield " has a name that tells nothing"
    if text.strip() and not ast.get_docstring(tree(path)):
        yield " has no docstring"
    yield from _long_functions(path)


def test_modules_and_functions_are_small_and_modules_say_what_they_are() -> None:
    assert SOURCES
    assert [f"{path.relative_to(ROOT)}:{fault}" for path in SOURCES for fault in _faults(path)] == []


def test_every_source_folder_keeps_its_budget() -> None:
    lines = {folder: sum(path.read_text().count("\n") for path in modules(folder)) for folder in BUDGETS}

    assert {folder: count for folder, count in lines.items() if count > BUDGETS[folder]} == {}


def test_no_source_folder_is_crowded() -> None:
    counts = Counter(str(path.parent.relative_to(ROOT)) for path in modules(*BUDGETS))

    assert {folder: count for folder, count in counts.items() if count > FOLDER_MODULES} == {}
