"""Reads what only the source has: the texts below fields and constants."""

import ast
import inspect
from collections.abc import Iterator
from functools import cache
from types import ModuleType
from typing import NamedTuple

NOTE = "<!-- Made by scripts/generate/reference from the code; change the code, not this page. -->\n"


class Field(NamedTuple):
    """An assignment as it is written, with the string below it or the `#:` comment above it."""

    name: str
    type: str
    default: str
    text: str


@cache
def tree(module: ModuleType) -> ast.Module:
    return ast.parse(inspect.getsource(module))


@cache
def _lines(module: ModuleType) -> list[str]:
    return inspect.getsource(module).split("\n")


def assignments(module: ModuleType, body: list[ast.stmt]) -> Iterator[Field]:
    """The assignments among these statements of `module`."""
    for here, after in zip(body, [*body[1:], None], strict=True):
        if not isinstance(here, ast.AnnAssign | ast.Assign):
            continue
        text, above = "", here.lineno - 2
        while (line := _lines(module)[above].strip()).startswith("#:"):
            text, above = f"{line[2:]} {text}", above - 1
        if isinstance(after, ast.Expr) and isinstance(after.value, ast.Constant):
            text = str(after.value.value)
        name, kind = (
            (here.targets[0], "") if isinstance(here, ast.Assign) else (here.target, ast.unparse(here.annotation))
        )
        yield Field(ast.unparse(name), kind, ast.unparse(here.value) if here.value else "", " ".join(text.split()))


def fields_of(module: ModuleType) -> dict[str, list[Field]]:
    """The annotated fields of each class of `module`."""
    classes = (node for node in tree(module).body if isinstance(node, ast.ClassDef))
    return {node.name: [field for field in assignments(module, node.body) if field.type] for node in classes}


def table(*rows: tuple[str, ...]) -> list[str]:
    """A Markdown table, whose first row has the headings."""
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in rows]
    return [lines[0], "|---" * len(rows[0]) + "|", *lines[1:], ""]
