"""How a command declares its options and arguments, and reading a well-formed command line by them.

A command is a function whose parameters are `Annotated[TYPE, Option(…)]` or `Annotated[TYPE, Argument(…)]`. Typer gets
the same declarations, for help, completion and errors. It is loaded only then: that takes longer than a whole command.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from types import UnionType
from typing import Any, NamedTuple, get_type_hints

Command = Callable[..., None]
REQUIRED: Any = object()
"""The default of a parameter that has none."""
_PLAIN_SETTINGS = {"help", "metavar", "show_default", "autocompletion", "envvar", "parser"}
"""The settings with which `read_words` can read a parameter."""


class Argument:
    """A positional parameter. `settings` are those of `typer.Argument`; a `parser` raises BadParameter."""

    def __init__(self, *names: str, **settings: Any) -> None:
        self.names = names
        self.settings = settings


class Option(Argument):
    """A named parameter, like `typer.Option`. Without `names`, the parameter `key_dir` is `--key-dir`."""


class BadParameter(Exception):
    """A value, or a combination of options, is wrong. `param_hint` names the option, unless a parser raises this."""

    def __init__(self, text: str, param_hint: str = "") -> None:
        super().__init__(text)
        self.param_hint = param_hint


class Typed(NamedTuple):
    """What a parameter of this type gets: which parameters the user has typed, and whether the line has `--`."""

    names: frozenset[str]
    has_dashes: bool


class Parameter(NamedTuple):
    """A parameter of a command."""

    name: str
    annotation: Any
    default: Any = REQUIRED


def parameters_of(command: Callable[..., object]) -> list[Parameter]:
    """Return what `declare` has set, or else the function's own parameters. `inspect` is too slow to import."""
    if "parameters" in vars(command):
        return list(vars(command)["parameters"])
    code = command.__code__
    defaults = dict(zip(code.co_varnames[: code.co_argcount][::-1], (command.__defaults__ or ())[::-1], strict=False))
    defaults |= command.__kwdefaults__ or {}
    hints = get_type_hints(command, include_extras=True)
    names = code.co_varnames
    return [
        Parameter(name, hints[name], defaults.get(name, REQUIRED))
        for name in names[: code.co_argcount + code.co_kwonlyargcount]
    ]


def declare(command: Command, parameters: Iterable[Parameter]) -> Command:
    """Give these parameters to a command that takes any keywords, and return it."""
    vars(command)["parameters"] = list(parameters)
    return command


def read_words(parameters: Sequence[Parameter], words: Sequence[str], options_first: bool) -> dict[str, Any] | None:
    """Return the value of each parameter, as Typer would. None leaves the line to Typer: it is wrong, asks for help, or
    has a rare form. With `options_first`, all words from the first argument on are arguments."""
    declared = [parameter for parameter in parameters if parameter.annotation is not Typed]
    if not all(hasattr(parameter.annotation, "__metadata__") for parameter in declared):
        return None
    try:
        texts = _texts(declared, list(words), options_first)
        values = {parameter.name: _value(parameter, texts.get(parameter.name, [])) for parameter in declared}
    except (BadParameter, LookupError, ValueError):
        return None
    return {
        parameter.name: values.get(parameter.name, Typed(frozenset(texts), "--" in words)) for parameter in parameters
    }


def _kind(parameter: Parameter) -> Any:
    kind = parameter.annotation.__origin__
    return kind.__args__[0] if isinstance(kind, UnionType) else kind


def _read_option(options: dict[str, Parameter], word: str, rest: list[str], texts: dict[str, list[str]]) -> None:
    """Add the option `word` to `texts`, taking its value from `rest` if need be. Raises LookupError, ValueError."""
    if word.startswith("--") and "=" in word:
        name, _, text = word.partition("=")
        if _kind(options[name]) is bool:
            raise ValueError(word)
        texts.setdefault(options[name].name, []).append(text)
    elif word in options and _kind(options[word]) is not bool:
        texts.setdefault(options[word].name, []).append(rest.pop(0))
    else:
        switches = [options[word]] if word in options else [options[f"-{letter}"] for letter in word[1:]]
        if any(_kind(switch) is not bool for switch in switches):
            raise ValueError(word)
        texts.update({switch.name: ["1"] for switch in switches})


def _texts(parameters: Sequence[Parameter], words: list[str], options_first: bool) -> dict[str, list[str]]:
    """Return the words of each parameter that has any. Raises LookupError, ValueError."""
    options: dict[str, Parameter] = {}
    for parameter in parameters:
        if isinstance(how := parameter.annotation.__metadata__[-1], Option):
            options |= dict.fromkeys(how.names or [f"--{parameter.name.replace('_', '-')}"], parameter)

    texts: dict[str, list[str]] = {}
    arguments: list[str] = []
    while words:
        word = words.pop(0)
        if word == "--":
            break
        if word.startswith("-") and word != "-":
            _read_option(options, word, words, texts)
            continue
        arguments.append(word)
        if options_first:
            break
    arguments += words

    for parameter in parameters:
        if arguments and not isinstance(parameter.annotation.__metadata__[-1], Option):
            count = len(arguments) if _kind(parameter) == list[str] else 1
            texts[parameter.name] = arguments[:count]
            arguments = arguments[count:]
    if arguments:
        raise ValueError(arguments[0])
    return texts


def _value(parameter: Parameter, texts: list[str]) -> object:
    """Convert a parameter's words, or else its variable or default. Raises BadParameter, ValueError."""
    kind = _kind(parameter)
    settings = parameter.annotation.__metadata__[-1].settings
    if not texts and (variable := os.environ.get(settings.get("envvar", ""))):
        texts = [variable]
    if settings.keys() - _PLAIN_SETTINGS or (not texts and parameter.default is REQUIRED):
        raise ValueError(parameter.name)
    if not texts and not isinstance(parameter.default, str):
        return parameter.default
    text = texts[-1] if texts else parameter.default
    if "parser" in settings:
        return settings["parser"](text)
    if kind == list[str]:
        return texts
    if kind is bool and text in ("1", "true"):
        return True
    is_path = kind.__name__ == "Path" and (os.access(text, os.R_OK) or not os.access(text, os.F_OK))
    if kind is str or is_path or (kind is int and text.isascii() and text.removeprefix("-").isdigit()):
        return kind(text)
    raise ValueError(text)
