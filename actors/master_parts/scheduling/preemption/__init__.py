"""Chooses the running tasks that must end for a waiting job. The master does the killing (sharing/preemption.py)."""
