"""Shell completion of the names of tasks, hosts, services, frameworks and roles, which the leading master is asked for.

A parameter gets completion by its name (see `SOURCES`), so a command needs no code for it.
"""

import contextlib
import os
import re
import time
from collections.abc import Callable, Iterable
from itertools import groupby
from operator import attrgetter
from typing import Annotated, Any, NamedTuple

from typer import Argument, BadParameter
from typer.completion import completion_init, get_completion_script  # type: ignore[attr-defined]
from typer.core import TyperGroup

from mesos_actor.apps.cli.options import COMPLETE_VARIABLE
from mesos_actor.apps.terminal.table import Row
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.protocol.rows.cluster import RoleRow
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow
lazy from mesos_actor.runtime.client import Client

if BadParameter.__module__.startswith("typer."):
    from typer._click.shell_completion import CompletionItem
else:  # older releases of Typer have no copy of Click
    from click.shell_completion import CompletionItem  # type: ignore[import-not-found, no-redef]


TIMEOUT_S = 1.5
"""How long a completion waits for an answer, and after how long it asks no more. The shell is blocked meanwhile."""
MAX_NAMES = 1_000
"""The most names that one completion offers."""
SAFE_NAME = re.compile(r"\w[\w.@+/-]*", re.ASCII)
"""The pattern of the names that completion offers. Other users choose names, and the shell puts them on the command
line unquoted.
"""


class CompletionSource[RowT: Row = Any](NamedTuple):
    """A source of names for shell completion: a query, and a function that returns the names in one of its rows."""

    query: str
    names: Callable[[RowT], Iterable[str]]


def _jobs(kind: str) -> CompletionSource:
    def names(row: JobRow) -> list[str]:
        return [row["name"]] if row["state"] != "removed" and row["labels"].get("mesos-actor/kind") == kind else []

    return CompletionSource("frameworks", names)


TASKS: CompletionSource[TaskRow] = CompletionSource("tasks", lambda row: [row["task_id"]])
"""The source of tasks' ids."""
HOSTS: CompletionSource[HostRow] = CompletionSource(
    "agents", lambda row: [row["hostname"]] if row["state"] != "gone" else []
)
"""The source of hosts' names."""
FRAMEWORK_IDS: CompletionSource[JobRow] = CompletionSource("frameworks", lambda row: [row["framework_id"]])
"""The source of frameworks' ids."""
FRAMEWORK_NAMES: CompletionSource[JobRow] = CompletionSource(
    "frameworks", lambda row: [row["name"]] if row["state"] != "removed" else []
)
"""The source of the names of frameworks that have not ended."""
ALL_NAMES: CompletionSource[JobRow] = CompletionSource("frameworks", lambda row: [row["name"]])
"""The source of the names of all frameworks, including ended ones."""
AGENT_IDS: CompletionSource[HostRow] = CompletionSource("agents", lambda row: [row["agent_id"]])
"""The source of agents' ids."""
ROLES: CompletionSource[RoleRow] = CompletionSource("roles", lambda row: [row["role"]])
"""The source of roles' names."""
SOURCES: dict[str, tuple[CompletionSource, ...]] = {
    "task": (TASKS,),
    "task_id": (TASKS,),
    "host": (HOSTS,),
    "hosts": (HOSTS,),
    "agent": (AGENT_IDS,),
    "framework": (FRAMEWORK_NAMES, FRAMEWORK_IDS),
    "job": (FRAMEWORK_NAMES, FRAMEWORK_IDS),
    "role": (ROLES,),
    "service": (_jobs("service"),),
    "service name": (_jobs("service"),),
    "cron name": (_jobs("cron"),),
    "wait ids": (FRAMEWORK_NAMES, FRAMEWORK_IDS),
    "cancel names": (FRAMEWORK_NAMES,),
    "why subject": (FRAMEWORK_NAMES, HOSTS, TASKS),
    **{f"{command} name": (ALL_NAMES, TASKS) for command in ("show", "logs", "signal", "files")},
}
"""`COMMAND PARAMETER`, or a parameter of any command -> where its values come from."""


def complete_line(program: TyperGroup) -> None:
    """Print the completions of the line that the shell's script has put into the environment, and exit."""
    name = typed_command()
    if name in program.commands:
        add_completion(program.commands[name], name)
    completion_init()
    program.main([], prog_name="mesos-actor", complete_var=COMPLETE_VARIABLE)


def complete_command(summaries: dict[str, str], begun: str) -> list[CompletionItem]:
    """Return the commands whose names start with `begun`."""
    return [CompletionItem(name, help=summary) for name, summary in summaries.items() if name.startswith(begun)]


def typed_command() -> str:
    """Return the command that is being completed; empty while that is the first word. Prepares bash's words."""
    if "COMP_WORDS" not in os.environ:
        return next(iter(os.environ.get("_TYPER_COMPLETE_ARGS", "").split(" ")[1:-1]), "")
    line = os.environ["COMP_WORDS"]
    at = int(os.environ.get("COMP_CWORD", "0"))
    words = joined_words([*line.split("\n" if "\n" in line else " "), ""][: at + 1])
    os.environ.update(COMP_WORDS="\n".join(words), COMP_CWORD=str(len(words) - 1))
    return words[1] if len(words) > 2 else ""


def joined_words(words: list[str]) -> list[str]:
    """Undo bash's splitting at `:` and `=`, except that `--option=value` stays two words. The last word is the one that
    is being completed."""
    joined: list[str] = []
    glue = False
    for word in words:
        if word == "=" and joined and joined[-1].startswith("--"):
            joined.append("")
        elif joined and (glue or word in (":", "=")):
            joined[-1] += word
        else:
            joined.append(word)
        glue = word in (":", "=")
    return joined


def add_completion(command: Any, top: str) -> None:
    """Give the parameters of a Click command, and of all commands below it, their completion."""
    for parameter in command.params:
        if sources := SOURCES.get(f"{top} {parameter.name}") or SOURCES.get(parameter.name):
            parameter.shell_complete = lambda context, begun, sources=sources: _complete(sources, context.params, begun)
    for inner in getattr(command, "commands", {}).values():
        add_completion(inner, top)


def _complete(sources: tuple[CompletionSource, ...], given: dict[str, Any], begun: str) -> list[CompletionItem]:
    names: set[str] = set()
    deadline_s = time.monotonic() + TIMEOUT_S

    async def collect(client: Client) -> None:
        for query, alike in groupby(sources, attrgetter("query")):
            readers = [source.names for source in alike]
            async for page in client.pages(query):
                found = (name for row in page for read in readers for name in read(row))
                names.update(name for name in found if name.startswith(begun) and SAFE_NAME.fullmatch(name))
                if time.monotonic() > deadline_s:
                    return

    # An error message would land in the middle of the user's line; the command itself reports the error.
    with contextlib.suppress(MesosActorError):
        Connection(given.get("masters"), given.get("key_dir"), bool(given.get("insecure")), TIMEOUT_S).ask(collect)
    return [CompletionItem(name) for name in sorted(names)[:MAX_NAMES]]


def completion(shell: Annotated[str, Argument(help="bash, zsh or fish.")] = "bash") -> None:
    """Print the script for completion in your shell. It completes commands, options, and the names of tasks, hosts,
    services and jobs.

    \b
    Example: mesos-actor completion bash > ~/.local/share/bash-completion/completions/mesos-actor
    """
    if shell not in ("bash", "zsh", "fish"):
        raise BadParameter(f"{shell} is not one of bash, zsh, fish")
    completion_init()
    print(get_completion_script(prog_name="mesos-actor", complete_var=COMPLETE_VARIABLE, shell=shell))
