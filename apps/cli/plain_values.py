"""Converts the plain values of a command line without Typer.

Typer 0.36 imports pydantic to validate any parameter, even an absent --help, which is two fifths of a short command's
time. It has no public way around that, so this module replaces the method `process_value` of each parameter. Typer
still parses the line, converts all other values and words every error. If it renames the method, ours is never called.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, get_args, get_origin

from typer import BadParameter

from mesos_actor.apps.terminal.signatures import Command, parameters_of

type Convert = Callable[[Any, Any], Any]
"""Typer's `process_value`: takes a context and a value, and returns what the command gets."""

_TEXTS = (str | None, list[str], list[str] | None)


def convert_plainly(built: Any, command: Command) -> None:
    """Change the parameters of `built`, which Typer has made of `command`."""
    annotations = {parameter.name: parameter.annotation for parameter in parameters_of(command)}
    for option in built.params:
        if by_typer := _costly_conversion(option):
            option.process_value = partial(_convert, option, by_typer, annotations[option.name])


def skip_absent_help(option: Any) -> None:
    """Change Typer's own option --help, which is None if a command has none."""
    if (by_typer := _costly_conversion(option)) and not isinstance(by_typer, partial):
        option.process_value = partial(_convert_help, by_typer)


def _costly_conversion(option: Any) -> Convert | None:
    """Return None for the versions of Typer without pydantic, whose conversions are cheap and give other types."""
    return getattr(option, "process_value", None) if hasattr(option, "get_runtime_param") else None


def _convert_help(by_typer: Convert, context: Any, value: Any) -> Any:
    return by_typer(context, value) if value else None


def _convert(option: Any, by_typer: Convert, annotation: Any, context: Any, value: Any) -> Any:
    if option.callback or (option.required and not value):
        return by_typer(context, value)

    kind, declared = get_args(annotation)[:2] if get_origin(annotation) is Annotated else (annotation, None)
    parser = getattr(declared, "parser", None)
    if value is None or (not parser and kind in (str, bool, int) and type(value) is kind):
        return value
    if parser or kind in _TEXTS:
        parse = parser or str
        with contextlib.suppress(BadParameter, ValueError):  # Typer meets the error again, and names the option
            return list(map(parse, value)) if option.multiple or option.nargs == -1 else parse(value)
    return by_typer(context, value)
