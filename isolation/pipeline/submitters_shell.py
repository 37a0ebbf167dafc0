"""Makes a typed command's task like its submitter's shell: the locale, the time zone, the limits and the programs.

The task's PATH begins with the submitter's own directories, such as that of a virtual environment. If the task cannot
see one, the search would go on to the host's program of the same name. So **stubs** come next, which fail and say why.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from importlib.util import find_spec
from pathlib import Path

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.program import WORK
from mesos_actor.isolation.launcher.soft_limits import amount
from mesos_actor.protocol.passed_variables import Shell, names_locale
from mesos_actor.runtime import own_process

STUBS = ".programs"
"""The directory of the stubs in the sandbox."""
DEFAULT_LOCALE = "C.UTF-8"
"""The locale of a task that names none, or one that its host lacks."""
_IS_NAME = re.compile(r"(?!\.\.?\Z)[^/\0]{1,100}").fullmatch
_IS_LOCALE = re.compile(r"\w[\w.@-]{0,100}", re.ASCII).fullmatch
_IS_ZONE = re.compile(r":?([A-Za-z]\w*(?:/[\w+-]{1,50}){0,3})", re.ASCII).fullmatch
_LC_CTYPE_MASK = 1


def as_at_home(env: Mapping[str, str], shell: Shell, sandbox: str, directory: str) -> dict[str, str]:
    """Return the variables of a task that starts in `directory`. Both paths are as the task sees them."""
    result = dict(env) | dict.fromkeys(missing_locales(env), DEFAULT_LOCALE) | _zone_files(env.get("TZ", ""))
    folders = re.compile(rf"(?<![^\s:=,])(?:{'|'.join(map(re.escape, shell.folders)) or '(?!)'})(?![^\s:/,])")

    def with_copies(paths: Iterable[str]) -> Iterable[str]:
        """The original stays, since a host may see a virtual environment that git ignores."""
        return dict.fromkeys(path for own in paths for path in (folders.sub(lambda _: directory, own), own))

    if shell.first or shell.last:
        stubs = [f"{sandbox.removesuffix(f'/{WORK}')}/{STUBS}"] if any(shell.first.values()) else []
        result["PATH"] = ":".join([*with_copies(shell.first), *stubs, env["PATH"], *with_copies(shell.last)])
    result |= {name: folders.sub(lambda _: directory, env[name]) for name in shell.moved if name in env}
    return result


def missing_locales(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that name a locale which this host lacks. The C library would silently take none."""
    return {name: value for name, value in env.items() if names_locale(name) and value and not _has_locale(value)}


@lru_cache(100)
def _has_locale(name: str) -> bool:
    """Unlike `setlocale`, this changes nothing for other threads."""
    library = ctypes.CDLL(None)
    library.newlocale.restype = ctypes.c_void_p
    found = _IS_LOCALE(name) and library.newlocale(_LC_CTYPE_MASK, name.encode(), None)
    if found:
        library.freelocale(ctypes.c_void_p(found))
    return bool(found)


@lru_cache(100)
def _zone_files(zone: str) -> dict[str, str]:
    """The C library silently takes UTC for a zone that the host has no file for. The package tzdata has all."""
    named = _IS_ZONE(zone)
    package = find_spec("tzdata")
    if named is None or package is None or Path("/usr/share/zoneinfo", named[1]).exists():
        return {}
    ours = Path(str(package.origin)).with_name("zoneinfo")
    return {"TZDIR": str(ours)} if (ours / named[1]).exists() else {}


def raised_limits(shell: Shell) -> dict[str, tuple[int, int]]:
    """Return the limits in which the submitter's are higher than a task's, as far as the hard ones allow. A laptop's
    low limits are not meant for the cluster's work."""
    raised = {}
    for name in shell.limits.keys() & own_process.LIMITS:
        soft, hard = own_process.limit(name)
        allowed = min(hard, shell.limits[name], key=amount)
        if amount(allowed) > amount(soft):
            raised[name.lower()] = (allowed, hard)
    return raised


def write_stubs(shell: Shell, sandbox: str, host_path: str) -> None:
    """Write the stubs into a sandbox. `host_path` is where the task would find the host's programs. Raises OSError."""
    wanted = list(_hidden_programs(shell, host_path))
    if not wanted:
        return

    with closed_after(os.open(sandbox, os.O_PATH | os.O_NOFOLLOW)) as top:
        with contextlib.suppress(FileExistsError):  # left by an agent that died before the launch
            os.mkdir(STUBS, dir_fd=top)
        with closed_after(os.open(STUBS, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=top)) as folder:
            os.fchmod(folder, 0o755)
            for directory, (name, *others) in wanted:
                with contextlib.suppress(FileExistsError):
                    _write_stub(folder, name, directory)
                for other in others:
                    with contextlib.suppress(FileExistsError):
                        os.link(name, other, src_dir_fd=folder, dst_dir_fd=folder, follow_symlinks=False)


def _hidden_programs(shell: Shell, host_path: str) -> Iterator[tuple[str, list[str]]]:
    """Yield each of the submitter's directories with the names that need a stub. A name that the host lacks too fails
    by itself."""
    folders = host_path.split(":")
    of_host = frozenset().union(*(_names_in(folder, _changed_ns(folder)) for folder in folders)) | {shell.word}
    seen: set[str] = set()
    for directory, names in shell.first.items():
        if hidden := [name for name in dict.fromkeys(names) if name in of_host and name not in seen and _IS_NAME(name)]:
            seen.update(hidden)
            yield directory, hidden


def _changed_ns(directory: str) -> int:
    try:
        return os.stat(directory).st_mtime_ns  # noqa: PTH116 - for every task
    except OSError:
        return 0


@lru_cache(100)
def _names_in(directory: str, _changed_ns: int) -> frozenset[str]:
    try:
        return frozenset(os.listdir(directory))  # noqa: PTH208
    except OSError:
        return frozenset()


def _write_stub(folder: int, name: str, directory: str) -> None:
    place = shlex.quote(f"{directory.rstrip('/')}/")
    advice = shlex.quote(
        f"in your shell, which this task on {os.uname().nodename} cannot run; let the host install it with --package, "
        "or give the full path of the host's own program"
    )
    with open(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, dir_fd=folder), "w", encoding="utf-8") as file:
        file.write(f'#!/bin/sh\nprintf "%s is %s%s %s\\n" "${{0##*/}}" {place} "${{0##*/}}" {advice} >&2\nexit 127\n')
        os.fchmod(file.fileno(), 0o755)
