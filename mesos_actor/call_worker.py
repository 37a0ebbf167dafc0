"""The entry point of a worker process of `ClusterExecutor`: `python -m mesos_actor.call_worker`. Do not rename this
module: clients of other releases use its name in the commands that agents run.
"""

from pathlib import Path

from mesos_actor.features.calls.shell.begun_file import create_begun_file
from mesos_actor.features.workers.shell.bootstrap import enter
lazy from mesos_actor.features.calls.shell.worker import main

if __name__ == "__main__":
    enter("mesos_actor.call_worker")

    # The lazy import of `main` fails if an upgrade replaces the files meanwhile. The submitter then gives the calls to
    # a new worker, but only if it can see that none has begun.
    create_begun_file(Path.cwd(), slots=0)

    main()
