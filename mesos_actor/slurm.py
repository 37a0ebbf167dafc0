"""`python -m mesos_actor.slurm COMMAND...` runs one of Slurm's commands, or a step's part on a node. Do not rename
this module: installed commands and other hosts use its name."""

from mesos_actor.features.slurm.shell.main import main

if __name__ == "__main__":
    main()
