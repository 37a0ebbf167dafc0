"""Ids for containers that have real processes."""

import os

from mesos_actor.protocol.ids import ContainerId


def own_id(name: str) -> ContainerId:
    """Return an id that no other process of pytest uses.

    Without cgroups, a container's processes are looked up on the whole host by the id in their environment. Two tests
    that run at once with the same id would measure and kill each other's processes.
    """
    return ContainerId(f"{name}.{os.getpid():012d}")
