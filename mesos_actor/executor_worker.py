"""The entry point that runs a `PythonExecutor`: `python -m mesos_actor.executor_worker`. Do not rename this module:
schedulers of other releases use its name in the commands that agents run.
"""

from mesos_actor.features.workers.shell.bootstrap import enter
lazy from mesos_actor.features.workers.shell.executor_worker import main

if __name__ == "__main__":
    enter("mesos_actor.executor_worker", sends_progress=False)  # all messages to the scheduler are the author's

    main()
