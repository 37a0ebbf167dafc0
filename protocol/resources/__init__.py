"""Exact arithmetic on the resources of machines and tasks, such as `cpus:2;mem:512;ports:[8000-8010]`.

`bundle` defines the main type, `Resources`, a sum of entries. `entry` defines one entry, `ranges` sets of integers,
`text` parsing and formatting, `details` and `operations` reservations and persistent volumes, `remainder` repeated
subtraction, and `attributes` agent properties that are not allocated.
"""
