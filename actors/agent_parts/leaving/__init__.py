"""The agent's parts for leaving the cluster: an ephemeral agent for good (departure.py), a lasting one until its next
start (shutdown.py).
"""
