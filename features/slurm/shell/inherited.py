"""What a job or a step inherits from the command that starts it."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from ....protocol.errors import InvalidInput
from ..allocation import IS_OF_THE_NODE
from ..options import Options
from . import sandbox


def working_directory(options: Options) -> str:
    """Return the directory of `--chdir`, or else ours."""
    return os.path.abspath(options.get("chdir", "."))  # noqa: PTH100 - links stay as they are


def umask() -> int:
    """Return this process's umask."""
    os.umask(mask := os.umask(0o077))
    return mask


def exported(options: Options, env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that `--export` chooses among `env` or sets. Raises InvalidInput."""
    items = [one for one in options.get("export", "ALL").split(",") if one]
    words = [one.upper() for one in items]
    if "NONE" in words and len(items) > 1:
        raise InvalidInput("--export: NONE excludes all else; name only the variables")
    found = dict(env) if "ALL" in words else {}
    for name, equals, value in (one.partition("=") for one in items if one.upper() not in ("ALL", "NONE")):
        found |= {name: value} if equals and name else {name: env[name]} if name in env else {}
    return found


def passed(options: Options, arguments: Sequence[str] = ()) -> str:
    """Return what the job inherits from this process, packed. That never includes another job's SLURM_*."""
    own = {name: value for name, value in os.environ.items() if not name.startswith(("SLURM_", "SLURMD_"))}
    env = {name: value for name, value in exported(options, own).items() if not IS_OF_THE_NODE(name)}
    return sandbox.pack({"env": env, "arguments": arguments, "umask": umask(), "directory": working_directory(options)})
