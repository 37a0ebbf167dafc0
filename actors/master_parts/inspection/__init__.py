"""The package of the queries that read the leader's state, and of the event journal's writer. Start at `queries`."""
