"""Slurm's commands, one module each, and the processes of a job.

`node` is the first process of each task: it starts the script, and passes signals on. `step` runs the tasks of one
`srun` on one node; on other nodes it does so in an exec session. Both are light, and meet through `sandbox`.
"""
