"""Keeps suggested commands on the cluster that the user has chosen.

After `apply --masters OTHER`, a pasted `mesos-actor cancel 0` would cancel job 0 of the default cluster. Masters,
schedulers and agents word such suggestions too, and cannot know how a client has found them. So the client adds its
own options to each command in the text that it shows.
"""

import contextlib
import re
import shlex
import sys
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from functools import cache
from typing import Any

from mesos_actor.protocol.errors import MesosActorError

CLUSTER_COMMANDS = {
    "": "agents apply attach audit cancel cordon dns drain endpoints events exec finish-upgrade forward frameworks "
    "gone history hold hosts jobs kill logs masters offers page release reload requeue run shares show signal "
    "ssh-config ssh-proxy status submit tasks top trace uncordon update wait weight what-if why",
    "access": "check off role set show",
    "actors": "list stop",
    "cron": "apply backfill give-up history list remove resume suspend trigger",
    "files": "cat cp delete ls tail",
    "invite": "agent user",
    "keys": "list retire revoke",
    "maintenance": "cancel down list schedule up",
    "masters": "add remove transfer",
    "pool": "apply demand list remove show",
    "quota": "list remove set",
    "registry": "export show",
    "reservation": "add list remove",
    "secret": "list remove set",
    "service": "apply history list pause promote remove restart resume retire retry rollback scale",
    "team": "add remove show",
    "time-limit": "list remove set",
    "volume": "create destroy list move resize",
}
"""The commands that take --masters, by their group. A test compares them with the command line, which is too slow to
load for this."""

_options: ContextVar[Mapping[str, str] | None] = ContextVar("options", default=None)


@contextlib.contextmanager
def chosen_by(options: Mapping[str, str]) -> Iterator[None]:
    """Within the block, `on_cluster` adds these options, such as {"--context": "lab"}; a flag has the value "". So do
    the block's errors. An outer block wins, because it is nearer to what the user has written."""
    outer = _options.get()
    token = _options.set(options if outer is None else outer)
    try:
        yield
    except MesosActorError as error:
        error.args = tuple(on_cluster(part) if isinstance(part, str) else part for part in error.args)
        raise
    finally:
        _options.reset(token)


def _options_text() -> str:
    """Return the options of `chosen_by`, quoted for a shell."""
    options = _options.get() or {}
    return shlex.join(word for option in options.items() for word in option if word)


@cache
def _command_pattern() -> re.Pattern[str]:
    groups = reversed(CLUSTER_COMMANDS.items())  # `masters add` comes before `masters`
    names = "|".join((group and rf"{group}\s+") + f"(?:{words.replace(' ', '|')})" for group, words in groups)
    has_own_options = r"\s+--(?:masters|context|key-dir|insecure|work-dir|help)\b"
    users_command = r"^command  .*"  # this line of `show` is what the job runs
    program = r"(?:(?<![\w/-])|(?<=\dm))mesos-actor\s+"  # also after a colour, which ends like `1m`
    return re.compile(rf"({users_command})|{program}(?>(?:{names})(?![\w-]))(?!{has_own_options})", re.MULTILINE)


def on_cluster(text: str) -> str:
    """Return the text with the chosen options in each of our commands. Doing this twice changes nothing."""
    if not _options.get() or "mesos-actor" not in text:
        return text
    return _command_pattern().sub(lambda found: found[1] or f"{found[0]} {_options_text()}", text)


def with_options(options: Mapping[str, str], text: str) -> str:
    """Like `on_cluster` within `chosen_by`, for other threads, which do not inherit that block."""
    with chosen_by(options):
        return on_cluster(text)


def variables_text() -> str:
    """Return the options of `chosen_by` as variables to put before a command. Slurm's commands take only those."""
    options = _options.get() or {}
    names = {option: f"MESOS_ACTOR_{option.removeprefix('--').replace('-', '_').upper()}" for option in options}
    return "".join(f"{names[option]}={shlex.quote(value or '1')} " for option, value in options.items())


@contextlib.contextmanager
def printing_on_cluster(options: Mapping[str, str], prints_data: bool) -> Iterator[None]:
    """Like `chosen_by`, and all text that the block prints passes `on_cluster`. With `prints_data`, standard output is
    left as it is. So is a task's output, which is written as bytes."""
    streams = [sys.stderr] if prints_data else [sys.stderr, sys.stdout]
    with chosen_by(options), contextlib.ExitStack() as undo:
        for stream in streams if options else ():
            undo.callback(setattr, stream, "write", stream.write)
            _add_options(stream, options)
        yield


def _add_options(stream: Any, options: Mapping[str, str]) -> None:
    write: Callable[[str], int] = stream.write

    def write_on_cluster(text: str) -> int:
        write(with_options(options, text))
        return len(text)

    stream.write = write_on_cluster
