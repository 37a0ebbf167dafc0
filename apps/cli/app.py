"""Runs one command line. Errors are converted here to a one-line message and an exit status."""

from __future__ import annotations

import os
import sys

import typer
from typer.exceptions import TyperException

from ..resident.front import OFF_VARIABLE
from .command_tree import command_tree
from .exit_status import Exit, exit_on_error
from .options import COMPLETE_VARIABLE
from .output import fail

CLIENT_VARIABLES = {
    *("MESOS_ACTOR_MASTERS", "MESOS_ACTOR_KEY_DIR", "MESOS_ACTOR_INSECURE", "MESOS_ACTOR_CONTEXT"),
    OFF_VARIABLE,
}
"""The variables that options.py and the resident's front read."""


def _check_environment() -> None:
    """Reject misspelled variables, which could send a command to the wrong cluster. Common ones need no import."""
    if "MESOS_CONTAINER_ID" in os.environ:  # in a task, where agents and schedulers set others with our prefix
        return
    if any(name.startswith("MESOS_ACTOR_") and name not in CLIENT_VARIABLES for name in os.environ):
        from ..daemon.config import known_variables

        known_variables(os.environ)


def _invoke(words: list[str]) -> None:
    # Typer's own `main` is not used: it would take any EOFError for Ctrl-C, and hide any broken pipe.
    program = command_tree()
    try:
        with program.make_context("mesos-actor", list(words)) as context:
            program.invoke(context)
    except typer.Exit as ended:
        if ended.exit_code:
            sys.exit(ended.exit_code)
    except TyperException as error:
        from .guidance.guesses import answer_guess

        # The message names the option; the usual usage block would distract from it.
        fail(answer_guess(words) or error.format_message(), error.exit_code)


def run(arguments: list[str]) -> None:
    """Run one command line; ends the process with its status."""
    if COMPLETE_VARIABLE in os.environ:
        from .completion import complete_line

        complete_line(command_tree())

    with exit_on_error():
        _check_environment()
        _invoke(arguments or ["--help"])
    # Flush before choosing the status: a command that only prints fails if its output is lost (OutputLost).
    sys.stdout.flush()
    sys.exit(Exit.DONE)
