"""The entry point of a worker process for users' actors: `python -m mesos_actor.actor_worker`. Do not rename this
module: masters of other releases use its name in the commands that agents run.
"""

from mesos_actor.features.workers.shell.bootstrap import enter

if __name__ == "__main__":
    enter("mesos_actor.actor_worker")

    # Only now, because `enter` may execute another interpreter.
    from mesos_actor.features.user_actors.shell.worker import main

    main()
