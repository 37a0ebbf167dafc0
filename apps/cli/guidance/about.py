"""The commands `help` and `version`, which describe the program itself."""

from typing import Annotated

from typer import Argument, Context, Option
from typer.core import TyperGroup

lazy from mesos_actor._version import __version__

LISTS_ALL = "mesos-actor.lists-all"
"""The key in Typer's `Context.meta` that is true for `help --all`."""


def show_help(
    context: Context,
    words: Annotated[
        list[str] | None, Argument(metavar="[COMMAND]", help="A command, such as logs or service scale.")
    ] = None,
    lists_all: Annotated[bool, Option("--all", help="Describe every command, not only the daily ones.")] = False,
) -> None:
    """List the commands, or explain one. COMMAND --help does the same."""
    if words and lists_all:
        context.fail("give either a command or --all")
    context.meta[LISTS_ALL] = lists_all

    explained = context.find_root()
    for word in words or ():
        if isinstance(explained.command, TyperGroup):
            _, command, _ = explained.command.resolve_command(explained, [word])
            assert command is not None  # an unknown word has raised
            explained = Context(command, explained, word)
    print(explained.get_help())


def print_version() -> None:
    """Print the version of this program. --version does the same."""
    print(f"mesos-actor {__version__}")
