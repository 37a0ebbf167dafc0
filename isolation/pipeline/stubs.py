"""Keeps a typed command from silently starting the host's program in place of its submitter's.

The task's PATH begins with the submitter's own directories, such as that of a virtual environment. If the task cannot
see one, the search would go on to the host's program of the same name. So **stubs** come next, which fail and say why.
"""

import hashlib
import os
import re
import shlex
import tempfile
import threading
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path

import msgspec

from mesos_actor.isolation.inside import remove_all
from mesos_actor.protocol.passed_variables import Shell

STUBS_DIRECTORY = "stubs"
"""The directory of all stubs, in the agent's work directory."""
MAX_DIRECTORIES = 1_000
"""The most directories of stubs that an agent keeps. Those that no task has started with for the longest time go."""
_IS_NAME = re.compile(r"(?!\.\.?\Z)[^/\0]{1,100}").fullmatch


class Stubs:
    """An agent's directories of stubs, which all tasks of one user and shell share. Thread-safe."""

    _lock = threading.Lock()  # launches and sessions have an instance each

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def provide(self, principal: str, shell: Shell, host_path: str) -> str:
        """Return the directory of the shell's stubs; empty if it needs none. `host_path` is where the task would find
        the host's programs. Raises OSError."""
        versions = tuple((folder, _changed_ns(folder)) for folder in host_path.split(":"))
        name, hidden = _plan(principal, msgspec.msgpack.encode(shell.first), shell.word, versions)
        if not hidden:
            return ""

        path = f"{self._directory}/{name}"
        with self._lock:
            try:
                os.utime(path)
            except FileNotFoundError:
                self._write(Path(path), hidden)
        return path

    def _write(self, target: Path, hidden: dict[str, list[str]]) -> None:
        self._directory.mkdir(exist_ok=True)
        self._directory.chmod(0o711)
        for old in sorted(self._directory.iterdir(), key=os.path.getmtime)[: 1 - MAX_DIRECTORIES]:
            remove_all(old)

        draft = Path(tempfile.mkdtemp(dir=self._directory))
        for directory, (name, *others) in hidden.items():
            with (draft / name).open("w", encoding="utf-8") as file:
                file.write(_script(directory))
                file.flush()
                os.fsync(file.fileno())  # an empty script would succeed
            (draft / name).chmod(0o755)
            for other in others:
                (draft / other).hardlink_to(draft / name)
        draft.chmod(0o755)
        draft.rename(target)


def _changed_ns(directory: str) -> int:
    try:
        return os.stat(directory).st_mtime_ns  # noqa: PTH116 - for every task
    except OSError:
        return 0


@lru_cache(100)
def _plan(
    principal: str, first: bytes, word: str, versions: tuple[tuple[str, int], ...]
) -> tuple[str, dict[str, list[str]]]:
    """Return a name, and the submitter's directories with the programs that need a stub. A program that the host lacks
    too fails by itself."""
    of_host = {word, *(name for folder, _ in versions for name in _names_in(folder))}
    hidden = {}
    for directory, names in msgspec.msgpack.decode(first).items():
        if found := sorted(filter(_IS_NAME, of_host.intersection(names))):
            of_host.difference_update(found)
            hidden[directory] = found
    return hashlib.blake2b(msgspec.msgpack.encode((principal, hidden)), digest_size=12).hexdigest(), hidden


def _names_in(directory: str) -> Iterator[str]:
    try:
        yield from os.listdir(directory)  # noqa: PTH208
    except OSError:  # a search finds nothing there either
        return


def _script(directory: str) -> str:
    place = shlex.quote(f"{directory.rstrip('/')}/")
    advice = shlex.quote(
        f"in your shell, which this task on {os.uname().nodename} cannot run; let the host install it with --package, "
        "or give the full path of the host's own program"
    )
    return f'#!/bin/sh\nprintf "%s is %s%s %s\\n" "${{0##*/}}" {place} "${{0##*/}}" {advice} >&2\nexit 127\n'
