"""The entry point of a Slurm job's first process on a node: `python -m mesos_actor.slurm_node`. Do not rename this
module: submitted jobs use its name.
"""

import sys

from mesos_actor.features.slurm.shell.main import main

if __name__ == "__main__":
    sys.argv[1:] = ["node"]
    main()
