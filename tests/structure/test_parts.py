"""The master and the agent are joined by constructors' arguments and by events; see actors/composition.py."""

import ast
import re
from typing import get_args

import pytest

from mesos_actor.actors.composition import Event
from tests.structure.sources import PRODUCT, ROOT, modules, nodes

BUILDS_A_PART = re.compile(r": (TermTables|LeaderTerm|Agent|AgentSettings|MasterSettings|Workload)\b")
CREATES_AN_ACTOR = re.compile(r"(Master|MeteredMaster|Agent|LeaderTerm)\(")


def changed_attributes(function: ast.FunctionDef) -> list[ast.Attribute]:
    """Return the attributes that the function sets, or to whose lists and dictionaries it adds."""
    found = []
    for node in ast.walk(function):
        match node:
            case (
                (ast.Attribute(ctx=ast.Store()) as attribute)
                | ast.Subscript(ast.Attribute() as attribute, ctx=ast.Store())
                | ast.Attribute(ast.Attribute() as attribute, "append" | "extend" | "update")
            ):
                found.append(attribute)
    return found


def patches(function: ast.FunctionDef) -> list[str]:
    """Return what a part's constructor changes in other objects, or any function in an actor that it has created."""
    changed = changed_attributes(function)
    if function.name == "__init__" and BUILDS_A_PART.search(ast.unparse(function.args)):
        return [ast.unparse(attribute) for attribute in changed if ast.unparse(attribute.value) != "self"]

    assignments = (node for node in ast.walk(function) if isinstance(node, ast.Assign))
    creations = (node for node in assignments if CREATES_AN_ACTOR.match(ast.unparse(node.value)))
    actors = tuple(f"{ast.unparse(node.targets[0])}." for node in creations)
    return [name for name in map(ast.unparse, changed) if name.startswith(actors)]


@pytest.mark.parametrize(
    "source",
    [
        "def __init__(self, settings: AgentSettings): self.tasks.warn = self.sessions.warn",
        "def __init__(self, term: LeaderTerm): term.registry.listeners.append(self.note)",
        "def __init__(self, term: LeaderTerm): term.operators.sources['a'] = self.answer",
        "def create(): made = Master(); made.page_url = ''",
    ],
)
def test_a_patch_is_recognised(source: str) -> None:
    (function,) = ast.parse(source).body
    assert isinstance(function, ast.FunctionDef)
    assert patches(function)


@pytest.mark.slow
def test_nobody_patches_a_part() -> None:
    found = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in modules(*PRODUCT)
        for node in nodes(path)
        if isinstance(node, ast.FunctionDef)
        for name in patches(node)
        if not name.startswith(("self.host.", "self.survivors."))  # a simulated machine, on which the actor runs
    ]

    assert found == []


def test_each_event_is_emitted_and_heard() -> None:
    source = "".join(path.read_text() for path in modules("actors", "features"))

    assert set(re.findall(r'\.emit\("(\w+)"', source)) == set(get_args(Event))
    assert set(re.findall(r'@on_event\("(\w+)"', source)) == set(get_args(Event))
