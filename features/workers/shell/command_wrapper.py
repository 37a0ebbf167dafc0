"""Runs a task's command in the Python environment of its `packages`, which is built first if this host lacks it.

Each task of a sweep passes here, and only the first one builds. So this loads nothing but the standard library and a
few small modules, until there is something to install.
"""

import os
import signal
import sys
from pathlib import Path

from mesos_actor.features.job_client.shell.sending.requirements import OURS, names_file, requirements_of
from mesos_actor.features.workers.shell.caches import VERSION, directory_of, hold, split_description
from mesos_actor.features.workers.shell.entering import activate_with_own_packages, describe_requirements
from mesos_actor.protocol.environment import SANDBOX
from mesos_actor.protocol.errors import InvalidInput
lazy from mesos_actor.features.workers.shell.building import prepare_for_command


def run_command(packages: list[str], argv: list[str]) -> None:
    """Replace this process by `argv`, with an environment of `packages` activated, or exit with a message."""
    sandbox = Path(os.environ[SANDBOX])
    try:
        wanted = requirements_of([str(sandbox / package) if names_file(package) else package for package in packages])
        wanted = wanted._replace(python=wanted.python or wanted.python_range or VERSION)
        is_for_workers = wanted.python == VERSION or any(map(OURS.match, packages))
        description, own_packages = split_description(describe_requirements(wanted, is_for_workers))
        directory = directory_of(description)

        if not hold(directory) or own_packages:
            prepare_for_command(directory, description, wanted.text, own_packages, sandbox)
        activate_with_own_packages(directory, sandbox)

        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, which the command would inherit
            signal.signal(number, signal.SIG_DFL)
        os.execvp(argv[0], argv)
    except (OSError, InvalidInput) as error:
        sys.exit(f"cannot run {argv[0]} with its packages on {os.uname().nodename}: {error}")
