"""The decorator `listing`, which adds `--output`, `--sort` and `--watch` to a command that prints a table."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Annotated, Any

import typer

from .table import VIEW, View

_OUTPUT = typer.Option(
    "--output",
    "-o",
    metavar="wide|json",
    help="wide: all columns, even if they do not fit. json: the same as --json.",
    autocompletion=lambda: ["wide", "json"],
)
_SORT = typer.Option("--sort", metavar="COLUMN[,…]", help="Sort by these columns; -COLUMN puts the largest first.")
Sort = Annotated[str, _SORT]
_WATCH = typer.Option("--watch", "-w", help="Refresh every 2 s until q or Ctrl-C. In a pipe: print each change.")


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
            raise typer.BadParameter(f"--output: {output!r} is not one of wide, json")
        if output == "json":
            named["as_json"] = True
        token = VIEW.set(View(output == "wide", sort))
        try:
            if watch:
                from .screen import watch_command

                watch_command(lambda: command(*arguments, **named))
            else:
                command(*arguments, **named)
        finally:
            VIEW.reset(token)

    # Typer reads a command's options from its signature and annotations.
    signature = inspect.signature(command, eval_str=True)
    parameters = list(signature.parameters.values())
    at = next((at for at, one in enumerate(parameters) if one.name == "cluster"), len(parameters))
    parameters[at:at] = (
        inspect.Parameter(
            name, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=kind(), annotation=Annotated[kind, how]
        )
        for name, (kind, how) in options.items()
    )
    vars(run)["__signature__"] = signature.replace(parameters=parameters)
    run.__annotations__ = {one.name: one.annotation for one in parameters}
    return run
