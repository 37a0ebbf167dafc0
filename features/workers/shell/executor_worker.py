"""The main program of the process that runs a user's `PythonExecutor` on a host. It runs as the task, so the pickle
comes from a user who may run commands here.
"""

import pickle
import sys
import traceback
from pathlib import Path

from mesos_actor.actors.executor import error_text
from mesos_actor.features.workers.environment import CLASS_FILE
from mesos_actor.features.workers.shell.bootstrap import add_user_folders, missing_module_hint, problems
from mesos_actor.features.workers.shell.caches import VERSION
from mesos_actor.features.workers.shell.output import print_by_line
from mesos_actor.features.workers.shell.unpacking import unpack_modules
from mesos_actor.runtime.session import run_executor


def main() -> None:
    """Run the author's class. After a failure, the last line of stderr has the cause, which the agent passes on."""
    if problems:
        sys.exit(problems[0])
    version, _, pickled = Path(CLASS_FILE).read_bytes().partition(b"\n")
    if version.decode() != VERSION:
        sys.exit(f"the scheduler runs Python {version.decode()}, and this host {VERSION}; give packages= or python=")

    print_by_line()
    add_user_folders(Path.cwd())
    modules = unpack_modules(Path.cwd())
    if modules is not None:
        sys.path.insert(0, str(modules))

    try:
        kind = pickle.loads(pickled)  # noqa: S301 - the code that the task is to run
        run_executor(kind())
    except Exception as error:  # noqa: BLE001 - the process ends with it
        traceback.print_exc()
        hint = f"; {missing_module_hint()}" if isinstance(error, ModuleNotFoundError) else ""
        sys.exit(error_text(error) + hint)
