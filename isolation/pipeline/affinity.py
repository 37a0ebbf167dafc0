"""Chooses the CPU affinity of a command with `binds_cpus`, so that its libraries count only those processors.

Nothing is stored: after a restart of the agent, the kernel still knows the affinity of each container.
"""

import functools
import os
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from mesos_actor.isolation.cgroups.cpu_sets import Processor, choose, discover, numbers_of
from mesos_actor.isolation.cgroups.files import text_of
from mesos_actor.isolation.pipeline.container_table import Container
from mesos_actor.protocol.resources.bundle import MILLI, Resources


def choose_least_held(usable: Sequence[Processor], holders: Counter[int], count: int) -> list[int]:
    """Return up to `count` processors with the fewest holders, and among those the ones that are closest together."""
    chosen: list[int] = []
    for level in sorted({holders[processor.number] for processor in usable}):
        alike = [processor for processor in usable if holders[processor.number] == level]
        chosen += choose(alike, min(len(alike), count - len(chosen))) or ()
    return sorted(chosen)


def choose_processors(resources: Resources, cgroup_directory: str, containers: Iterable[Container]) -> list[int]:
    """Return `Program.processors` for a new container beside `containers`; empty if it needs all processors."""
    count = max(1, -(-resources.scalar("cpus") // MILLI))
    usable = _usable_processors(cgroup_directory)
    if count >= len(usable):
        return []

    live = (container for container in containers if container.exit is None)
    holders = Counter(number for container in live for number in _processors_of(container))
    return choose_least_held(_topology(usable), holders, count)


def _usable_processors(cgroup_directory: str) -> frozenset[int]:
    """Return the processors that the container may use. The container's cpuset lacks the processors that other
    containers have pinned.
    """
    own = frozenset(os.sched_getaffinity(0))
    if not cgroup_directory:
        return own

    of_cgroup = frozenset(numbers_of(text_of(Path(cgroup_directory, "cpuset.cpus.effective"))))
    return (own & of_cgroup) or of_cgroup or own


@functools.lru_cache(maxsize=1)
def _topology(numbers: frozenset[int]) -> tuple[Processor, ...]:
    return discover(numbers)


def _processors_of(container: Container) -> list[int]:
    """Return the processors to which a container is bound. A recovered container that is not bound holds all
    processors, and so changes no choice.
    """
    if container.processors is None and container.pid:
        try:
            container.processors = sorted(os.sched_getaffinity(container.pid))
        except ProcessLookupError:
            container.processors = []
    return container.processors or []
