"""`python -m mesos_actor.actor_worker` runs a worker of users' actors. Do not rename this module: masters of other
releases use its name in the commands that agents run."""

from mesos_actor.features.user_actors.shell.worker import main

if __name__ == "__main__":
    main()
