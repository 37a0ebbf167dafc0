"""Plants a bug in a module that is loaded already, which saves the second that a new process needs for its imports."""

import ast
import importlib
import inspect
from types import CodeType
from typing import Any

import pytest

from tests.simulation.planted.bugs import Bug


def plant_in_this_process(bug: Bug, patch: pytest.MonkeyPatch) -> None:
    """Replace the code of the function that the bug changes. Raises ValueError for a bug outside any function."""
    module = importlib.import_module(f"mesos_actor.{bug.module}")
    source = inspect.getsource(module)
    line = source[: source.index(bug.old)].count("\n") + 1

    owner: Any = module
    node: ast.AST = ast.parse(source)
    code = compile(source.replace(bug.old, bug.new), inspect.getfile(module), "exec")
    while not isinstance(node, ast.FunctionDef):
        definitions = (
            child for child in ast.iter_child_nodes(node) if isinstance(child, ast.ClassDef | ast.FunctionDef)
        )
        around = [child for child in definitions if child.lineno <= line <= (child.end_lineno or 0)]
        if not around:
            raise ValueError(f"{bug.name} is outside any function; plant it in a new process")
        (node,) = around
        owner = vars(owner)[node.name]
        (code,) = (inner for inner in code.co_consts if isinstance(inner, CodeType) and inner.co_name == node.name)

    function = owner.fget if isinstance(owner, property) else inspect.unwrap(owner)
    patch.setattr(function, "__code__", code)
