"""The simulated cluster: masters, agents, frameworks and executors, each on a host of a simulated world.

Read in this order; no module imports one listed below it:

    agents.py, masters.py, frameworks.py                  one process each, and what a test may do to it
      |
    clients.py                                            operator, users of the registry, hostile clients
      |
    workload.py, play.py                                  steps of work as data; does each step when it is due
      |
    cluster.py                                            SimCluster: all of them together

`fault_builder.py` is `SimCluster.faults`: the API with which tests add faults. `sample_frameworks.py` has the
frameworks that workloads start, and `interfaces/` their users of Slurm's commands, cron jobs, calls and Mesos' API.

May import: `simulation/world`, `simulation/linearizability.py`, and what these may.
"""
