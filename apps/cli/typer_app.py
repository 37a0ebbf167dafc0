"""The commands as a Typer application, which gives help, completes, and says what is wrong with a command line."""

from __future__ import annotations

import inspect
import os
import re
import sys
from collections.abc import Callable, Sequence
from typing import Annotated, Any, TypeVar

import typer
from typer._click.exceptions import NoSuchOption
from typer.completion import completion_init  # type: ignore[attr-defined]
from typer.core import TyperCommand, TyperGroup
from typer.exceptions import Abort, TyperException

from ..terminal.parameters import REQUIRED, BadParameter, Command, Option, Typed, parameters_of
from .commands import COMMANDS, SECTIONS, command_of
from .exit_status import Exit
from .guidance.about import print_version
from .guidance.guesses import answer_guess, answer_removed_option
from .options import COMPLETE_VARIABLE, Group, with_connection_options
from .output import fail

T = TypeVar("T")
AFTER_DASHES = "mesos-actor.after-dashes"


def summary(command: Any) -> str:
    """Return the first sentence of a command's help."""
    paragraph = " ".join(inspect.cleandoc(command.short_help or command.help or "").split("\n\n")[0].split())
    return re.split(r"(?<=\.) ", paragraph)[0]


class Commands(TyperGroup):
    """A group that lists its commands without cutting their summaries. The top group lists them in sections."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        # Typer reports a missing subcommand as an error whose text is the help, and errors are printed on one line.
        if not args and self.no_args_is_help and not ctx.resilient_parsing:
            print(ctx.get_help(), file=sys.stderr)
            ctx.exit(2)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if args[0] not in self.commands and ctx.parent is not None and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}; choose from {', '.join(self.commands)}")
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        if ctx.parent is None:  # its two options are listed as the commands `help` and `version`
            self.format_commands(ctx, formatter)
        else:
            super().format_options(ctx, formatter)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        if ctx.parent is not None:
            with formatter.section("Commands"):
                formatter.write_dl([(name, summary(command)) for name, command in self.commands.items()])
            return

        width = max(map(len, COMMANDS))
        for title, entries in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in entries.items()])


class DashAwareCommand(TyperCommand):
    """A command that records whether its arguments followed `--`, to distinguish a program from a file name."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        ctx.meta[AFTER_DASHES] = "--" in args
        try:
            return super().parse_args(ctx, args)
        except NoSuchOption as error:
            options = [name for parameter in self.params for name in parameter.opts]
            if answer := answer_removed_option(error.option_name, options):
                ctx.fail(answer)
            raise


def _for_typer(command: Command) -> Command:
    """Return `command` with the signature from which Typer reads its parameters."""
    command = with_connection_options(command)
    parameters = parameters_of(command)

    def call(**values: Any) -> None:
        for name in (parameter.name for parameter in parameters if parameter.annotation is Typed):
            source_of = values[name].get_parameter_source
            names = (value for value in values if (source := source_of(value)) and source.name == "COMMANDLINE")
            values[name] = Typed(frozenset(names), values[name].meta[AFTER_DASHES])
        command(**values)

    call.__doc__ = command.__doc__
    call.__annotations__ = {parameter.name: _annotation(parameter.annotation) for parameter in parameters}
    vars(call)["__signature__"] = inspect.Signature(
        [
            inspect.Parameter(
                name,
                inspect.Parameter.KEYWORD_ONLY,
                annotation=call.__annotations__[name],
                default=inspect.Parameter.empty if default is REQUIRED else default,
            )
            for name, _, default in parameters
        ]
    )
    return call


def _annotation(ours: Any) -> Any:
    if ours in (Typed, typer.Context):
        return typer.Context
    how = ours.__metadata__[-1]
    settings = how.settings | ({"parser": _parser(how.settings["parser"])} if "parser" in how.settings else {})
    declared = typer.Option(*how.names, **settings) if isinstance(how, Option) else typer.Argument(**settings)
    return Annotated[ours.__origin__, declared]


def _parser(ours: Callable[[str], T]) -> Callable[[str], T]:
    def read(text: str) -> T:
        try:
            return ours(text)
        except BadParameter as error:
            raise typer.BadParameter(str(error)) from None

    return read


def application(*words: str) -> typer.Typer:
    """Build the Typer application for a command line; without words, the whole. Only a command that the words name is
    imported. If they do not begin with one, the others are there as names, for suggestions and completion."""
    app = typer.Typer(
        name="mesos-actor",
        help="Many machines as one computer. For one command, see: COMMAND --help",
        cls=Commands,
        no_args_is_help=True,
        add_completion=False,
        rich_markup_mode=None,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": sys.maxsize},
    )
    app.callback(invoke_without_command=True)(_root)
    for name, entry in _called(COMMANDS, words).items():
        if words and name not in words:
            app.command(name, help=entry.summary)(lambda: None)
        else:
            _add(app, name, command_of(entry), words[1:], entry.options_first)
    return app


def _called(commands: dict[str, T], words: Sequence[str]) -> dict[str, T]:
    """Return the command that the first word names, or else all. Each takes 2 ms to build, even if it is not called."""
    return {words[0]: commands[words[0]]} if words and words[0] in commands else commands


def _add(
    app: typer.Typer, name: str, command: Command | Group, words: Sequence[str], options_first: bool = False
) -> None:
    if not isinstance(command, Group):
        settings = {"allow_interspersed_args": not options_first}
        app.command(name, cls=DashAwareCommand, context_settings=settings)(_for_typer(command))
        return
    group = typer.Typer(cls=Commands)
    if callable(command.alone):
        group.callback(invoke_without_command=True)(_for_typer(command.alone))
    else:
        group.info.help = command.alone
        group.info.no_args_is_help = True
    for inner, function in _called(command.commands, words).items():
        _add(group, inner, function, ())
    app.add_typer(group, name=name)


def _root(
    version: Annotated[bool, typer.Option("--version", "-V", help="Print the version and exit.")] = False,
) -> None:
    if version:
        print_version()
        raise typer.Exit


def run_with_typer(words: list[str]) -> None:
    """Run or complete a command line. Raises SystemExit unless it succeeds, and what the command raises."""
    if COMPLETE_VARIABLE in os.environ:
        from .completion import add_completion, typed_command

        command = typer.main.get_command(application(typed_command()))
        completion_init()
        add_completion(command)
    else:
        command = typer.main.get_command(application(*words))
    try:
        status = command.main(words, prog_name="mesos-actor", standalone_mode=False, complete_var=COMPLETE_VARIABLE)
    except TyperException as error:
        # The message names the option; the usual usage block would distract from it.
        fail(answer_guess(words) or error.format_message(), error.exit_code)
    except Abort:
        raise SystemExit(Exit.INTERRUPTED) from None
    if status:
        raise SystemExit(status)


def print_help(words: list[str]) -> None:
    """Print the help of the command that the words begin with. Raises SystemExit if there is no such command."""
    path = words[:2]
    # Only a command's name is passed on: `run ls --help` would start ls on the cluster.
    if path and path[0] in COMMANDS and not isinstance(command_of(COMMANDS[path[0]]), Group):
        path = path[:1]
    run_with_typer([*path, "--help"])
