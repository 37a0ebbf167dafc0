"""The entry point of the Slurm commands. `python -m mesos_actor.slurm COMMAND...` runs one of them, or a step's part on
a node. Do not rename this module or its functions: installed commands and other hosts use their names.
"""

import sys

lazy from mesos_actor.apps.resident import front
lazy from mesos_actor.features.slurm.shell.main import main as run_here


def hand_over() -> None:
    """Let the resident background process run the command, and exit. Returns if there is none. Works without `site`."""
    front.hand_over("slurm")


def main() -> None:
    """Run the command that the first argument names, and exit."""
    if not sys.flags.no_site:  # the files of `slurm install` start without it, and have tried already
        hand_over()

    run_here()


if __name__ == "__main__":
    main()
