"""The entry point of a worker process for users' actors: `python -m mesos_actor.actor_worker`. Do not rename this
module: masters of other releases use its name in the commands that agents run.
"""

from mesos_actor.features.user_actors.shell.interpreter import enter_environment
lazy from mesos_actor.features.user_actors.shell.worker import main

if __name__ == "__main__":
    enter_environment("mesos_actor.actor_worker")

    main()
