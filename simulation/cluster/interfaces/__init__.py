"""Simulated people and programs that use the cluster through another interface than the file of a batch or service.

    user.py                                   what all of them have in common
    slurm_user.py, slurm_promises.py          `sbatch`, `squeue`, `scancel` and `scontrol`
    cron_user.py                              the owner of a cron job
    call_user.py, call_workers.py             a program with a `ClusterExecutor`
    mesos_user.py, gateway.py                 a framework of Mesos' HTTP API

Each user remembers what it has asked for and what it was told, and compares that with what has really run. No user
looks into a scheduler. docs/reference/invariants.md lists their checks.
"""
