"""Batches: `scheduler` runs a spec to its end. `state` tracks the instances, and `order` their dependencies."""
