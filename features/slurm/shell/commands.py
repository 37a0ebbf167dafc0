"""The files by which Slurm's commands are called."""

from __future__ import annotations

import os
import sys

COMMANDS = ("sbatch", "srun", "squeue", "sacct", "scancel", "scontrol", "sinfo", "sacctmgr")
_HEAD = b"#!/bin/sh\n# One of Slurm's commands, for mesos-actor.\n"


def is_ours(path: str) -> bool:
    """Whether `write_commands` has written this file."""
    try:
        with open(path, "rb") as file:
            return file.read(len(_HEAD)) == _HEAD
    except OSError:
        return False


def write_commands(directory: str) -> None:
    """Write all commands, for this interpreter. Raises OSError."""
    os.makedirs(directory, exist_ok=True)
    python = os.fsencode(sys.executable).replace(b"'", b"'\\''")
    for name in COMMANDS:
        with open(os.open(f"{directory}/{name}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o777), "wb") as file:
            # -E: a job's PYTHONPATH and PYTHONHOME are meant for its own Python.
            file.write(_HEAD + b"exec '%b' -E -P -m mesos_actor.slurm %b \"$@\"\n" % (python, name.encode()))
