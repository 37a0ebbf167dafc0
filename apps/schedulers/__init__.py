"""Scheduler processes: the children of a leading master that run the schedulers of jobs (actors/jobs/).

`port` starts and kills the processes for the master. `process` is their program.
"""
