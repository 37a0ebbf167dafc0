"""What a user of Docker, kubectl or Nomad types first works, or is answered with the right command."""

import pytest

from mesos_actor._version import __version__
from mesos_actor.apps.cli import app
from mesos_actor.apps.cli.commands import COMMANDS
from mesos_actor.apps.cli.guidance.guesses import ANY_NAME, GUESSES, answer_guess
from tests.structure.named_commands import problem_of, top_command

SPELLINGS = sorted({spelling for guess in GUESSES for spelling in guess.spellings()})


def _run(capsys: pytest.CaptureFixture[str], line: str) -> tuple[object, str]:
    """Return the exit status of a command line, and all that it has printed."""
    with pytest.raises(SystemExit) as ended:
        app.run(line.split())
    printed = capsys.readouterr()
    return ended.value.code, printed.out + printed.err


def test_every_suggestion_is_a_listed_command() -> None:
    for guess in GUESSES:
        words = guess.command.split()
        assert words[0] in COMMANDS, guess
        assert problem_of(words) == "", guess


def test_every_guess_is_answered_with_its_command() -> None:
    for guess in GUESSES:
        for spelling in guess.spellings():
            words = spelling.replace(ANY_NAME, "web").split()
            assert f"mesos-actor {guess.command}" in answer_guess([*words, "web"]), spelling


def test_no_guess_is_a_line_that_would_run() -> None:
    """Such an entry would only ever hide the real error of a line."""
    for spelling in SPELLINGS:
        words = spelling.split()
        command = top_command().commands.get(words[0])
        if command is None or problem_of(words):
            continue
        arguments = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
        assert len(words) == 2, spelling
        assert not hasattr(command, "commands"), spelling
        assert arguments == [], spelling


def test_no_suggestion_tells_the_user_to_stop_the_cluster() -> None:
    assert [guess for guess in GUESSES if guess.command.split()[0] == "stop"] == []


@pytest.mark.parametrize(
    ("line", "right"),
    [
        ("nodes", "hosts"),
        ("host list", "hosts"),
        ("get nodes -o wide", "hosts"),
        ("get pods", "tasks"),
        ("task list", "tasks"),
        ("node drain h1 --force", "drain"),
        ("help node drain", "drain"),
        ("teardown 3", "cancel JOB"),
        ("roles --json", "shares"),
        ("reserve h1 cpus:1 --role eng", "reservation add"),
        ("unreserve h1 --role eng", "reservation remove"),
        ("reservations", "reservation list"),
        ("service logs web", "logs JOB"),
        ("status web", "show JOB"),
        ("describe web", "show JOB"),
        ("job run web.toml", "apply FILE"),
        ("apply -f web.toml", "apply FILE"),
    ],
)
def test_a_guess_ends_with_the_right_command(capsys: pytest.CaptureFixture[str], line: str, right: str) -> None:
    status, printed = _run(capsys, line)

    assert status == 2
    assert f"use: mesos-actor {right}" in printed
    assert len(printed.splitlines()) == 1


@pytest.mark.parametrize("line", ["stop web", "stop web db", "stop -- web", "stop --work-dir x web", "help stop web"])
def test_stop_with_a_name_stops_nothing(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.setattr("mesos_actor.apps.cli.operators.serve.load_config", lambda _: pytest.fail("stop has begun"))

    status, printed = _run(capsys, line)

    assert status == (0 if line.startswith("help") else 2)
    assert line != "stop web" or "use: mesos-actor cancel JOB" in printed


@pytest.mark.parametrize(
    ("line", "same"),
    [
        ("help", "--help"),
        ("help logs", "logs --help"),
        ("help service scale", "service scale --help"),
        ("help run ls", "run --help"),
    ],
)
def test_help_is_a_command(capsys: pytest.CaptureFixture[str], line: str, same: str) -> None:
    status, printed = _run(capsys, line)

    assert status == 0
    assert printed == _run(capsys, same)[1]


def test_version_is_a_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert _run(capsys, "version") == (0, f"mesos-actor {__version__}\n")
