"""The connections through which Slurm's commands reach the steps on a job's nodes.

`srun` has a `remote` command for each node, which attaches to its keeper by one of the `connections` after another.
Its `shepherd` ends those commands if `srun` dies.

Inside a job, `srun` only has its streams and signals (`spread`). The node's step `server` does the rest in its name
(`parts`), and keeps the connections from one step to the next.
"""
