"""The source files, each parsed once for all tests of the structure."""

import ast
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PRODUCT = ("protocol", "actors", "transport", "runtime", "isolation", "raft", "features", "simulation", "apps")


def modules(*folders: str) -> list[Path]:
    """Return the Python files below these folders of the checkout, sorted."""
    return sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))


@cache
def tree(path: Path) -> ast.Module:
    return ast.parse(path.read_text())


@cache
def nodes(path: Path) -> list[ast.AST]:
    """Return the nodes of the file, except for `Load` and its like, which are a third of all and tell nothing alone."""
    return [node for node in ast.walk(tree(path)) if not isinstance(node, ast.expr_context)]
