"""The files by which Slurm's commands are called."""

from __future__ import annotations

import contextlib
import os
import sys

from ....protocol.errors import NotFound

COMMANDS = (
    "sbatch",
    "srun",
    "squeue",
    "sacct",
    "scancel",
    "scontrol",
    "sinfo",
    "sacctmgr",
    "salloc",
    "seff",
    "sprio",
    "sshare",
    "sstat",
)
SLURM_VERSION = "22.05.8"
"""The release that the commands follow. Open MPI and others choose their options by it."""
_MARK = b"# One of Slurm's commands, for mesos-actor.\n"
_MAX_LINE_BYTES = 127
"""Of a `#!` line, before Linux 5.1."""


class UnknownJob(NotFound):
    """Tools tell a job that is gone by the whole line with which Slurm reports this."""


def is_ours(path: str) -> bool:
    """Whether `write_commands` has written this file."""
    try:
        with open(path, "rb") as file:
            head = file.read(2 * _MAX_LINE_BYTES)
    except OSError:
        return False

    _, _, after_shebang = head.partition(b"\n")
    return after_shebang.startswith(_MARK)


def shared_wrapper_script() -> bytes:
    """Return the content of a file that is each command whose name a hard link gives it."""
    return _wrapper_script(b"os.path.basename(os.path.realpath(sys.argv[0]))", b'"${0##*/}"')


def _wrapper_script(name_in_python: bytes, name_in_shell: bytes) -> bytes:
    """Return the content of a command's file, given the expressions for its name."""
    python = os.fsencode(sys.executable)
    shebang = b"#!%b -EP\n" % python  # -E: a job's PYTHONPATH and PYTHONHOME are meant for its own Python
    has_spaces = len(python.split()) != 1
    if len(shebang) <= _MAX_LINE_BYTES and not has_spaces:
        program = b"import os, sys\nfrom mesos_actor.slurm import main\nsys.argv[1:1] = [%b]\nmain()\n" % name_in_python
        return shebang + _MARK + program

    # A shell is the last resort, because dash drops exported functions, such as `module`, from the environment.
    quoted = python.replace(b"'", b"'\\''")
    return b"#!/bin/sh\n%bexec '%b' -EP -m mesos_actor.slurm %b \"$@\"\n" % (_MARK, quoted, name_in_shell)


def write_commands(directory: str) -> None:
    """Write all commands, for this interpreter. Raises OSError."""
    os.makedirs(directory, exist_ok=True)
    for name in COMMANDS:
        path = f"{directory}/{name}"
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)  # it may be a link to the shared wrapper

        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o777)
        with open(descriptor, "wb") as file:
            file.write(_wrapper_script(repr(name).encode(), name.encode()))
