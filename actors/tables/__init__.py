"""The tables of one leader's term, which all parts share. Start at `cluster_state`."""
