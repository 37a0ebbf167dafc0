"""A process whose standard output is closed, full, or read by nobody says so in one line and keeps its exit status."""

import subprocess
import sys

import pytest

PRINTS = "print('an-id')"
PRINTS_MUCH = "print('line\\n' * 100_000)"
HAS_A_STATUS = "print('an-id'); raise SystemExit(4)"
GOES_ON = "from mesos_actor.runtime.standard_streams import say; say('one'); say('two'); raise SystemExit(0)"
OPENS_A_FILE = "import os; assert os.open('/dev/null', os.O_RDONLY) > 2; print(end='')"


def ended(command: str, redirection: str) -> tuple[int, str, str]:
    """Exit status, standard output and standard error of a command line that does `command`, started by a shell with
    this redirection."""
    program = f"import mesos_actor.apps.cli as cli; cli._run = lambda arguments: exec({command!r}, {{}}); cli.main()"
    done = subprocess.run(
        ["bash", "-c", f'"$0" -c "$1" {redirection}; exit ${{PIPESTATUS[0]}}', sys.executable, program],
        capture_output=True,
        text=True,
        timeout=60,
    )
    return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize(
    ("redirection", "why"), [(">&-", "Bad file descriptor"), (">/dev/full", "No space left on device")]
)
@pytest.mark.parametrize(
    ("command", "status", "lost"),
    [
        (PRINTS, 1, "; it was to say: an-id"),
        (PRINTS_MUCH, 1, ""),
        (HAS_A_STATUS, 4, "; it was to say: an-id"),
        (GOES_ON, 0, "; it was to say: one"),
    ],
)
def test_lost_output_is_one_line_and_changes_only_the_status_of_who_just_prints(
    redirection: str, why: str, command: str, status: int, lost: str
) -> None:
    assert ended(command, redirection) == (status, "", f"mesos-actor: standard output: {why}{lost}\n")


@pytest.mark.parametrize(("command", "status"), [(PRINTS_MUCH, 0), (HAS_A_STATUS, 4)])
def test_a_reader_that_closes_the_pipe_causes_no_error(command: str, status: int) -> None:
    assert ended(command, "| true") == (status, "", "")


@pytest.mark.parametrize(("command", "status"), [(PRINTS, 1), (HAS_A_STATUS, 4)])
def test_without_standard_error_the_status_tells(command: str, status: int) -> None:
    assert ended(command, ">&- 2>&-") == ended(command, ">/dev/full 2>/dev/full") == (status, "", "")


def test_no_file_takes_the_place_of_a_closed_stream() -> None:
    assert ended(OPENS_A_FILE, "<&- >&- 2>&-") == (0, "", "")


@pytest.mark.slow
def test_a_character_that_the_locale_lacks_is_escaped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.setenv("PYTHONUTF8", "0")

    # The second word is a file's name, as Python has read it in this locale.
    assert ended(r"print('Z\xfcrich', 'K\udcc3\udcb6ln')", "") == (0, "Z\\xfcrich Köln\n", "")
