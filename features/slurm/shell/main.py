"""Runs a command, and turns its error into a line and an exit status as Slurm's commands do."""

from __future__ import annotations

import importlib
import os
import sys

from ....protocol.errors import MesosActorError
from .commands import COMMANDS, SLURM_VERSION

INTERNAL = {"node": "node.main", "step": "step.main", "enter": "srun.enter"}


def main() -> None:
    """Run the command that the first argument names, and exit."""
    name, *words = sys.argv[1:] or [""]
    if name not in (*COMMANDS, *INTERNAL):
        sys.exit(f"name one of: {', '.join(COMMANDS)}")
    try:
        status = _run(name, words)
        sys.stdout.flush()
    except BrokenPipeError:
        os._exit(141)
    except (MesosActorError, OSError) as error:
        from ..options import BadOption

        text = f"{error.filename}: {error.strerror}" if isinstance(error, OSError) and error.filename else error
        print(f"{name if name in COMMANDS else 'slurmstepd'}: error: {text}", file=sys.stderr)
        status = 255 if isinstance(error, BadOption) and name in ("sbatch", "srun") else 1
    sys.stderr.flush()
    os._exit(status)  # the interpreter's own exit takes a tenth of a command's time


def _run(name: str, words: list[str]) -> int:
    module, _, function = INTERNAL.get(name, f"{name}.main").partition(".")
    if name in INTERNAL:
        return int(getattr(importlib.import_module(f"{__package__}.{module}"), function)())
    import gc

    from mesos_actor._version import __version__

    from ..options import parse, usage

    gc.set_threshold(100_000)  # nearly all that imports create stays in use
    command = importlib.import_module(f"{__package__}.{module}")
    options, others = parse(command.OPTIONS, words, is_for_job=name in ("sbatch", "srun"))
    if "version" in options:
        print(f"slurm {SLURM_VERSION} (mesos-actor {__version__})")
    elif "help" in options or "usage" in options:
        print(usage(name, command.OPTIONS))
    else:
        return int(command.main(options, others) or 0)
    return 0
