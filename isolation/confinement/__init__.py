"""Confinement: a container's root file system, namespaces, user and privileges.

The agent declares and validates the confinement (`plan`, `isolator`). The launcher's child applies it between fork and
exec (`entry`, which calls `namespaces`, `mounts`, `privileges`, `seccomp`).
"""
