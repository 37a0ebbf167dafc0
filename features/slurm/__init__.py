"""Slurm's commands on top of batches; docs/start/from-slurm.md has the user's view.

    options + hosts ──planning──▶ a `Request` and a batch ──▶ `scheduler` ──▶ a task on each node, its `allocation`
    the leader's `query` ──listing──▶ entries, which `squeue`, `sacct` and `scontrol` print

Nothing is stored but the batch: the request is a label of its framework, and the states are the batch's records.
Behaviour follows Slurm 22.05.
"""
