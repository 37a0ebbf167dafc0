"""The decorator `listing`, which adds `--output`, `--sort` and `--watch` to a command that prints a table."""

import functools
from collections.abc import Callable
from typing import Annotated, Any

from typer import BadParameter, Option

from mesos_actor.apps.terminal.signatures import keyword, parameters_of, set_parameters
from mesos_actor.apps.terminal.table import VIEW, View
lazy from mesos_actor.apps.terminal.screen import watch_command

_OUTPUT = Option(
    "--output",
    "-o",
    metavar="wide|json",
    help="wide: all columns, even if they do not fit. json: the same as --json.",
    autocompletion=lambda: ["wide", "json"],
)
_SORT = Option("--sort", metavar="COLUMN[,…]", help="Sort by these columns; -COLUMN puts the largest first.")
Sort = Annotated[str, _SORT]
_WATCH = Option("--watch", "-w", help="Refresh every 2 s until q or Ctrl-C. In a pipe: print each change.")


def listing(command: Callable[..., None]) -> Callable[..., None]:
    """Add `--output`, `--sort` and `--watch` to a command that calls `print_rows` and has the parameter `as_json`."""
    return _with_options(command, output=(str, _OUTPUT), sort=(str, _SORT), watch=(bool, _WATCH))


def watchable(command: Callable[..., None]) -> Callable[..., None]:
    """Add `--watch` to a command that only reads and prints."""
    return _with_options(command, watch=(bool, _WATCH))


def _with_options(command: Callable[..., None], **options: tuple[type, Any]) -> Callable[..., None]:
    @functools.wraps(command)
    def run(*arguments: Any, output: str = "", sort: str = "", watch: bool = False, **named: Any) -> None:
        if output not in ("", "wide", "json"):
            raise BadParameter(f"--output: {output!r} is not one of wide, json")
        if output == "json":
            named["as_json"] = True
        token = VIEW.set(View(output == "wide", sort, watch))
        try:
            if watch:
                watch_command(lambda: command(*arguments, **named))
            else:
                command(*arguments, **named)
        finally:
            VIEW.reset(token)

    parameters = parameters_of(command)
    at = next((at for at, parameter in enumerate(parameters) if parameter.name == "cluster"), len(parameters))
    parameters[at:at] = (keyword(name, Annotated[kind, how], kind()) for name, (kind, how) in options.items())
    return set_parameters(run, parameters)
