"""Calls: `ClusterExecutor`, which runs Python functions on a cluster.

`lane` is the protocol between a client and its workers. `shell/` has the executor and the worker.
"""
