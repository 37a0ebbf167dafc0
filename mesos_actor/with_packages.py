"""The entry point that runs a task with Python `packages`: `python -m mesos_actor.with_packages COMMAND...`. Do not
rename this module: masters of other releases use its name in the commands that agents run.
"""

import os
import sys

from mesos_actor.features.workers.shell.command_wrapper import run_command
from mesos_actor.protocol.environment import PACKAGES

if __name__ == "__main__":
    run_command(os.environ.pop(PACKAGES).splitlines(), sys.argv[1:])
