"""Idioms that save a line at the reader's cost stay out of the code. ruff.toml has those that ruff knows."""

import ast
from collections.abc import Callable

import pytest

from tests.structure.sources import PRODUCT, ROOT, modules, nodes

Rule = Callable[[ast.AST], bool]
CONDITION_PREFIXES = ("is_", "has_", "was_", "may_", "with_")
EMPTY_TYPES = ("bool", "bytes", "dict", "int", "list", "set", "str", "tuple")
PUBLIC_PARAMETERS = ("simulation/cluster/fault_builder.py", "simulation/world/faults.py", "simulation/world/world.py")
"""`cut(one, other)` and its like are public, so their parameters keep their names."""


def _is_condition(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.BoolOp() | ast.UnaryOp(op=ast.Not()):
            return True
        case ast.Call(func=function):
            return _is_condition(function)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name in ("bool", "any", "all", "isinstance") or name.lstrip("_").startswith(CONDITION_PREFIXES)
    return False


def multiplies_by_a_condition(node: ast.AST) -> bool:
    match node:
        case ast.BinOp(ast.List() | ast.Tuple() | ast.JoinedStr() | ast.Constant(str() | bytes()), ast.Mult(), factor):
            return _is_condition(factor)
    return False


def assigns_unrelated_values(node: ast.AST) -> bool:
    match node:
        case ast.Assign(targets=[ast.Tuple(targets)], value=ast.Tuple(values)):
            is_exchange = len(targets) == 2 and ast.unparse(targets[1]) == ast.unparse(values[0])
            return not is_exchange
    return False


def nests_conditional_expressions(node: ast.AST) -> bool:
    return isinstance(node, ast.IfExp) and sum(isinstance(inner, ast.IfExp) for inner in ast.walk(node)) > 1


def names_a_variable_one(node: ast.AST) -> bool:
    match node:
        case ast.Name("one", ast.Store()) | ast.arg("one"):
            return True
    return False


def uses_a_type_as_an_empty_function(node: ast.AST) -> bool:
    match node:
        case ast.Return(value) | ast.AnnAssign(value=value):
            values = [value]
        case ast.arguments(defaults=defaults, kw_defaults=keyword_defaults):
            values = [*defaults, *keyword_defaults]
        case _:
            return False
    return any(isinstance(value, ast.Name) and value.id in EMPTY_TYPES for value in values)


EXAMPLES: dict[Rule, str] = {
    multiplies_by_a_condition: "hosts += [host] * (host not in hosts)",
    assigns_unrelated_values: "count, team = 1, access.team",
    nests_conditional_expressions: "a if x else b if y else c",
    names_a_variable_one: "[one.name for one in hosts]",
    uses_a_type_as_an_empty_function: "keys: ClusterKeys = tuple",
}


@pytest.mark.parametrize("rule", EXAMPLES)
def test_no_statement_is_packed(rule: Rule) -> None:
    assert any(map(rule, ast.walk(ast.parse(EXAMPLES[rule]))))

    found = []
    for path in modules(*PRODUCT):
        name = str(path.relative_to(ROOT))
        if rule is not names_a_variable_one or name not in PUBLIC_PARAMETERS:
            found += [f"{name}: {ast.unparse(node)}" for node in nodes(path) if rule(node)]

    assert found == []


def asserts_several_things(node: ast.AST) -> bool:
    match node:
        case ast.Assert(test=ast.BoolOp(ast.And(), conditions)):
            return any(asserts_several_things(ast.Assert(condition)) for condition in conditions)
        case ast.Assert(test=ast.Compare(ast.Tuple(steps) | ast.List(steps), [ast.Eq()], [ast.Tuple() | ast.List()])):
            return len(steps) > 1
    return False


@pytest.mark.slow
def test_no_assertion_hides_several_steps_in_a_tuple() -> None:
    assert asserts_several_things(ast.parse("assert (launched(15), launched(10)) == (0, 1)").body[0])

    found = [
        f"{path.relative_to(ROOT)}: {ast.unparse(node)}"
        for path in modules("tests")
        for node in ast.walk(ast.parse(path.read_text()))  # not `nodes`, which would keep all tests in memory
        if asserts_several_things(node)
    ]

    assert found == []
