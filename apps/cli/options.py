"""Parsers of options, the options that many commands share, and groups of commands.

A command that talks to a cluster has the parameter `cluster: Connection = CLUSTER`, which its user sees as --masters,
--key-dir, --context, --insecure and --timeout.
"""

import os
from collections.abc import Callable
from contextlib import nullcontext
from functools import wraps
from inspect import Parameter
from typing import Annotated, Any

from typer import Argument, BadParameter, Context, Option

from mesos_actor.apps.terminal.signatures import Command, keyword, parameters_of, set_parameters
from mesos_actor.protocol.durations import exact_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.runtime.chosen_cluster import printing_on_cluster
lazy from mesos_actor.runtime.credentials import default_masters, existing_context, stored_masters

COMPLETE_VARIABLE = "_MESOS_ACTOR_COMPLETE"
"""The variable that the script of `mesos-actor completion` sets when the shell requests completions."""
HAS_DASHES = "mesos-actor.has-dashes"
"""The key in Typer's `Context.meta` that is true if the line has `--`, which tells a program from a file's name."""
MAX_NUMBER = 1_000_000_000
"""The largest integer that an option accepts by default."""


def seconds(least: float) -> Callable[[str], float]:
    """Return a parser for a duration, which returns seconds. Its errors quote the input."""

    def read(text: str) -> float:
        try:
            value = float(exact_ms(text, "") / 1_000)
        except InvalidInput as error:
            raise BadParameter(str(error).removeprefix(": ")) from None
        if value < least:
            raise BadParameter(f"{text!r} is too short; write at least {least:g}s")
        return value

    return read


def whole(least: int, most: int = MAX_NUMBER) -> Callable[[str], int]:
    """Return a parser for an integer. Its errors quote the input."""

    def read(text: str) -> int:
        try:
            value = int(text)
        except ValueError:
            value = least - 1
        if not least <= value <= most:
            raise BadParameter(f"{text!r} is not a whole number from {least} to {most}")
        return value

    return read


def choice(*words: str) -> Callable[[str], str]:
    """Return a case-insensitive parser that accepts one of `words`, or an empty string."""

    def read(text: str) -> str:
        if not text:
            return ""
        for word in words:
            if word.lower() == text.strip().lower():
                return word
        raise BadParameter(f"{text!r} is not one of {', '.join(words)}")

    return read


def number_option(text: str, least: int, most: int = MAX_NUMBER) -> Any:
    """Return an option with this help that takes an integer."""
    return Option(metavar="N", help=text, parser=whole(least, most))


def seconds_option(text: str, least: float) -> Any:
    """Return an option with this help that takes a duration, and gives seconds."""
    return Option(metavar="DURATION", help=text, parser=seconds(least))


Masters = Annotated[
    str,
    Option(
        "--masters",
        metavar="HOST:PORT[,…]",
        envvar="MESOS_ACTOR_MASTERS",
        help="The masters' addresses. Default: the current context's masters, or else your own cluster here.",
    ),
]
KeyDir = Annotated[
    str,
    Option(
        "--key-dir",
        metavar="DIR",
        envvar="MESOS_ACTOR_KEY_DIR",
        help="The directory with this cluster's keys. Default: the context's, or else ~/.config/mesos-actor/keys.",
    ),
]
ContextName = Annotated[
    str, Option("--context", metavar="NAME", help="One of the clusters that you have joined; see `context list`.")
]
Insecure = Annotated[
    bool,
    Option(
        "--insecure",
        envvar="MESOS_ACTOR_INSECURE",
        help="Connect without encryption, to a cluster that was started with --insecure.",
    ),
]
Timeout = Annotated[
    float,
    Option("--timeout", metavar="DURATION", help="Give up when no master answers for this long.", parser=seconds(0.1)),
]
FailoverTimeout = Annotated[
    float,
    Option(
        "--failover-timeout",
        metavar="DURATION",
        help="How long to keep trying after contact with the cluster is lost. Default: 11m.",
        parser=seconds(0),
        show_default=False,
    ),
]
SecureConnection = Annotated[Connection, "without --insecure"]
"""The parameter `cluster` of a command that makes no sense without keys."""

