"""Loads and runs the commands that the resident serves.

Loading must not look at the environment, the directory, the keys, the clock or a source of randomness, because every
worker inherits what it has found. A test checks that.
"""

# The unused imports are those that the commands would otherwise resolve while they run, in each worker anew.
# ruff: noqa: F401
import hashlib
import sys

import msgspec
from typer import Context

from mesos_actor.apps import cli
from mesos_actor.apps.cli import completion
from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.views import job_view, queue_view, why_view
from mesos_actor.apps.resident.front import SERVED
from mesos_actor.apps.terminal.table import Column
from mesos_actor.features.job_client.shell.admitting import absolute_paths, own_variables
from mesos_actor.features.job_client.shell.finding import report
from mesos_actor.features.job_client.shell.outputs import kept_files
from mesos_actor.features.job_client.shell.sending import sent_files, workdirs
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.results.shell import sending
from mesos_actor.features.slurm import environment, hosts, listing, options
from mesos_actor.features.slurm.request import Request
from mesos_actor.features.slurm.shell import inherited, moments, sessions
from mesos_actor.features.slurm.shell import main as slurm
from mesos_actor.features.slurm.shell.main import load_command
from mesos_actor.features.slurm.shell.steps import components
from mesos_actor.runtime import client, credentials, progress
from mesos_actor.runtime.channels import blocking, looped
from mesos_actor.runtime.config_values import master_addresses
from mesos_actor.transport import codec


def load() -> None:
    """Import all that the served commands would, and fill the caches that depend on nothing but the code."""
    _build_commands()
    codec.build_frame_decoder()
    _rehearse()
    _load_slurm()
    _rehearse_slurm()


def _build_commands() -> None:
    """Build the commands ahead of time. The tree keeps each command that it has built, and a command keeps the option
    `--help` from its first use.
    """
    program = command_tree()
    context = Context(program, **program.context_settings)
    program.get_params(context)
    for name in SERVED["mesos-actor"]:
        for parameter in program.commands[name].get_params(context):
            # Newer releases of Typer import pydantic and build a validator at a parameter's first use.
            if build_validator := getattr(parameter, "get_runtime_param", None):
                build_validator()


def _rehearse() -> None:
    """Warm the caches. Regular expressions and msgspec's plans for types are made at their first use, which is half of
    a `submit`.
    """
    _ = Column("SAMPLE", "sample").name
    master_addresses("127.0.0.1:5050")
    batch_spec({"name": "sample", "task": [{"name": "sample", "command": ["true"], "time_limit": "1h"}]})


def _rehearse_slurm() -> None:
    msgspec.json.Decoder(Request)
    for struct in msgspec.Struct.__subclasses__():
        if struct.__module__ == listing.__name__:
            msgspec.json.Decoder(struct)

    hosts.natural("node1")
    listing.parse_ids("1")
    options.parse_time_limit("1")
    options.read_mem_mib({}, "mem")
    inherited.exported({}, {})


def _load_slurm() -> None:
    for name in SERVED["slurm"]:
        load_command(name)


def run(program: str) -> int:
    """Run the command of `sys.argv`, and return its exit status. Its output has been flushed."""
    if program == "slurm":
        return slurm.run(*sys.argv[1:])

    return cli.run_to_the_end()
