"""The state of one leader's term, which all parts share, and its way to the registry. Start at `cluster_state`."""
