"""The entry point of a worker process of `ClusterExecutor`: `python -m mesos_actor.call_worker`. Do not rename this
module: clients of other releases use its name in the commands that agents run.
"""

from mesos_actor.features.calls.shell.bootstrap import enter

if __name__ == "__main__":
    enter("mesos_actor.call_worker")

    # Only now, because `enter` may execute another interpreter.
    from mesos_actor.features.calls.shell.worker import main

    main()
