"""Runs users' actors (features/user_actors) for real: `Cluster` across hosts, `InProcessCluster`, and the worker."""
