"""Reads and changes a cluster's teams, and warns the operator of what a change takes away."""
