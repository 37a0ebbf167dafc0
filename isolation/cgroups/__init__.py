"""Control groups v2: limits and usage accounting for CPU, memory, processes and I/O.

`host` finds the agent's subtree, `tree` lays it out, `limits` converts a task's resources to file contents, `isolator`
creates a cgroup for each container, `events` receives kernel notifications, and `cpu_sets` pins processors.
"""
