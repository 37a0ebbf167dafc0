"""`--watch` and the progress line on a real pseudo-terminal."""

import contextlib
import os
import subprocess
import sys

import pytest

from mesos_actor.runtime.progress import Activity

WATCH = """
from mesos_actor.apps.terminal.screen import watch_command
from mesos_actor.protocol.errors import Unavailable
runs = iter(["first"])
def command():
    if not (text := next(runs, "")):
        raise Unavailable("no leader")
    print(text)
watch_command(command, 0.01)
"""
PROGRESS = """
import signal
from mesos_actor.runtime import progress
progress.SHOW_AFTER_S = progress.TICK_S = 0.01
progress.enable()
with progress.activity("copying \\x1b[2J") as shown:
    shown.fraction = 0.5
    while not progress._line.is_drawn:
        signal.pause()
    print("half a line", end="", flush=True)
    for _ in range(3):
        signal.pause()
    print(" is not drawn over")
"""


def on_terminal(program: str, quit_after: bytes = b"") -> str:
    """Return all that the program writes to its controlling terminal. Types `q` once `quit_after` has appeared."""
    ours, theirs = os.openpty()
    command = [sys.executable, "-c", f"import os; os.login_tty(os.dup(0))\n{program}"]
    env, seen = {**os.environ, "TERM": "xterm"}, b""
    with subprocess.Popen(command, stdin=theirs, env=env) as process, contextlib.suppress(OSError):
        os.close(theirs)
        while piece := os.read(ours, 4_096):
            seen += piece
            if quit_after and quit_after in seen:
                quit_after = b""
                os.write(ours, b"q")
    os.close(ours)
    assert process.returncode == 0, seen
    return seen.decode()


@pytest.mark.slow
def test_a_watch_keeps_the_last_output_through_an_outage_and_restores_the_screen() -> None:
    seen = on_terminal(WATCH, b"outdated: no leader")

    assert "first" in seen.rpartition("outdated: no leader")[2]
    assert seen.endswith("\x1b[?1049l")


@pytest.mark.slow
def test_the_progress_line_gives_way_to_other_output() -> None:
    seen = on_terminal(PROGRESS)

    assert "|########........| copying ?[2J\r\x1b[Khalf a line is not drawn over\r\n" in seen


@pytest.mark.parametrize(
    ("fraction", "expected"), [(None, "00:10 copying {a} to the other h"), (0.25, "00:10 |####............| copying")]
)
def test_the_progress_line_fits_the_terminal(fraction: float | None, expected: str) -> None:
    shown = Activity("copying {a} to the other host")
    shown.began_s = 0
    shown.fraction = fraction

    assert shown.line(now_s=10, width=33) == expected
