"""Keeps the tasks of teams apart on one host, and gives tasks their secrets.

A mount namespace hides the keys and the work directory: `plan` describes it, and the launcher's child makes it in
`hiding`. A team's task also gets its own /dev/shm, /tmp and /proc there, and a user or pid namespace keeps it out of
other tasks' processes. `secret_files` stores secrets in memory, and removes them when their container is forgotten.
"""
