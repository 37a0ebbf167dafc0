"""Our conversion of plain values gives what Typer's own gives, for every parameter of every command."""

import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.plain_values import Convert

pytestmark = pytest.mark.slow
TEXTS = ("", "x", "0", "5", "-1", "1.5", "10s", "2GiB", "a=b", "a\udcff", " 7 ", "json", "9" * 30)


def commands_below(command: Any) -> Iterator[Any]:
    yield command
    for name in getattr(command, "commands", ()):
        yield from commands_below(command.commands[name])


def values_for(option: Any) -> list[object]:
    """Return what Typer's parser may find for it: nothing, the default, or what a line or a variable has."""
    if getattr(option, "is_flag", False):
        return [None, option.default, True, False, "1", "no", "x"]
    if option.multiple or option.nargs == -1:
        return [None, option.default, (), ("a", "b"), ["5", "x"], *((text,) for text in TEXTS)]
    return [None, option.default, *TEXTS]


def outcome(convert: Convert, context: Any, value: object) -> str:
    try:
        return repr(convert(context, value))
    except Exception as error:  # noqa: BLE001 - the errors are compared too
        return repr(error)


def test_every_parameter_gets_the_value_or_the_error_that_typer_gives() -> None:
    differences = []
    compared = 0
    for command in commands_below(command_tree()):
        context = command.context_class(command)
        for option in command.params:
            by_typer = partial(type(option).process_value, option)
            for value in values_for(option):
                ours = outcome(option.process_value, context, value)
                compared += 1
                if ours != (typers := outcome(by_typer, context, value)):
                    differences.append((command.name, option.name, value, ours, typers))

    assert differences == []
    assert compared > 10_000


@pytest.mark.parametrize("line", ["status --json", "submit --cpus 2 --env A=b -- true", "run -- true", "service list"])
def test_a_plain_line_is_parsed_without_pydantic(line: str) -> None:
    program = """
import sys
from mesos_actor.apps.cli.app import command_tree
command, context, words = command_tree(), None, sys.argv[1:]
while hasattr(command, "commands"):
    context = command.make_context("group", words[:1], parent=context)
    command = command.commands[words.pop(0)]
command.make_context("command", words, parent=context)
print("pydantic" in sys.modules)
"""
    done = subprocess.run([sys.executable, "-c", program, *line.split()], capture_output=True, text=True, check=True)

    assert done.stdout == "False\n"
