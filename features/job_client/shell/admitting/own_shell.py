"""Describes the user's shell for a typed command: its variables, locale, time zone, limits and programs.

The cluster deletes them with the job. So a copy stays in the user's cache, from which `submit --again` takes it.
"""

import _locale
import contextlib
import os
import re
import time
from _blake2 import blake2b  # hashlib's, without loading OpenSSL
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.features.job_client.shell_variables import is_search_path, looks_like_credential, stays_at_home
from mesos_actor.protocol import passed_variables
from mesos_actor.protocol.passed_variables import SHELL, Shell
from mesos_actor.runtime import own_process
lazy from mesos_actor.features.job_client.shell.admitting.absolute_paths import (
    path_in_shell,
    spellings_of,
    variables_into,
)

KEPT_S = 90 * 86_400
"""How long the copy of a shell stays at least, after its last job was submitted."""
_OF_THE_SYSTEM = re.compile(
    r"(|/usr|/usr/local|/snap|/opt/homebrew|/run/current-system/sw)/(s?bin|games)/?|/usr/(lib|libexec|share)/.*"
).fullmatch
"""The directories that a system's package manager fills. A host has its own."""
_OURS = frozenset(("mesos-actor", "sacct", "salloc", "sbatch", "scancel", "scontrol", "sinfo", "squeue", "srun"))
"""Any installation of these does the same."""
_NOT_UTF8 = re.compile("[\ud800-\udfff]").search


class OwnShell(NamedTuple):
    """What a typed command takes along."""

    variables: dict[str, str]
    credentials: tuple[str, ...] = ()
    """The names of the variables that stay at home because they look like credentials."""


def describe_shell(word: str, workdir: str, named: Collection[str], *, has_own_programs: bool) -> OwnShell:
    """Describe this process's shell for a command that begins with `word`, and starts in a copy of `workdir` if that is
    not empty. The variables `named` must keep their values. With `has_own_programs`,
    the user has chosen where the task finds its programs."""
    is_in_task = "MESOS_SANDBOX" in os.environ or "SLURM_JOB_ID" in os.environ
    variables = {}
    credentials = []
    for name, value in sorted(os.environ.items()):
        if not name or "=" in name or stays_at_home(name, value, is_in_task=is_in_task) or _NOT_UTF8(name + value):
            continue
        if looks_like_credential(name, value) and not is_search_path(name):
            credentials.append(name)
        else:
            variables[name] = value

    shell = Shell(own_process.soft_limits())
    if workdir:
        folders = sorted(path for path in spellings_of(workdir) if not _NOT_UTF8(path))
        unnamed = {name: value for name, value in variables.items() if name not in named}
        path = path_in_shell(workdir)
        name = Path(path).name if path in folders else ""
        shell = Shell(shell.limits, folders=folders, folder_name=name, moved=variables_into(workdir, unnamed))
    if not has_own_programs:
        shell = _with_programs(shell, word)
    variables = _with_locale(variables) | {"TZ": own_process.time_zone(), SHELL: msgspec.json.encode(shell).decode()}
    return OwnShell(variables, tuple(credentials))


def _with_programs(shell: Shell, word: str) -> Shell:
    first: dict[str, list[str]] = {}
    last = []
    is_before_system = True
    for directory in dict.fromkeys(os.get_exec_path()):
        if _OF_THE_SYSTEM(directory):
            is_before_system &= directory.rstrip("/") not in ("/usr/bin", "/bin")
        elif _NOT_UTF8(directory):
            continue
        elif is_before_system:
            first[directory] = _programs_in(directory)
        else:
            last.append(directory)
    return msgspec.structs.replace(shell, first=first, last=last, word=word if not _NOT_UTF8(word) else "")


def _programs_in(directory: str) -> list[str]:
    """A relative directory means the same in the task."""
    try:
        names = os.listdir(directory) if directory.startswith("/") else []  # noqa: PTH208
    except OSError:  # the shell finds nothing there either
        return []
    return sorted(name for name in names if name not in _OURS and not _NOT_UTF8(name))


def _with_locale(variables: dict[str, str]) -> dict[str, str]:
    """Where a locale is missing here, programs here run without one."""
    chosen = {name: value for name, value in variables.items() if passed_variables.names_locale(name) and value}
    if not all(map(_has_locale, set(chosen.values()))):
        return {name: value for name, value in variables.items() if name not in chosen} | {"LANG": "C"}
    return {"LANG": "C"} | variables | {name: "C.UTF-8" for name, value in chosen.items() if value == "UTF-8"}  # macOS


def _has_locale(name: str) -> bool:
    previous = _locale.setlocale(_locale.LC_CTYPE)
    try:
        _locale.setlocale(_locale.LC_CTYPE, name)
    except _locale.Error:  # type: ignore[attr-defined]
        return False
    _locale.setlocale(_locale.LC_CTYPE, previous)
    return True


# -- the copy for a rerun ----------------------------------------------------------------------------------------------


def _cache() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "mesos-actor-shells")  # noqa: PTH111


def remember(shell: OwnShell) -> str:
    """Keep a copy, once for equal shells, and return its name. Others see that name, so it is salted."""
    data = msgspec.json.encode(shell)
    with contextlib.suppress(OSError):  # a rerun then says that the copy is missing
        _cache().mkdir(0o700, parents=True, exist_ok=True)
        salt = _cache() / "salt"
        if not salt.exists():
            salt.write_bytes(os.urandom(16))
        copy = _cache() / blake2b(salt.read_bytes() + data, digest_size=16).hexdigest()
        if copy.exists():
            copy.touch()
        else:
            draft = copy.with_suffix(f".{os.getpid()}")
            draft.write_bytes(data)
            draft.rename(copy)
            if copy.name.startswith("00"):  # now and then, since a loop over seeds makes a copy each time
                _remove_unused()
        return copy.name
    return "lost"


def _remove_unused() -> None:
    oldest_s = time.time() - KEPT_S
    for copy in _cache().iterdir():
        with contextlib.suppress(FileNotFoundError):  # another command was first
            if copy.name != "salt" and copy.stat().st_mtime < oldest_s:
                copy.unlink()


def recall(name: str) -> OwnShell | None:
    """Return what `remember` has kept under this name; None if this host lacks it."""
    try:
        return msgspec.json.decode((_cache() / name).read_bytes(), type=OwnShell) if name.isalnum() else None
    except OSError, msgspec.DecodeError:
        return None
