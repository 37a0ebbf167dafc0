"""The processes, threads and sockets that run users' actors: `Cluster` across hosts, `InProcessCluster`, and the
worker.
"""