CLUSTER = Connection()
"""The default of a command's parameter `cluster`."""
SLOW_CLUSTER = Connection(timeout_s=10.0)
"""The default of the parameter `cluster` for a command that needs a longer --timeout."""
SLOWEST_CLUSTER = Connection(timeout_s=30.0)
"""The default of the parameter `cluster` for a command that needs the longest --timeout."""


def with_connection_options(command: Command) -> Command:
    """Return `command` with the five options in place of its parameter `cluster`, if it has one."""
    parameters: list[Parameter] = []
    fields: dict[str, tuple[object, object]] = {}
    for parameter in parameters_of(command):
        if parameter.name != "cluster":
            parameters.append(parameter)
            continue
        fields = {"masters": (Masters, ""), "key_dir": (KeyDir, ""), "context_name": (ContextName, "")}
        fields |= {"insecure": (Insecure, False), "timeout_s": (Timeout, parameter.default.timeout_s)}
        if parameter.annotation == SecureConnection:
            del fields["insecure"]
        parameters += (keyword(name, *how) for name, how in fields.items())

    @wraps(command)
    def call(**given: Any) -> None:
        if not fields:
            command(**given)
            return

        typed = {name: given.pop(name) for name in fields}
        context_name = typed.pop("context_name")
        options = ({"--context": context_name} if context_name else {}) | Connection(**typed).options()
        prints_data = any(given.get(name) for name in ("as_json", "definition", "export"))
        with printing_on_cluster(options, prints_data) if options else nullcontext():
            command(**given, cluster=_connection(context_name, **typed))

    return set_parameters(call, parameters)


def _connection(context_name: str, **fields: Any) -> Connection:
    """Return the connection that the options describe. --context wins over the variables."""
    cluster = Connection(**fields)
    if not context_name:
        return cluster
    if cluster.key_dir not in ("", os.environ.get("MESOS_ACTOR_KEY_DIR")):
        raise BadParameter("--context and --key-dir both name the keys; give one of them")
    cluster = cluster._replace(key_dir=(directory := existing_context(context_name)))
    if cluster.masters == os.environ.get("MESOS_ACTOR_MASTERS"):
        return cluster._replace(masters=stored_masters(directory) or default_masters())
    return cluster


FileRole = Annotated[
    str, Option("--role", metavar="ROLE", help="The role to use if the file names no role. *: your default role.")
]
FileVars = Annotated[
    list[str] | None,
    Option("--var", metavar="NAME=VALUE", help="The text for {{ var.NAME }} in a file; may be repeated."),
]
AsJson = Annotated[bool, Option("--json", help="Print JSON for programs instead of text.")]
TaskName = Annotated[str, Argument(metavar="TASK", help="A task's id, an instance (web.0), or a job with one task.")]
JobOrTask = Annotated[str, Argument(metavar="JOB|TASK", help="A job's name or number, or a task such as web.0.")]
OfJob = Annotated[str, Option("--job", metavar="JOB", help="The task's job, if that is unclear.")]
OnlyJob = Annotated[str, Option("--job", metavar="JOB", help="Show only this job.")]
Raw = Annotated[bool, Option("--raw", help="Pass the control characters of another user's task to the terminal.")]


def parse_variables(texts: list[str] | None) -> dict[str, str]:
    """Return the values of `--var` by their names. Raises InvalidInput."""
    values: dict[str, str] = {}
    for text in texts or ():
        name, equals, value = text.partition("=")
        if not (name and equals):
            raise InvalidInput(f"--var {text}: write NAME=VALUE")
        if name in values:
            raise InvalidInput(f"--var {name}: is given twice; leave one out")
        values[name] = value
    return values


def is_typed(context: Context, parameter: str) -> bool:
    """Whether the user has given this parameter on the command line, even with its default value."""
    source = context.get_parameter_source(parameter)
    return source is not None and source.name == "COMMANDLINE"


class Subcommands:
    """A group of commands under one word, such as `service`. Each is called by its function's name up to the first
    underscore: `list_jobs` is `list`. One of two words is given with its name. `alone` is the group's help, or the
    command that the word is by itself.
    """

    def __init__(self, alone: str | Command, *commands: Command | tuple[str, Command]) -> None:
        self.alone = alone
        self.commands = dict(
            command if isinstance(command, tuple) else (command.__name__.partition("_")[0], command)
            for command in commands
        )
