"""Gives a session of ssh or `exec` the variables of its job's script, which the task itself has only in packed form.

The agent puts `main` before the session's command, so that what a user has packed is read within the task's limits.
"""

import json
import os
import re
import signal
import sys

lazy from msgspec.structs import replace

from mesos_actor.features.slurm.allocation import NODES, PACKED, REQUEST, Allocation
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.protocol.environment import PYTHON
lazy from mesos_actor.features.slurm.shell.nodes.node import job_environment
lazy from mesos_actor.isolation.pipeline.command import argv_of
lazy from mesos_actor.protocol.messages.values import Command

_OWN_NAMES = "MESOS_ACTOR_SLURM_SESSION"
"""The names of the variables that the session's command sets, as JSON. These win over the submitter's."""
# A plain job also runs for a user who cannot execute the agent's Python.
_WRAPPER = f'[ -x "${PYTHON}" ] || exec "$@"; exec "${PYTHON}" -E -P -m mesos_actor.slurm session "$@"'
_IS_OF_A_LOGIN = re.compile(r"SSH_.*|TMUX|TMUX_PANE|STY|TERM|DISPLAY|VSCODE_.*").fullmatch
"""Tests for the variables that describe the submitter's terminal. With TMUX, tmux would look for that server."""


def wrap_session(command: Command) -> Command:
    """Return what runs a session's command in a Slurm job; in another task, the command itself. Raises CommandError."""
    if REQUEST not in command.env or NODES not in command.env:
        return command

    argv = ("/bin/sh", "-c", _WRAPPER, "sh", *argv_of(command))
    own_names = [name for name in command.env if name not in (NODES, PACKED)]
    return replace(command, argv=argv, shell=False, env=command.env | {_OWN_NAMES: json.dumps(own_names)})


def _build_environment() -> dict[str, str]:
    own_names = json.loads(os.environ.pop(_OWN_NAMES))
    submitted_env = sandbox.unpack(os.environ[PACKED])["env"] if PACKED in os.environ else {}
    kept = {name: value for name, value in submitted_env.items() if not _IS_OF_A_LOGIN(name)}
    env = job_environment(Allocation.of(os.environ), kept, os.environ["PWD"])  # set by the wrapper's shell

    # These two would count from the start of the session.
    del env["SLURM_JOB_START_TIME"], env["SLURM_JOB_END_TIME"]
    return env | {name: os.environ[name] for name in own_names if name in os.environ}


def main() -> int:
    """Become the command in the arguments. Returns a shell's status if that cannot be executed."""
    argv = sys.argv[2:]
    env = _build_environment()
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and the command would inherit that
        signal.signal(number, signal.SIG_DFL)

    try:
        os.execvpe(argv[0], argv, env)
    except OSError as error:
        print(f"mesos-actor: cannot execute {argv[0]!r}: {error.strerror}", file=sys.stderr)
        return 127 if isinstance(error, FileNotFoundError) else 126
