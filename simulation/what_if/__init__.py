"""`mesos-actor what-if`: plays a log of jobs through the real master, schedulers and agents, on virtual time.

    workload.py            jobs and hosts
      |
    logs.py, history.py    read them from a file, or from a cluster's history
      |
    replay.py              submits them to a simulated cluster, and records when they ran
      |
    report.py, plot.py     use and waits, as figures and as a picture

May import: `simulation/build.py`, and what that may.
"""
