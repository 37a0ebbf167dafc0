"""The application is built for one command at a time, and is the same as the whole."""

from __future__ import annotations

import pytest
import typer

from mesos_actor.apps.cli.app import run
from mesos_actor.apps.cli.commands import COMMANDS
from mesos_actor.apps.cli.typer_app import application


def names(app: typer.Typer) -> list[str]:
    return list(typer.main.get_command(app).commands)  # type: ignore[attr-defined]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_is_built_without_the_others(command: str) -> None:
    assert names(application(command)) == [command]


def test_an_unknown_command_loads_all_commands() -> None:
    assert names(application("--help")) == names(application("bogus")) == list(COMMANDS)


def test_a_command_runs_although_it_is_not_the_first_word(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        run(["--", "completion", "bash"])

    assert "_MESOS_ACTOR_COMPLETE" in capsys.readouterr().out


def test_a_group_without_a_known_command_lists_its_commands(capsys: pytest.CaptureFixture[str]) -> None:
    groups = {str(group.name) for group in application().registered_groups}
    for name in sorted(groups - {"masters"}):  # `masters` alone lists the masters
        for words, expected in (((), "\nCommands:\n  "), (("bogus",), "No such command 'bogus'; choose from ")):
            with pytest.raises(SystemExit) as ended:
                run([name, *words])
            assert ended.value.code == 2 and expected in capsys.readouterr().err, name


def test_a_misspelt_variable_sends_no_command_to_another_cluster(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("MESOS_ACTOR_MASTRES", "127.0.0.1:1")
    with pytest.raises(SystemExit) as ended:
        run(["status"])

    assert ended.value.code == 2
    assert "'MESOS_ACTOR_MASTRES' is not a setting; did you mean 'MESOS_ACTOR_MASTERS'?" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["MESOS_ACTOR_AGENT_UPDATE_RETRY", "MESOS_ACTOR_INDEX", "MESOS_ACTOR_IN_VM"])
def test_a_command_ignores_the_variables_of_other_programs(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    monkeypatch.setenv(name, "1s")
    with pytest.raises(SystemExit) as ended:
        run(["status", "--no-such-option"])

    assert "MESOS_ACTOR" not in capsys.readouterr().err
    assert ended.value.code == 2
