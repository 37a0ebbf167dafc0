"""Slurm's commands, one module each. `nodes` has the processes of a job, and `steps` the commands' connections to
those.
"""
