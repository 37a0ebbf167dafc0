"""The rules for which launches may share a reused container, and the messages between that container's processes."""

import contextlib
import os
import signal
from typing import Any

import msgpack

from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.cgroup_members import CGROUP_MOUNT
from mesos_actor.isolation.launcher.limits import amount, get_limit
from mesos_actor.isolation.launcher.program import (
    SUPERVISION_FIELDS,
    UNLIMITED_BYTES,
    Program,
    decode_program,
    encode_program,
    limit_number,
)
from mesos_actor.isolation.launcher.sandbox_layout import FIXED_PATH, has_fixed_path
from mesos_actor.isolation.launcher.wire import pack

STARTED = "started"
"""The kind of message that reports a command's start, with the pid of the task's main process. The first one carries
the escrow (output_pipes.py).
"""
EXITED = "exited"
"""The kind of message that reports a command's exit, with its exit code, the arguments of `Container.add_usage`, and
why some output is lost, if any is.
"""
REFUSED = "refused"
"""The kind of message that reports that a command has not run and never will, with the cause."""

MAX_REQUEST_BYTES = 120 << 10
"""The largest encoded program that is sent to a reused container."""
RUNNER_NAME = "mesos-runner"
"""The process name of a runner."""

REUSE_FIELDS = SUPERVISION_FIELDS | {
    *("argv", "env", "cwd", "chdir", "out", "err", "output_files", "shortcut"),
    *("user", "umask", "limits", "processors", "cgroup", "confine"),
}
"""The fields of a `Program` that a reused container supports. A program that sets any other field gets a new container.
Each of these is either applied anew for every task (`runner._start`, `keeper`), or is the same for all tasks of a
container (`key_of`).
"""

_ON_HOST = frozenset(
    (
        *("namespaces", "proc", "hidepid", "masked", "read_only_paths", "hidden", "kept", "cwd", "hostname", "user"),
        *("own_memory", "own_temporary", "bounding", "effective", "no_new_privs", "landlock", "devices", "seccomp"),
        *("volumes", "id_mapping"),
    )
)
_IN_IMAGE = _ON_HOST | {*("root", "overlay", "directories", "read_only", "sys", "dev", "shm_bytes", "output_pipes")}
"""The fields of a confinement that a reused container with an image supports. A launch with any other field of
confinement/entry.py gets a new container, so a new field is safe by default.
"""
_NAMESPACES = frozenset(("mount", "ipc", "pid", "uts", "cgroup"))


def unpack(data: bytes) -> Any:
    """Decode one message."""
    return msgpack.unpackb(data, unicode_errors="surrogateescape")


def pack_request(program: Program) -> bytes:
    """Encode a program so that its keeper and its runner need not check it again."""
    return pack(encode_program(program))


def unpack_request(request: bytes) -> Program:
    """Decode the result of `pack_request`."""
    return decode_program(unpack(request))


def own_paths(program: Program) -> list[str]:
    """The mounted directories that belong to this task alone: its sandbox and its secrets."""
    ending = "/" + program.cwd.rpartition("/")[2]
    paths = program.confine["kept"]
    if "own_temporary" in program.confine:
        _, _, kept_in_temporary = program.confine["own_temporary"]
        paths = dict.fromkeys(paths + kept_in_temporary)
    return [path for path in paths if path.endswith(ending)]


def shared_volumes(confine: dict[str, Any]) -> list[dict[str, Any]]:
    """Without an image: the volumes that stay mounted for all tasks of a container."""
    return [volume for volume in confine.get("volumes", ()) if volume["target"] not in (CGROUP_MOUNT, FIXED_PATH)]


def has_pid_namespace(program: Program) -> bool:
    """Whether its runner is process 1, below a waiter (init.py)."""
    return "pid" in program.confine.get("namespaces", ())


def has_mount_namespace(program: Program) -> bool:
    """Whether its keeper has work to do after each exit."""
    return "mount" in program.confine.get("namespaces", ())


def key_of(program: Program) -> bytes:
    """All that the tasks of one container have in common; empty if `program` needs a new one."""
    if not program.reuse or not _is_supported(program):
        return b""

    shared: dict[str, Any] = program.confine | {
        "cwd": "",
        "root": "",
        "own_temporary": "own_temporary" in program.confine,
    }
    if "hidden" in shared:
        patterns = {path: (path.rpartition("/")[0], "*") for path in own_paths(program)}
        for name in ("kept", "read_only_paths"):
            shared[name] = [patterns.get(path, path) for path in shared.get(name, ())]
    if "overlay" in shared:
        store, options = shared["overlay"]
        shared["overlay"] = [store, options["lowerdir"]]
        shared["volumes"] = [volume["target"] for volume in shared["volumes"]]
    else:
        shared["volumes"] = [has_fixed_path(shared), *shared_volumes(shared)]
    return pack([program.reuse, program.user, bool(program.cgroup), shared])


def _is_supported(program: Program) -> bool:
    confine = program.confine
    if program.output_capacity_bytes == UNLIMITED_BYTES:  # a runner has pipes, but makes no writer wait
        program = program._replace(output_capacity_bytes=0)
    if not program.sets_only(REUSE_FIELDS) or (program.shortcut and has_pid_namespace(program)):
        return False
    if not all(_only_raises(name, *limit) for name, limit in program.limits.items()):
        return False
    if not confine:
        return True

    supported = _IN_IMAGE if "overlay" in confine else _ON_HOST
    if any(confine[name] for name in confine.keys() - supported):
        return False
    if "overlay" not in confine and not all("version" in volume for volume in shared_volumes(confine)):
        return False  # a job's volume may have been replaced under the same path
    if "own_memory" in confine and "landlock" in confine:  # a task of root could leave files beside its secrets
        return False
    return _NAMESPACES.issuperset(confine.get("namespaces", ()))


def _only_raises(name: str, soft: int, hard: int) -> bool:
    """A runner has a task's limits for a moment, and could neither work under a low one nor undo a hard one."""
    own_soft, own_hard = get_limit(limit_number(name))
    return hard == own_hard and amount(own_soft) <= amount(soft)


def forbid_reuse(parent: int) -> None:
    """Keep further tasks out of the container of a command with this parent. Call it before joining the command's
    namespaces, because the runner sees only its own descendants. Raises OSError."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # then its container is not used again either
        if tree.read(f"/proc/{parent}/comm").strip() == RUNNER_NAME.encode():
            os.kill(parent, signal.SIGCONT)  # any signal counts as a trace, and this one harms no other process
