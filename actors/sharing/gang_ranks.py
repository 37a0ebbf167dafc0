"""Tells the tasks of a gang their ranks and each other's addresses, in their environment."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from ...protocol import environment
from ...protocol.messages.scheduler import Accept
from ...protocol.messages.values import Launch, Task

MAX_ADDED_BYTES = 4 << 20
"""The lists of addresses in all tasks for one agent, which must fit in a message."""


def with_ranks(accepts: Sequence[Accept], hosts: Sequence[str]) -> list[Accept] | None:
    """Return the accepts with the variables of their command tasks; `hosts` has the address of each accept's agent.
    Ranks follow the order of the tasks, and a task group has one. None: the variables exceed MAX_ADDED_BYTES."""
    members = [[task for launch in accept.operations for task in _members(launch)] for accept in accepts]
    ports = [task.resources.ranges("ports") for local in members for task in local]
    shared = {
        environment.GANG_SIZE: str(len(ports)),
        environment.GANG_HOSTS: ",".join(host for host, local in zip(hosts, members, strict=True) for _ in local),
        **({environment.GANG_PORTS: ",".join(str(one[0][0]) for one in ports)} if all(ports) else {}),
    }
    shared_bytes, ranked, first = sum(map(len, shared.values())), [], 0
    for accept, local in zip(accepts, members, strict=True):
        if shared_bytes * sum(len(launch.tasks) for launch in accept.operations) > MAX_ADDED_BYTES:
            return None
        ranked.append(_ranked(accept, first, shared | {environment.GANG_LOCAL_SIZE: str(len(local))}))
        first += len(local)
    return ranked


def _members(launch: Launch) -> Sequence[Task]:
    """The tasks that have a rank of their own."""
    return launch.tasks[:1] if launch.tasks and launch.tasks[0].group else launch.tasks


def _ranked(accept: Accept, first_rank: int, shared: dict[str, str]) -> Accept:
    launches, before = [], 0
    for launch in accept.operations:
        count, tasks = len(_members(launch)), []
        for at, task in enumerate(launch.tasks):
            local = before + min(at, count - 1)
            own = {environment.GANG_RANK: str(first_rank + local), environment.GANG_LOCAL_RANK: str(local)}
            command = task.command and replace(task.command, env=task.command.env | shared | own)
            tasks.append(replace(task, command=command))
        launches.append(replace(launch, tasks=tuple(tasks)))
        before += count
    return replace(accept, operations=tuple(launches))
