"""Chooses which containers of teams' removed frameworks lose the rest of their grace period.

The master offers a removed framework's resources again at once, and no quota counts them. With a long grace period, a
team could otherwise keep any amount of them in use.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...protocol.ids import ContainerId
from ...protocol.messages.values import Task
from ...protocol.resources import ranges
from ...protocol.resources.bundle import Resources, total
from ..actor import SECOND_US
from .workload import HostedFramework, Workload

MAX_LINGER_US = 300 * SECOND_US
"""The longest grace period after the removal of a team's framework."""


def containers_of(framework: HostedFramework) -> dict[ContainerId, Resources]:
    """The framework's containers that have not ended, with their resources."""
    commands = (run for run in framework.runs.values() if run.task.executor is None and not run.stream.terminal)
    executors = {one.container_id: one.total.now()[0] for one in framework.executors.values()}
    return {run.container_id: run.task.resources for run in commands} | executors


def is_of_a_team(workload: Workload, framework: HostedFramework) -> bool:
    return workload.access.enforced and not workload.access.has(framework.info.principal, "all")


def in_the_way(
    workload: Workload, launcher: HostedFramework, tasks: Sequence[Task], capacity: Resources
) -> Iterator[ContainerId]:
    """Yield the lingering containers that hold what the agent's other containers need, once `launcher` has launched
    `tasks`. Those of its own team go first."""
    frameworks, home_of = workload.frameworks.values(), workload.access.home_of
    leaving = [one for one in frameworks if one.leaving and is_of_a_team(workload, one)]
    if not leaving:
        return
    leaving.sort(key=lambda one: home_of(one.info.principal) != home_of(launcher.info.principal))
    lingering = {name: held for one in leaving for name, held in containers_of(one).items()}
    others = [held for one in frameworks if not one.leaving for held in containers_of(one).values()]
    new = [one for one in tasks if not (one.queued or launcher.leaving or one.task_id in launcher.runs)]
    executors = {one.executor_id: one.executor.resources for one in new if one.executor is not None}
    others += (one.resources for one in new)
    others += (held for name, held in executors.items() if name not in launcher.executors)
    ports = ranges.canonical(pair for held in others for pair in held.ranges("ports"))
    used = total((*others, *lingering.values())).scalars()
    excess = {name: used.get(name, 0) - amount for name, amount in capacity.scalars().items()}
    for name, held in lingering.items():
        scalars = held.scalars()
        if any(excess.get(kind, 0) > 0 for kind in scalars) or ranges.intersect(held.ranges("ports"), ports):
            excess = {kind: amount - scalars.get(kind, 0) for kind, amount in excess.items()}
            yield name
