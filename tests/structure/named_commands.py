"""Finds the commands that a text names, and checks them against the tree of commands."""

import re
from collections.abc import Iterator
from functools import cache
from typing import Any

import typer

from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.commands import COMMANDS
from mesos_actor.apps.cli.guidance.about import LISTS_ALL

PROSE = {"is", "has", "and", "or", "on", "in", "with", "for", "to", "from"}
"""Words that follow the project's name in a sentence. Any other lower-case word there must be a command."""
REMOVED_GROUPS = ("batch", "task", "host", "cluster", "team", "dev")

_PROGRAM = re.compile(r"mesos-actor\"? +(?=([^\n]*))")
_NOT_THE_PROGRAM = re.compile(r"([\w.:@=-]|(?<!bin)/|\b(a|the|of) )$")
"""What precedes the project's name where that is part of a path or a longer name, or a noun in a sentence."""
_QUOTED = re.compile(r"(?<=[ =])(\"[^\"]*\"|'[^']*'|\$\([^()]*\))")
_END = re.compile(r"[`\"'|;#()<>&]|[.,:](?: |$)| -- | --$|mesos-actor")
_WORD = re.compile(r"[a-z][a-z-]*")
_OPTION = re.compile(r"--[a-z][a-z-]*|-[a-zA-Z]+")


@cache
def top_command() -> Any:
    return command_tree()


@cache
def _listed(path: tuple[str, ...]) -> set[str]:
    """Return the commands that the `--help` of this group lists."""
    context = typer.Context(top_command(), info_name="mesos-actor", **top_command().context_settings)
    context.meta[LISTS_ALL] = True
    for word in path:
        group: Any = context.command
        context = typer.Context(group.commands[word], context, word)
    return set(re.findall(r"^  ([a-z-]+)  ", context.get_help(), re.MULTILINE))


def _words(line: str) -> list[str]:
    """Return the words of the command at the start of `line`, without the sentence or the script that goes on."""
    line = _QUOTED.sub("VALUE", line)
    line = _END.split(line, maxsplit=1)[0]
    return [word.strip("[]") for word in line.split()]


def full_commands(text: str) -> Iterator[list[str]]:
    """Yield the words after each `mesos-actor` in a text."""
    text = text.replace("\\\n", " ")
    for found in _PROGRAM.finditer(text):
        before = text[max(0, found.start() - 5) : found.start()]
        if _NOT_THE_PROGRAM.search(before):
            continue
        words = _words(found[1])
        if words and words[0] not in PROSE:
            yield words


def bare_commands(text: str) -> Iterator[list[str]]:
    """Yield the words of each piece in backquotes that is surely one of our commands without `mesos-actor`.

    A single word may be anything, and so may a command's name with other words. So a piece counts only if a group's
    name is followed by a word, or a command's name by a long option.
    """
    for piece in re.findall(r"`([^`]*)`", text):
        words = _words(" ".join(piece.split()))
        if len(words) < 2:
            continue
        if words[0] in REMOVED_GROUPS:
            is_ours = words[1] in COMMANDS or words[1] == "list"
        elif words[0] in COMMANDS:
            is_group = hasattr(top_command().commands[words[0]], "commands")
            has_long_option = any(word.startswith("--") for word in words)
            is_ours = has_long_option or (is_group and _WORD.fullmatch(words[1]) is not None)
        else:
            is_ours = False
        if is_ours:
            yield words


def problem_of(words: list[str]) -> str:
    """Return why these words are not a listed command with its own options, or an empty string."""
    command = top_command()
    path: tuple[str, ...] = ()
    rest = list(words)
    while rest and hasattr(command, "commands") and _WORD.fullmatch(rest[0]):
        name = rest.pop(0)
        if name not in command.commands:
            return f"there is no command {name!r}"
        if name not in _listed(path):
            return f"--help does not list {name!r}"
        command = command.commands[name]
        path += (name,)

    if rest and hasattr(command, "commands") and not rest[0].startswith("-"):
        return ""  # a placeholder, such as COMMAND, stands for the command
    options_first = bool(path) and COMMANDS[path[0]].options_first
    return _option_problem(command, rest, options_first)


def _option_problem(command: Any, words: list[str], options_first: bool) -> str:
    takes_value = {"-h": False, "--help": False}
    for parameter in command.params:
        for name in (*parameter.opts, *parameter.secondary_opts):
            takes_value[name] = not getattr(parameter, "is_flag", False)

    rest = list(words)
    while rest:
        option, equals, _ = rest.pop(0).partition("=")
        if not _OPTION.fullmatch(option):
            if options_first:
                break  # the other options are those of the user's program
            continue

        names = [option] if option.startswith("--") else [f"-{letter}" for letter in option[1:]]
        for name in names:
            if name not in takes_value:
                return f"there is no option {name}"
        # A value may begin with a dash, as in `--sort -cpus`. A text may also name two options without their values.
        if takes_value[names[-1]] and not equals and rest and not rest[0].startswith("--"):
            rest.pop(0)
    return ""
