"""The entry point for `python -m mesos_actor`, which runs the command `mesos-actor`."""

from mesos_actor.apps.cli import main

if __name__ == "__main__":
    main()
