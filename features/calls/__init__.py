"""Calls: `ClusterExecutor`, which runs Python functions on a cluster.

`lane` is the protocol between a client and its workers. `tracker` and the modules that it uses are the pure part of the
scheduler. `shell/` has the executor, the rest of the scheduler, and the worker.
"""
