"""A module is one subject. A module that outgrows this size is split, never squeezed."""

import ast
from collections.abc import Iterator
from pathlib import Path

from tests.structure.sources import PRODUCT, ROOT, modules, tree

MODULE_LINES = 900
"""Modules are split near 800 lines. The margin lets a small change in without a split."""
BANNED_NAMES = {"utils", "util", "helpers", "helper", "manager", "common", "misc"}
SOURCES = modules(*PRODUCT, "benchmarks", "examples")


def _faults(path: Path) -> Iterator[str]:
    text = path.read_text()
    if len(text.splitlines()) > MODULE_LINES:
        yield f"has more than {MODULE_LINES} lines: split it by subject"
    if path.stem in BANNED_NAMES:
        yield "has a name that tells nothing"
    if text.strip() and not ast.get_docstring(tree(path)):
        yield "has no docstring"


def test_modules_are_small_and_say_what_they_are() -> None:
    assert SOURCES
    assert [f"{path.relative_to(ROOT)} {fault}" for path in SOURCES for fault in _faults(path)] == []
