"""Validation of the names and uses of secrets."""

import re
from collections.abc import Sequence

from mesos_actor.protocol.environment import RESERVED
from mesos_actor.protocol.messages.values import Command

MAX_TASK_SECRETS = 16
"""The most secrets of one command."""

_NAME = re.compile(r"\w[\w.-]{0,99}", re.ASCII).fullmatch


def secrets_error(names: Sequence[str]) -> str | None:
    """Why a command cannot have the secrets with these names, or None."""
    if len(names) > MAX_TASK_SECRETS or len(set(names)) < len(names):
        return f"{len(names)} secrets are named; name at most {MAX_TASK_SECRETS}, each once"
    wrong = next((name for name in names if not _NAME(name)), None)
    return None if wrong is None else f"{wrong[:120]!r} is not the name of a secret; use up to 100 of A-Z a-z 0-9 _ . -"


def secret_uses_error(command: Command) -> str | None:
    """Why the command cannot get its secrets in these variables and files, or None."""
    if command.credential and not {"client.key", "cluster.pub"}.isdisjoint(command.secrets):
        return "'client.key' and 'cluster.pub' are the files of its credential; leave out one or the other"
    for use in command.secret_uses:
        if use.name not in command.secrets:
            return f"{use.name!r} is not among its 'secrets'"
        if bool(use.variable) == bool(use.path) or "\0" in use.variable + use.path:
            return f"the use of {use.name!r} needs either a variable or a path, without NUL"
        if "=" in use.variable or use.variable in RESERVED:
            return f"{use.variable!r} cannot be the variable of a secret; choose another name"
        if use.path and (".." in use.path.split("/") or use.path.rpartition("/")[2] in ("", ".")):
            return f"{use.path!r} is not the path of a file; leave out '..' and a final '/'"
        if "/" in use.path and not command.image:
            return f"the path {use.path!r} needs an image; without one, give a file name in the sandbox"
    return None
