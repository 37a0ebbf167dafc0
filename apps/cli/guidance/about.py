"""The commands that tell about the program itself: `help` and `version`."""

from __future__ import annotations

from typing import Annotated

from ...terminal.parameters import Argument
from ..options import HelpWanted


def show_help(
    words: Annotated[
        list[str] | None, Argument(metavar="[COMMAND]", help="A command, such as logs or service scale.")
    ] = None,
) -> None:
    """List all commands, or explain one. COMMAND --help does the same."""
    raise HelpWanted(words or [])


def print_version() -> None:
    """Print the version of this program. --version does the same."""
    from mesos_actor._version import __version__

    print(f"mesos-actor {__version__}")
