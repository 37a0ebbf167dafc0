"""Slurm's commands, one module each. `nodes` has the processes of a job, and `steps` how the commands reach those."""
