"""Hosting of jobs: runs the built-in schedulers for the leading master, with their state in the registry.

`submission` builds a job from a spec. The master (`requests`, `processes`) stores the job and assigns
it to a process, whose `runner` starts a `hosted` scheduler. `log` is the format of the stored state. `dormancy` stops
the schedulers of batches that only wait.
"""
