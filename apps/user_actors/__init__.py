"""Runs users' actors (actors/user_actors) for real: `Cluster` across hosts, `InProcessCluster`, and the worker."""
