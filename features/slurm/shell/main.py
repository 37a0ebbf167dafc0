"""The entry point of all Slurm commands: runs one, and turns its error into a line and an exit status as Slurm does."""

import importlib
import os
import sys
import time
from collections.abc import Callable
from types import ModuleType
lazy import gc

from mesos_actor.features.slurm.shell.commands import COMMANDS, SLURM_VERSION, UnknownJob
from mesos_actor.protocol.errors import MesosActorError, Unanswered, Unavailable
lazy from mesos_actor._version import __version__
lazy from mesos_actor.features.slurm.environment import input_variables
lazy from mesos_actor.features.slurm.options import BadOption, hint_warnings, parse, read_count, usage, with_variables
lazy from mesos_actor.features.slurm.shell.nodes.bridge import NAME, STEP_SERVER
lazy from mesos_actor.runtime.standard_streams import guard_terminals

JOB_COMMANDS = ("sbatch", "srun", "salloc")
"""The commands that submit a job."""
REPORTS = ("seff", "sprio", "sshare")
"""The commands whose modules are in the package `reports`."""
_NO_CONTACT = "Unable to contact slurm controller (connect failure)"
_OUTAGE_LINES = {
    "sbatch": f"sbatch: error: Batch job submission failed: {_NO_CONTACT}",
    "srun": f"srun: error: Unable to allocate resources: {_NO_CONTACT}",
    "salloc": f"salloc: error: Job submit/allocate failed: {_NO_CONTACT}",
    "scancel": f"scancel: error: Kill job error: {_NO_CONTACT}",
    "sinfo": f"slurm_load_partitions: {_NO_CONTACT}",
    "sacct": "sacct: error: Problem talking to the database: Connection refused",
}
"""Slurm's error line for an outage, by command; tools tell an outage from a job that is gone by these words. The other
commands have those of `squeue`.
"""
INTERNAL = {
    "node": "nodes.node.main",
    "step": "nodes.step.main",
    "enter": "srun.enter",
    "session": "nodes.session.main",
    "bridge": "nodes.bridge.main",
    "keeper": "nodes.keeper.main",
    "server": "steps.server.main",
    "mail": "mail.letters.main",
    "usage": "nodes.usage.main",
    "shepherd": "steps.shepherd.main",
}
"""The programs that users do not call, each with its module and function."""


def main() -> None:
    """Run the command that the first argument names, and exit."""
    name, *words = sys.argv[1:] or [""]
    if name not in (*COMMANDS, *INTERNAL):
        sys.exit(f"name one of: {', '.join(COMMANDS)}")
    _run_and_exit(name, *words)


def _run_and_exit(name: str, *words: str) -> None:
    os._exit(run(name, *words))  # the interpreter's own exit takes a tenth of a command's time


def run(name: str, *words: str) -> int:
    """Run a command or an internal program, and return its exit status. No output is left to flush."""
    try:
        if name in INTERNAL:
            status = _run_internal(name)
        else:
            status = _run_command(name, list(words))
        sys.stdout.flush()
    except BrokenPipeError:
        return 141  # what a shell reports for SIGPIPE
    except (MesosActorError, OSError) as error:
        status = report_error(name, error)

    sys.stderr.flush()
    return status


def report_error(name: str, error: Exception) -> int:
    """Print the error of the command `name`, and return its exit status."""
    if isinstance(error, UnknownJob):
        print(f"slurm_load_jobs error: {error}", file=sys.stderr)
        return 1

    # Tools poll with `squeue`, and must not give a job up because a master is too busy to answer, either.
    if isinstance(error, Unanswered) or (name == "squeue" and isinstance(error, Unavailable)):
        print(_OUTAGE_LINES.get(name, f"slurm_load_jobs error: {_NO_CONTACT}"), file=sys.stderr)

    text = str(error)
    if isinstance(error, OSError) and error.filename:
        text = f"{error.filename}: {error.strerror}"
    program = name if name in COMMANDS else "slurmstepd"
    print(f"{program}: error: {text}", file=sys.stderr)

    if isinstance(error, BadOption) and name in JOB_COMMANDS:
        return 255

    chosen_status = os.environ.get("SLURM_EXIT_ERROR", "")
    if name in JOB_COMMANDS and chosen_status.isdecimal() and 0 < int(chosen_status) < 256:
        return int(chosen_status)
    return 1


def _run_internal(name: str) -> int:
    if name == "keeper" and os.environ[NAME] == STEP_SERVER:
        name = "server"

    module_name, _, function_name = INTERNAL[name].rpartition(".")
    module = importlib.import_module(f"{__package__}.{module_name}")
    function = getattr(module, function_name)
    if name in ("node", "keeper"):  # its child becomes another of these programs, without the cost of a new interpreter
        return int(function(_run_and_exit))
    return int(function())


def load_command(name: str) -> ModuleType:
    """Return a command's module, which has `OPTIONS` and `main`."""
    module_name = f"reports.{name}" if name in REPORTS else name
    return importlib.import_module(f"{__package__}.{module_name}")


def _run_command(name: str, words: list[str]) -> int:
    guard_terminals()
    gc.set_threshold(100_000)  # nearly all that imports create stays in use
    command = load_command(name)

    options, arguments = parse(command.OPTIONS, words, is_for_job=name in JOB_COMMANDS)
    if "version" in options:
        print(f"slurm {SLURM_VERSION} (mesos-actor {__version__})")
        return 0
    if "help" in options or "usage" in options:
        print(usage(name, command.OPTIONS))
        return 0

    env = input_variables(os.environ) if name == "srun" else os.environ
    options = with_variables(command.OPTIONS, env, options)
    if name != "sbatch":  # which warns once it has read the directives
        for warning in hint_warnings(command.OPTIONS, options):
            print(f"{name}: warning: {warning}", file=sys.stderr)

    interval_s = read_count(options, "iterate")
    if interval_s:
        return _repeat(lambda: command.main(dict(options), arguments), interval_s)
    return int(command.main(options, arguments) or 0)


def _repeat(print_listing: Callable[[], None], interval_s: int) -> int:
    try:
        while True:
            print_listing()
            print(flush=True)
            time.sleep(interval_s)
    except KeyboardInterrupt:
        return 130  # what a shell reports for SIGINT
