"""Runs a command, and turns its error into a line and an exit status as Slurm's commands do."""

from __future__ import annotations

import importlib
import os
import sys

from ....protocol.errors import MesosActorError
from .commands import COMMANDS, SLURM_VERSION

JOB_COMMANDS = ("sbatch", "srun")
INTERNAL = {"node": "nodes.node.main", "step": "nodes.step.main", "enter": "srun.enter"}
"""The programs that run inside a job, each with its module and function."""


def main() -> None:
    """Run the command that the first argument names, and exit."""
    name, *words = sys.argv[1:] or [""]
    if name not in (*COMMANDS, *INTERNAL):
        sys.exit(f"name one of: {', '.join(COMMANDS)}")

    try:
        if name in INTERNAL:
            status = _run_internal(name)
        else:
            status = _run_command(name, words)
        sys.stdout.flush()
    except BrokenPipeError:
        os._exit(141)  # what a shell reports for SIGPIPE
    except (MesosActorError, OSError) as error:
        status = _report_error(name, error)

    sys.stderr.flush()
    os._exit(status)  # the interpreter's own exit takes a tenth of a command's time


def _report_error(name: str, error: Exception) -> int:
    """Print the error of the command `name`, and return its exit status."""
    from ..options import BadOption

    text = str(error)
    if isinstance(error, OSError) and error.filename:
        text = f"{error.filename}: {error.strerror}"
    program = name if name in COMMANDS else "slurmstepd"
    print(f"{program}: error: {text}", file=sys.stderr)

    if isinstance(error, BadOption) and name in JOB_COMMANDS:
        return 255
    return 1


def _run_internal(name: str) -> int:
    module_name, _, function_name = INTERNAL[name].rpartition(".")
    module = importlib.import_module(f"{__package__}.{module_name}")
    return int(getattr(module, function_name)())


def _run_command(name: str, words: list[str]) -> int:
    # Imported here, because every task of a job loads this module and needs none of them.
    import gc

    from mesos_actor._version import __version__

    from ..options import parse, usage

    gc.set_threshold(100_000)  # nearly all that imports create stays in use
    command = importlib.import_module(f"{__package__}.{name}")

    options, arguments = parse(command.OPTIONS, words, is_for_job=name in JOB_COMMANDS)
    if "version" in options:
        print(f"slurm {SLURM_VERSION} (mesos-actor {__version__})")
    elif "help" in options or "usage" in options:
        print(usage(name, command.OPTIONS))
    else:
        return int(command.main(options, arguments) or 0)
    return 0
