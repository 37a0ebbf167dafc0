"""A suggested command does what we say when it is pasted: `command` builds it, and the client can add its cluster."""

import ast
import re
from collections.abc import Iterator

import pytest

from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.commands import COMMANDS
from mesos_actor.runtime.chosen_cluster import CLUSTER_COMMANDS
from tests.structure.sources import PRODUCT, ROOT, modules, tree

VALUE = "\0"
"""Stands for a value that is put into a text."""
_WORDS = rf"(?:{'|'.join(COMMANDS)})(?![\w-])(?:(?![,.:]\s|[;`)\n]).)*?"
BY_HAND = re.compile(rf"(?<![\w/-])mesos-actor (?:{_WORDS})?(?:{VALUE}|\{{\w*\}}|%s)")
"""A command that has a value in it. A command ends at a punctuation mark."""
RELEASE = re.compile(r"release|version|THIS|OLDEST|newest|found|step", re.IGNORECASE)
"""The value in `install mesos-actor 0.8`, which is no command."""


def text_of(node: ast.AST) -> str:
    """Return the text that an expression gives, with VALUE for each part that is not written out."""
    match node:
        case ast.Constant(str(text)):
            return text
        case ast.JoinedStr(parts):
            return "".join(map(text_of, parts))
        case ast.FormattedValue(value) if RELEASE.search(ast.unparse(value)) and "(" not in ast.unparse(value)[:9]:
            return "0.8"
        case ast.BinOp(left, ast.Add(), right):
            return text_of(left) + text_of(right)
        case ast.Call(ast.Attribute(attr="join"), [ast.List(words) | ast.Tuple(words)]):
            return " ".join(map(text_of, words))
    return VALUE


def built_by_hand(code: ast.AST) -> Iterator[int]:
    docstrings = {node.value for node in ast.walk(code) if isinstance(node, ast.Expr)}
    for node in ast.walk(code):
        if isinstance(node, ast.expr) and node not in docstrings and BY_HAND.search(text_of(node)):
            yield node.lineno


@pytest.mark.parametrize(
    ("source", "is_refused"),
    [
        ('f"see: mesos-actor cancel {name}"', True),
        ('f"mesos-actor {verb} 3"', True),
        ('"mesos-actor logs --job " + name', True),
        ('"mesos-actor gone {}".format(host)', True),
        ('" ".join(["mesos-actor", "why", name])', True),
        ("f\"see: {command('cancel', name)}\"", False),
        ('f"see: mesos-actor status; {name} waits"', False),
        ('f"install mesos-actor {releases.THIS}"', False),
    ],
)
def test_the_check_knows_a_command_that_is_built_by_hand(source: str, is_refused: bool) -> None:
    assert any(built_by_hand(ast.parse(f"text = {source}"))) == is_refused


def test_only_one_function_puts_values_into_commands() -> None:
    paths = [path for path in modules(*PRODUCT) if "mesos-actor" in path.read_text()]
    found = {f"{path.relative_to(ROOT)}:{line}" for path in paths for line in built_by_hand(tree(path))}

    assert sorted(place for place in found if not place.startswith("protocol/suggestions.py")) == []


def paths_with_cluster(command: object, path: tuple[str, ...] = ()) -> Iterator[str]:
    if any(parameter.name == "context_name" for parameter in command.params):
        yield " ".join(path)
    for name, inner in getattr(command, "commands", {}).items():
        yield from paths_with_cluster(inner, (*path, name))


@pytest.mark.slow
def test_the_client_knows_every_command_that_takes_a_cluster() -> None:
    listed = {f"{group} {name}".strip() for group, names in CLUSTER_COMMANDS.items() for name in names.split()}

    assert listed == set(paths_with_cluster(command_tree()))
