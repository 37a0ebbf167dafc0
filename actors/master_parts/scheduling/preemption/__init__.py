"""The package that chooses the running tasks to preempt for a waiting job. The master does the killing
(sharing/preemption.py).
"""
