"""The connections through which Slurm's commands reach the steps on a job's nodes.

`srun` has a `remote` command for each node, which attaches to its keeper by one of the `connections` after another.
Its `shepherd` ends those commands if `srun` dies.
"""
