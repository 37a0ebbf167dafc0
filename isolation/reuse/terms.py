"""Which launches may share a container, and what its processes tell each other."""

from __future__ import annotations

import contextlib
import os
import signal
from typing import Any

import msgpack

from ..launcher import process_tree as tree
from ..launcher.spawn import Program

STARTED = "started"
"""With the command's pid."""
EXITED = "exited"
"""With its exit code, CPU time in microseconds and peak memory in bytes."""
REFUSED = "refused"
"""With the cause."""

MAX_REQUEST_BYTES = 120 << 10
RUNNER_NAME = "mesos-runner"

_SUPPORTED = frozenset(
    (
        *("namespaces", "proc", "hidepid", "masked", "read_only_paths", "hidden", "kept", "cwd"),
        *("own_memory", "own_temporary", "bounding", "effective", "no_new_privs", "landlock", "devices"),
    )
)
"""A launch with any other field of confinement/entry.py gets a new container, so a new field is safe by default."""


def unpack(data: bytes) -> Any:
    """Decode one message."""
    return msgpack.unpackb(data, unicode_errors="surrogateescape")


def own_paths(program: Program) -> list[str]:
    """The mounted directories that belong to this task alone: its sandbox, its secrets and its cgroup."""
    ending = "/" + program.cwd.rpartition("/")[2]
    return [path for path in program.confine["kept"] if path.endswith(ending) or path == program.cgroup_directory]


def key_of(program: Program) -> str:
    """All that the tasks of one container have in common; empty if `program` needs a new one."""
    if not program.reuse or not _is_supported(program):
        return ""

    patterns = {path: (path.rpartition("/")[0], "*") for path in own_paths(program)}
    shared = {name: value for name, value in program.confine.items() if name not in ("cwd", "own_temporary")}
    for name in ("kept", "read_only_paths"):
        shared[name] = [patterns.get(path, path) for path in shared.get(name, ())]
    return repr((program.reuse, program.user, shared))


def _is_supported(program: Program) -> bool:
    confine = program.confine
    if "hidden" not in confine or not confine.keys() <= _SUPPORTED or program.input or program.limits:
        return False
    if "own_memory" in confine and not program.user:  # root could change the mount points in there
        return False
    return set(confine["namespaces"]) <= {"mount", "ipc"}


def forbid_reuse(parent: int) -> None:
    """Keep further tasks out of the container of a command with this parent. Call it before joining the command's
    namespaces, because the runner sees only its own descendants. Raises OSError."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # then its container is not used again either
        if tree.read(f"/proc/{parent}/comm").strip() == RUNNER_NAME.encode():
            os.kill(parent, signal.SIGCONT)  # any signal counts as a trace, and this one harms no other process
