"""The package of the leader's state: the tables of one term, which all parts share, and the client that writes to the
registry. Start at `cluster_state`.
"""
