"""Keeps the tasks of different teams apart on one host, and gives tasks their secrets.

File permissions keep a task of another Unix user from the keys and from other sandboxes. A task of root or of the
agent's own user also needs a mount namespace: `plan` describes it, and the launcher's child makes it in `hiding`.
Every task gets its own /dev/shm there, and a team's task its own /tmp and /proc. `secret_files` stores secrets in
memory, and removes them when their container is forgotten.
"""
