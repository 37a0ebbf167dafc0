"""Runs one command line. Errors are converted here to a one-line message and an exit status."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import partial

from ...protocol.errors import ConfigError
from ..resident.front import OFF_VARIABLE
from ..terminal.parameters import BadParameter, parameters_of, read_words
from .commands import COMMANDS, command_of
from .exit_status import Exit, exit_on_error
from .options import COMPLETE_VARIABLE, Group, HelpWanted, with_connection_options
from .output import fail

CLIENT_VARIABLES = {
    *("MESOS_ACTOR_MASTERS", "MESOS_ACTOR_KEY_DIR", "MESOS_ACTOR_INSECURE", "MESOS_ACTOR_CONTEXT"),
    OFF_VARIABLE,
}
"""The variables that options.py and the resident's front read."""


def well_formed(words: Sequence[str]) -> partial[None] | None:
    """Return the call that a command line stands for; None if it needs Typer (see `read_words`)."""
    if not words or not (entry := COMMANDS.get(words[0])):
        return None
    command = command_of(entry)
    words = words[1:]
    if isinstance(command, Group):
        if callable(command.alone) or not words or words[0] not in command.commands:
            return None
        command = command.commands[words[0]]
        words = words[1:]
    command = with_connection_options(command)
    values = read_words(parameters_of(command), words, entry.options_first)
    return None if values is None else partial(command, **values)


def _check_environment() -> None:
    """Reject misspelled variables, which could send a command to the wrong cluster. Common ones need no import."""
    if "MESOS_CONTAINER_ID" in os.environ:  # in a task, where agents and schedulers set others with our prefix
        return
    if any(name.startswith("MESOS_ACTOR_") and name not in CLIENT_VARIABLES for name in os.environ):
        from ..daemon.config import known_variables

        known_variables(os.environ)


def run(arguments: list[str]) -> None:
    """Run one command line; ends the process with its status."""
    completing = COMPLETE_VARIABLE in os.environ
    if not completing:
        try:
            _check_environment()
        except ConfigError as error:
            fail(str(error), Exit.WRONG_USE)
    try:
        with exit_on_error():
            if not completing and (call := well_formed(arguments)):
                call()
            else:
                from .typer_app import run_with_typer

                run_with_typer(arguments or ["--help"])
    except HelpWanted as wanted:
        from .typer_app import print_help

        print_help(wanted.words)
    except BadParameter as error:
        fail(f"Invalid value{error.param_hint and f' for {error.param_hint}'}: {error}", Exit.WRONG_USE)
    # Flush before choosing the status: a command that only prints fails if its output is lost (OutputLost).
    sys.stdout.flush()
    sys.exit(Exit.DONE)
