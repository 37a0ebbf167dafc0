"""The Typer application: builds the tree of commands, and runs one command line.

Each command is imported and built at its first use, and only once. Errors become one line and an exit status here.
"""

import os
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache, partial
from typing import Annotated, Any

import typer
from typer.core import TyperCommand, TyperGroup

from mesos_actor.apps.cli.commands import COMMANDS, command_of
from mesos_actor.apps.cli.exit_status import Exit, exit_on_error
from mesos_actor.apps.cli.options import COMPLETE_VARIABLE, HAS_DASHES, Subcommands, with_connection_options
from mesos_actor.apps.cli.output import fail, note
from mesos_actor.apps.cli.plain_values import convert_plainly, skip_absent_help
from mesos_actor.apps.resident.front import OFF_VARIABLE
from mesos_actor.apps.terminal.signatures import Command
from mesos_actor.runtime.progress import notices_to
lazy from mesos_actor.apps.cli.completion import complete_command, complete_line
lazy from mesos_actor.apps.cli.guidance.about import print_version
lazy from mesos_actor.apps.cli.guidance.guesses import answer_guess
lazy from mesos_actor.apps.cli.guidance.help_pages import write_overview, write_parameters, write_subcommands
lazy from mesos_actor.apps.daemon.config import known_variables

CLIENT_VARIABLES = {
    *("MESOS_ACTOR_MASTERS", "MESOS_ACTOR_KEY_DIR", "MESOS_ACTOR_INSECURE", "MESOS_ACTOR_CONTEXT"),
    *("MESOS_ACTOR_TEST_MASTERS", OFF_VARIABLE),
}
"""The variables that options.py, `credentials` and the resident's front read."""
_TYPER_ERROR: Any = next(base for base in typer.BadParameter.__mro__ if Exception in base.__bases__)
"""The base class of Typer's errors. Its name and its module differ between releases of Typer."""


class _LazyCommands(Mapping[str, Any]):
    """Name -> command. Importing and building all commands takes ten times as long as running a short one."""

    def __init__(self, names: Collection[str], build: Callable[[str], object]) -> None:
        self._names = names
        self._build = cache(build)

    def __getitem__(self, name: str) -> Any:
        if name not in self._names:
            raise KeyError(name)
        return self._build(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)


class _PlainHelp:
    """A base of all commands. Typer makes their option --help only when it parses a line."""

    def get_help_option(self, ctx: Any) -> Any:
        typers: Any = super()
        option = typers.get_help_option(ctx)
        skip_absent_help(option)
        return option


class _Program(_PlainHelp, TyperGroup):
    """`mesos-actor` itself. It lists its commands from their table, so that it need not build them."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        write_overview(ctx, formatter)

    def shell_complete(self, ctx: Any, incomplete: str) -> list[Any]:
        if incomplete.startswith("-"):
            return super().shell_complete(ctx, incomplete)
        return complete_command({name: entry.summary for name, entry in COMMANDS.items()}, incomplete)


class _Subcommands(_PlainHelp, TyperGroup):
    """A group of commands, such as `service`, built from a `Subcommands`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        # Typer reports a missing subcommand as an error whose text is the help, and errors are printed on one line.
        if not args and self.no_args_is_help and not ctx.resilient_parsing:
            print(ctx.get_help(), file=sys.stderr)
            ctx.exit(2)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if args[0] not in self.commands and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}; choose from {', '.join(self.commands)}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        write_subcommands(self.commands, formatter)


class _Leaf(_PlainHelp, TyperCommand):
    """A command without subcommands."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        ctx.meta[HAS_DASHES] = "--" in args
        return super().parse_args(ctx, args)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        write_parameters(ctx, formatter)


@cache
def command_tree() -> TyperGroup:
    """Return the root of all commands."""
    commands: Any = _LazyCommands(COMMANDS, _build_entry)
    root = _build_leaf("mesos-actor", _root)
    return _Program(
        name=root.name,
        commands=commands,
        params=root.params,
        callback=root.callback,
        invoke_without_command=True,
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": sys.maxsize},
    )


def _root(
    version: Annotated[bool, typer.Option("--version", "-V", help="Print the version and exit.")] = False,
) -> None:
    if version:
        print_version()
        raise typer.Exit


def _build_entry(name: str) -> object:
    entry = COMMANDS[name]
    command = command_of(entry)
    if not isinstance(command, Subcommands):
        return _build_leaf(name, command, options_first=entry.options_first)

    commands: Any = _LazyCommands(command.commands, lambda word: _build_leaf(word, command.commands[word]))
    build_group = partial(_Subcommands, name=name, commands=commands, rich_markup_mode=None)
    if isinstance(command.alone, str):
        return build_group(help=command.alone, no_args_is_help=True)
    alone = _build_leaf(name, command.alone)
    return build_group(help=alone.help, params=alone.params, callback=alone.callback, invoke_without_command=True)


def _build_leaf(name: str, command: Command, *, options_first: bool = False) -> Any:
    app = typer.Typer(add_completion=False, rich_markup_mode=None)
    register = app.command(name, cls=_Leaf, context_settings={"allow_interspersed_args": not options_first})
    command = with_connection_options(command)
    register(command)
    built = typer.main.get_command(app)
    convert_plainly(built, command)
    return built


def _check_environment() -> None:
    """Reject misspelled variables, which could send a command to the wrong cluster. Common ones need no import."""
    if "MESOS_CONTAINER_ID" in os.environ:  # in a task, where agents and schedulers set others with our prefix
        return
    if any(name.startswith("MESOS_ACTOR_") and name not in CLIENT_VARIABLES for name in os.environ):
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
    except _TYPER_ERROR as error:
        # The message names the option; the usual usage block would distract from it.
        fail(answer_guess(words) or error.format_message(), error.exit_code)


def run(arguments: list[str]) -> None:
    """Run one command line; ends the process with its status."""
    if COMPLETE_VARIABLE in os.environ:
        complete_line(command_tree())

    with exit_on_error(), notices_to(lambda text: note(f"mesos-actor: {text}")):
        _check_environment()
        _invoke(arguments or ["--help"])
    # Flush before choosing the status: a command that only prints fails if its output is lost (OutputLost).
    sys.stdout.flush()
    sys.exit(Exit.DONE)
