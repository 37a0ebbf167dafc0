"""A wrapper script that runs one rank of a gang and offers it PMI, the interface by which MPI processes start. Agents
start it by its path: `python with_pmi.py FILE ARGV...`.
"""

import sys

lazy from mesos_actor.features.pmi.shell.gang import run_rank

if __name__ == "__main__":
    # The agent may have found this package by its PYTHONPATH or in its user's home, and a task has neither.
    sys.path.append(__file__.removesuffix("/mesos_actor/with_pmi.py"))

    run_rank(sys.argv[1], sys.argv[2:])
