"""Runs the command line in the test's own process: importing it takes 0.3 s, and most commands take 0.02 s."""

import contextlib
import os
import signal
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NoReturn
from unittest import mock

import pytest

from mesos_actor.apps import cli


class Executed(BaseException):
    """The command would have replaced its process by another program, as `start` does."""

    def __init__(self, command: Sequence[str]) -> None:
        self.command = list(command)


def run_command(
    arguments: Sequence[str], env: Mapping[str, str], directory: Path, out: Path, err: Path, limit_s: float
) -> int:
    """Run a command with this environment and working directory, without input. Returns its exit status, or raises
    Executed. Its output is appended to `out` and `err`. Only the main thread can call it."""

    def execute(_program: str, command: Sequence[str]) -> NoReturn:
        raise Executed(command)

    def give_up(*_: object) -> NoReturn:
        said = f"--- out\n{out.read_text(errors='replace')}\n--- err\n{err.read_text(errors='replace')}"
        pytest.fail(f"mesos-actor {' '.join(arguments)} still runs after {limit_s:g} s\n{said}")

    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch.dict(os.environ, env, clear=True))
        stack.enter_context(mock.patch("os.execv", execute))
        stack.enter_context(
            mock.patch("mesos_actor.apps.cli.operators.serve.show_as", side_effect=OSError)
        )  # so `start` executes
        stack.enter_context(contextlib.chdir(directory))
        for number, (name, path) in enumerate({"stdin": Path(os.devnull), "stdout": out, "stderr": err}.items()):
            stack.enter_context(_redirected(number, name, path))
        stack.callback(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, give_up))
        stack.callback(signal.setitimer, signal.ITIMER_REAL, 0)
        signal.setitimer(signal.ITIMER_REAL, limit_s, 1)  # repeated, because an event loop's callback swallows it
        try:
            cli._run(list(arguments))
        except SystemExit as ended:
            return int(ended.code or 0)
    return 0


@contextlib.contextmanager
def _redirected(number: int, name: str, path: Path) -> Iterator[None]:
    """Make `path` both the descriptor `number` and the stream `sys.NAME`."""
    mode, before = "a" if number else "r", os.dup(number)
    try:
        with open(path, mode) as file:
            os.dup2(file.fileno(), number)
        with open(number, mode, buffering=1, closefd=False) as stream, mock.patch(f"sys.{name}", stream):
            yield
    finally:
        os.dup2(before, number)
        os.close(before)
