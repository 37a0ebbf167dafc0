"""Lets commands share options. Typer reads a command's options from its signature, so a decorator extends that."""

import inspect
from collections.abc import Callable, Iterable
from inspect import Parameter

Command = Callable[..., None]


def keyword(name: str, annotation: object, default: object) -> Parameter:
    """Return the keyword-only parameter `name: annotation = default`."""
    return Parameter(name, Parameter.KEYWORD_ONLY, annotation=annotation, default=default)


def parameters_of(function: Callable[..., object]) -> list[Parameter]:
    """Return a function's parameters with their annotations evaluated, and without its `**keywords`."""
    parameters = inspect.signature(function, eval_str=True).parameters.values()
    return [parameter for parameter in parameters if parameter.kind is not Parameter.VAR_KEYWORD]


def set_parameters(command: Command, parameters: Iterable[Parameter]) -> Command:
    """Give this signature to a command that takes `**keywords`, and return the command."""
    keywords = [parameter.replace(kind=Parameter.KEYWORD_ONLY) for parameter in parameters]
    vars(command)["__signature__"] = inspect.Signature(keywords)
    command.__annotations__ = {}  # Typer would prefer these to the signature's
    return command
