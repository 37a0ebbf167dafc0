"""What tests share lies in modules of its own."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from tests.structure.sources import ROOT, modules, nodes


def imported_files(path: Path) -> Iterator[Path]:
    """Yield the checkout's modules that this one imports."""
    for node in nodes(path):
        base = ROOT
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            package = node.module or ""
            names = [package, *(f"{package}.{alias.name}" for alias in node.names)]
            if node.level:
                base = path.parents[node.level - 1]
        else:
            continue

        for name in names:
            file = base.joinpath(*name.split(".")).with_suffix(".py")
            if file.exists():
                yield file


def test_nothing_imports_a_test_module() -> None:
    found = [
        f"{path.relative_to(ROOT)} imports {imported.name}"
        for path in modules("tests")
        for imported in imported_files(path)
        if imported.name.startswith("test_")
    ]
    assert not found, "move what they share to a module whose name does not begin with test_"
