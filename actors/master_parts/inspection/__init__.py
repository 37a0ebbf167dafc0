"""Queries that read the leader's state, and the event journal. Start at `queries`."""
