"""A command line that is read without Typer means what Typer would make of it."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from mesos_actor.apps.cli import app, typer_app
from mesos_actor.apps.cli.commands import COMMANDS, command_of
from mesos_actor.apps.cli.options import Group, with_connection_options
from mesos_actor.apps.terminal.parameters import Command, declare, parameters_of

VALUES = ("3", "3", "3", "3", "-3", "0", "1.5", "2m", "x", "", "a=b", "-", "--", "wide", "running", "１", "1_0", "/")
ODD = ("--", "-", "-it", "-n3", "-h", "--bogus", "--json=1", "--mast", "--no-json", "-3", "---", "--=")


def _paths() -> Iterator[str]:
    for name, entry in COMMANDS.items():
        command = command_of(entry)
        if not isinstance(command, Group):
            yield name
        elif not callable(command.alone):
            yield from (f"{name} {inner}" for inner in command.commands)


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, Any]]:
    """The values with which commands were called; none runs."""
    made: list[dict[str, Any]] = []

    def recording(command: Command) -> Command:
        return declare(lambda **values: made.append(values), parameters_of(with_connection_options(command)))

    for module in (app, typer_app):
        monkeypatch.setattr(module, "with_connection_options", recording)
    return made


def _line(rng: random.Random, command: Any) -> list[str]:
    pieces = [
        [rng.choice(VALUES)] for one in command.params if one.required or rng.random() < 0.3 / len(command.params)
    ]
    for one in rng.choices(command.params, k=rng.randrange(4)) if command.params else ():
        name, value = rng.choice(one.opts), rng.choice(VALUES)
        if not name.startswith("-"):
            pieces.append([value])
        else:
            pieces.append([name] if one.is_flag else rng.choice([[name, value], [name, value], [f"{name}={value}"]]))
    pieces += [[rng.choice(ODD)]] if rng.random() < 0.3 else []
    rng.shuffle(pieces)
    return [word for piece in pieces for word in piece]


@pytest.mark.slow
def test_random_lines_get_the_values_that_typer_gives(
    calls: list[dict[str, Any]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    rng, compared = random.Random(1), 0
    for path in map(str.split, _paths()):
        top = command = typer.main.get_command(typer_app.application(*path))
        for word in path:
            command = command.commands[word]  # type: ignore[attr-defined]
        for _ in range(200 if path[0] in ("run", "submit") else 20):
            monkeypatch.setenv("MESOS_ACTOR_MASTERS", rng.choice(("", "a:1")))
            monkeypatch.setenv("MESOS_ACTOR_INSECURE", rng.choice(("", "", "", "1", "true", "0", "x")))
            if call := app.well_formed(words := [*path, *_line(rng, command)]):
                call()
                top.main(words, standalone_mode=False)
                assert calls.pop() == calls.pop(), words
                compared += 1

    assert compared > 500


@pytest.mark.parametrize(
    "line",
    ["status", "jobs --json -a", "tasks 3 -o wide", "run -it --cpus=2 ls -l", "submit --gpus 2 -- x", "wait 1 2"],
)
def test_everyday_lines_need_no_typer(line: str) -> None:
    assert app.well_formed(line.split()) is not None
