"""The command line and environment with which a daemon starts its own Python interpreter for a helper process.

Helpers have the daemon's rights, and some work in a task's sandbox. So nothing that they load may come from their
working directory or from a task's variables.
"""

import os
import re
import sys
from collections.abc import Mapping
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

LIBRARY_PATH = "LD_LIBRARY_PATH"
"""The variable with the dynamic loader's search path."""


class Invocation(NamedTuple):
    """The command line and the whole environment of a new process."""

    argv: list[str]
    env: dict[str, str]


def own_python(*arguments: str, env: Mapping[str, str] | None = None) -> Invocation:
    """Return how to start this interpreter with `arguments`, and with `env` besides the variables that it needs. It
    finds only the standard library; see `with_packages`."""
    variables = dict(env or {})
    variables.pop(LIBRARY_PATH, None)
    add_library_path(variables)
    return Invocation([sys.executable, "-I", "-S", "-X", "utf8", *arguments], variables)


def with_packages(code: str, *packages: str) -> str:
    """Return Python code that runs `code` and lets it import mesos_actor and `packages`. Imports none of them here."""
    specs = map(find_spec, ("mesos_actor", *packages))
    paths = dict.fromkeys(str(Path(spec.origin).parents[1]) for spec in specs if spec is not None and spec.origin)
    return f"import sys; sys.path += {list(paths)!r}; {code}"


def add_library_path(env: dict[str, str]) -> None:
    """Append this process's LD_LIBRARY_PATH to that of `env`. A Python from `module load` may not start without it."""
    if ours := _library_folders():
        given = env[LIBRARY_PATH].split(":") if env.get(LIBRARY_PATH) else []
        env[LIBRARY_PATH] = ":".join(dict.fromkeys([*given, *ours]))


@cache
def needed_library_path() -> str:
    """Return this process's LD_LIBRARY_PATH if it has loaded a library from there, and otherwise an empty text."""
    folders = _library_folders()
    if not folders or sys.platform != "linux":
        return ""
    mapped = os.fsdecode(Path("/proc/self/maps").read_bytes())
    names = set(re.findall(r"(?m)/(lib[^/\n]*)$", mapped))
    is_used = any(os.access(f"{folder}/{name}", os.F_OK) for folder in folders for name in names)
    return ":".join(folders) if is_used else ""


def _library_folders() -> list[str]:
    # The loader also splits at semicolons, and looks up an empty or relative entry in the working directory.
    entries = os.environ.get(LIBRARY_PATH, "").replace(";", ":").split(":")
    return [entry for entry in entries if entry.startswith("/")]
