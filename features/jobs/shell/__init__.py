"""Scheduler processes: the children of a leading master that run the schedulers of jobs (features/jobs/hosting/).

`port` starts and kills the processes for the master. apps/daemon/schedulers.py is their program.
`watchdog` is for the schedulers that run in a user's program instead.
"""
