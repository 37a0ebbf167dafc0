"""The archive of results on a master's disk."""
