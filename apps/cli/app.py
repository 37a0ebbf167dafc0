"""The Typer application with all commands. Errors are converted here to a one-line message and an exit status."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Sequence

import typer
from typer.completion import completion_init  # type: ignore[attr-defined]
from typer.exceptions import Abort, TyperException
from typer.models import CommandInfo

from ...protocol.errors import ConfigError
from ..terminal.help_page import Commands
from .exit_status import Exit, exit_on_error
from .options import with_connection_options
from .output import fail

COMPLETE_VARIABLE = "_MESOS_ACTOR_COMPLETE"
"""Set by the script that `mesos-actor completion` prints, when the shell requests completions."""

CLIENT_VARIABLES = {"MESOS_ACTOR_MASTERS", "MESOS_ACTOR_KEY_DIR", "MESOS_ACTOR_INSECURE"}
"""The variables that options.py reads."""
MODULES: dict[str, tuple[str, ...]] = {
    "operators.serve": ("start", "init"),
    "work": ("run", "submit", "wait", "kill", "teardown", "logs"),
    "files": ("files",),
    "exec_command": ("exec", "attach", "signal"),
    "show": ("status", "agents", "frameworks", "tasks", "offers", "roles", "why", "top"),
    "page": ("page",),
    "events": ("events",),
    "history": ("history", "trace"),
    "operators.hosts": ("cordon", "drain", "uncordon", "maintenance"),
    "operators.access": ("access", "audit"),
    "operators.volumes": ("reserve", "unreserve", "reservations", "volume"),
    "operators.keys": ("keys",),
    "operators.secret": ("secret",),
    "discovery": ("endpoints", "dns"),
    "operators.masters": ("masters",),
    "operators.reload": ("reload",),
    "operators.registry": ("registry",),
    "simulate": ("sim", "replay"),
    "cron": ("cron",),
    "actors": ("actors",),
    "operators.quota": ("quota",),
    "operate": (),  # the default: a command that is not listed is looked for here
    "chaos": ("chaos",),
}
"""Module -> its commands. `help_page.SECTIONS` orders them in the help."""


def application(*words: str) -> typer.Typer:
    """Build the Typer application with only the command that `words` call, or with all if they call none. Each command
    takes 2 ms to build, even if it is not called."""
    name = next(iter(words), "")
    app = _application_of([module for module, commands in MODULES.items() if name in commands] or ["operate"])
    if name not in (*map(_name_of, app.registered_commands), *(group.name for group in app.registered_groups)):
        app = _application_of(list(MODULES))
    _prepare(app, words)
    return app


def _name_of(command: CommandInfo) -> str:
    return command.name or str(getattr(command.callback, "__name__", ""))


def _application_of(modules: list[str]) -> typer.Typer:
    app = typer.Typer(
        name="mesos-actor",
        help="Make many machines look like one computer, and share it among many frameworks.",
        cls=Commands,
        no_args_is_help=True,
        add_completion=False,
        rich_markup_mode=None,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": sys.maxsize},
    )
    app.callback(invoke_without_command=True)(_root)
    for name in modules:
        importlib.import_module(f"mesos_actor.apps.cli.{name}").register(app)
    for group in app.registered_groups:
        group.cls = Commands
    return app


def _root(version: bool = typer.Option(False, "--version", "-V", help="Print the version and exit.")) -> None:
    if version:
        from mesos_actor._version import __version__

        print(f"mesos-actor {__version__}")
        raise typer.Exit


def _check_environment() -> None:
    """Reject misspelled variables, which could send a command to the wrong cluster. Common ones need no import."""
    if any(name.startswith("MESOS_ACTOR_") and name not in CLIENT_VARIABLES for name in os.environ):
        from ..daemon.config import known_variables

        known_variables(os.environ)


def _prepare(app: typer.Typer, words: Sequence[str]) -> None:
    """Remove the commands that these words do not call, so that Typer does not build them, and give the others their
    options. Keeps all commands of a level on which the words name none, for its help and its errors."""
    name = next(iter(words), "")
    commands = [one for one in app.registered_commands if _name_of(one) == name]
    groups = [one for one in app.registered_groups if one.name == name]
    if commands or groups:
        app.registered_commands, app.registered_groups = commands, groups
    for group in app.registered_groups:
        if group.typer_instance is not None:
            _prepare(group.typer_instance, words[1:] if groups else ())
    for one in (*app.registered_commands, app.registered_callback):
        if one is not None and one.callback is not None:
            one.callback = with_connection_options(one.callback)


def run(arguments: list[str]) -> None:
    """Run one command line; ends the process with its status."""
    completing = COMPLETE_VARIABLE in os.environ
    if not completing:
        try:
            _check_environment()
        except ConfigError as error:
            fail(str(error), Exit.WRONG_USE)
    words = arguments
    if completing:
        from .completion import typed_command

        words = [typed_command()]
    command = typer.main.get_command(application(*words))
    if completing:
        from .completion import add_completion

        completion_init()
        add_completion(command)
    try:
        with exit_on_error():
            status = command.main(
                arguments or ["--help"], prog_name="mesos-actor", standalone_mode=False, complete_var=COMPLETE_VARIABLE
            )
    except TyperException as error:
        # The message names the option; the usual usage block would distract from it.
        fail(error.format_message(), error.exit_code)
    except Abort:
        raise SystemExit(Exit.INTERRUPTED) from None
    # Flush before choosing the status: a command that only prints fails if its output is lost (OutputLost).
    sys.stdout.flush()
    sys.exit(status if isinstance(status, int) else 0)
