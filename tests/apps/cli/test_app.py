"""The tree of commands, its help, and what happens before a command runs."""

import re

import pytest

from mesos_actor.apps.cli.app import command_tree, run
from mesos_actor.apps.cli.commands import COMMANDS
from mesos_actor.apps.cli.guidance.help_pages import TASK_OPTION_GROUPS


def _help(capsys: pytest.CaptureFixture[str], *words: str) -> str:
    with pytest.raises(SystemExit) as ended:
        run(list(words))
    assert ended.value.code == 0
    return capsys.readouterr().out


def test_a_command_is_built_once() -> None:
    assert command_tree().commands["submit"] is command_tree().commands["submit"]


def test_help_fits_a_screen_and_names_every_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    text = _help(capsys, "--help")

    assert len(text.splitlines()) < 24
    assert max(map(len, text.splitlines())) <= 80
    described = re.findall(r"^  (\S+)  ", text, re.MULTILINE)
    named = [name for line in text.split("\n\n")[1].splitlines() for name in line.split()[1:]]
    assert sorted(described + named) == sorted(COMMANDS)


def test_every_option_of_run_and_submit_has_a_heading(capsys: pytest.CaptureFixture[str]) -> None:
    listed: set[str] = set()
    for command in ("run", "submit"):
        grouped, others = _help(capsys, command, "--help").split("Other options:")
        assert re.findall(r"--\w+", others) == ["--help"]
        assert "--cpus" in grouped.split("Common options:")[1].split("\n\n")[0]
        listed.update(re.findall(r"^  (?:-\w, )?--([\w-]+)", grouped, re.MULTILINE))

    assert sorted(listed) == sorted(" ".join(TASK_OPTION_GROUPS.values()).split())


def test_a_command_runs_although_it_is_not_the_first_word(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        run(["--", "completion", "bash"])

    assert "_MESOS_ACTOR_COMPLETE" in capsys.readouterr().out


def test_a_group_without_a_known_command_lists_its_commands(capsys: pytest.CaptureFixture[str]) -> None:
    groups = {name for name, command in command_tree().commands.items() if hasattr(command, "commands")}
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
