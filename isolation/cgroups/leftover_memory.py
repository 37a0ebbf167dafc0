"""Among several teams, counts the memory that outlives its container for the team's running containers.

A page stays charged to the cgroup that made it, also if another container has got its file, pipe or socket. The master
offers the ended container's `mem` again. So its cgroup is kept while it has such pages, and they must fit into what the
team's other containers on this host have requested and do not use. The kernel does not say which of them has the pages.
Kernel document: Documentation/admin-guide/cgroup-v2.rst, "Memory Ownership".
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from operator import methodcaller

import msgspec

from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupError, CgroupTree
from mesos_actor.isolation.network.watch import Action, NetworkWatch
from mesos_actor.isolation.pipeline.isolator import Contribution, Ending, IsolatorContext, IsolatorError, Limitation
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer

GRACE_S = 2.0
"""The time for the kernel to free an ended container's memory. It is short, because a new task may need that."""
MIN_LEFTOVER_BYTES = 256 << 10
"""A cgroup with less is removed. The kernel updates its counters in batches of this size."""
FREE_BYTES = 32 << 20
"""What a team may keep beyond its requests, such as the unsent data of closed connections."""
MAX_KEPT = 2_000
"""Limit on a team's kept cgroups. Reaching it counts as too much memory, because each costs the kernel some too."""
_OWNER = "user.mesos-actor.owner"
"""The cgroup's extended attribute that names its team and framework, for an agent that has restarted."""
_PAGES = ("active_anon", "inactive_anon", "unevictable", "sock", "kernel")
_NOT_PAGES = ("slab", "percpu", "vmalloc", "pagetables", "kernel_stack")
"""The parts of `kernel` that also the file system's caches, and the cgroup itself, can keep."""


@dataclass
class _Container:
    team: str
    framework_id: str
    ended_s: float | None = None
    is_kept: bool = False
    """Whether the cgroup has survived its cleanup, so that this isolator must remove it."""
    has_accused: bool = False
    """Whether its framework's containers have been terminated for its memory."""


def held_bytes(stat: Mapping[str, int]) -> int:
    """The part of a cgroup's `memory.stat` that the kernel cannot reclaim without swap. `kernel` needs Linux 5.18."""
    others = sum(stat.get(name, 0) for name in _NOT_PAGES) if "kernel" in stat else 0
    return max(0, sum(stat.get(name, 0) for name in _PAGES) - others)


class LeftoverMemoryWatch(NetworkWatch):
    """Terminates a team's containers if its leftovers do not fit: first those of the leftovers' frameworks, and after
    another `grace_s` all. It has no thread until the first team's container. CgroupIsolator must ask `keeps`."""

    name = "leftover-memory"

    def __init__(self, tree: CgroupTree, grace_s: float = GRACE_S) -> None:
        super().__init__(self.look, "leftover_memory_not_measured", grace_s / 4)
        self._tree = tree
        self._grace_s = grace_s
        self._lock = threading.Lock()
        self._containers: dict[ContainerId, _Container] = {}

    def start(self, watch: IsolatorContext) -> None:
        """Raises CgroupError if the tree cannot be listed."""
        self._watch = watch
        for name in map(ContainerId, self._tree.names()):
            cgroup = self._tree.of(name)
            if _OWNER in os.listxattr(cgroup.directory):
                team, framework_id = msgspec.json.decode(os.getxattr(cgroup.directory, _OWNER), type=tuple[str, str])
                self._containers[name] = _Container(team, framework_id)
        if self._containers:
            super().start(watch)

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        if launch.has_rivals:
            owner = (launch.team_name, launch.framework_id)
            try:
                os.setxattr(self._tree.of(launch.container_id).directory, _OWNER, msgspec.json.encode(owner))
            except OSError as error:
                raise IsolatorError("spawn", f"limits: cannot mark {error.filename}: {error.strerror}") from None
            with self._lock:
                self._containers[launch.container_id] = _Container(*owner)
        return Contribution()

    def started(self, container_id: ContainerId, pid: int) -> None:
        if self._threads is None and container_id in self._containers:
            super().start(self._watch)

    def ended(self, container_id: ContainerId) -> Ending:
        if (container := self._containers.get(container_id)) is not None and container.ended_s is None:
            container.ended_s = time.monotonic()
        return Ending()

    def keeps(self, cgroup: Cgroup) -> bool:
        """Whether the cgroup of a container that is being cleaned up must stay. Call it on any thread."""
        name = ContainerId(cgroup.name)
        if (container := self._containers.get(name)) is None:
            return False
        self.ended(name)
        container.is_kept = _memory_of(cgroup)[0] >= MIN_LEFTOVER_BYTES
        if not container.is_kept:
            with self._lock:
                self._containers.pop(name, None)
        return container.is_kept

    def look(self) -> list[Action]:
        """Remove the kept cgroups that are empty, and return terminations and log lines. Blocks. Raises OSError."""
        with self._lock:
            known = self._containers.copy()
        due_s, teams = time.monotonic() - self._grace_s, dict[str, dict[ContainerId, int]]()
        for name, one in known.items():
            if one.ended_s is not None and one.ended_s <= due_s:
                teams.setdefault(one.team, {})[name] = _memory_of(self._tree.of(name))[0]
        actions: list[Action] = []
        for team, leftovers in teams.items():
            live = {name: one for name, one in known.items() if one.team == team and one.ended_s is None}
            large = {name: known[name] for name, size in leftovers.items() if live and size >= MIN_LEFTOVER_BYTES}
            size_bytes = sum(leftovers[name] for name in large)
            excess_bytes = size_bytes - FREE_BYTES
            if len(large) >= MAX_KEPT or (excess_bytes > 0 and excess_bytes > self._unused_bytes(live)):
                actions += _terminations(large, live, size_bytes)
            for name in leftovers.keys() - large.keys():
                actions += self._remove(name, known[name])
        return actions

    def _unused_bytes(self, live: Collection[ContainerId]) -> int:
        sizes_bytes = (_memory_of(self._tree.of(name)) for name in live)
        return sum(max(0, limit - held) for held, limit in sizes_bytes)

    def _remove(self, name: ContainerId, container: _Container) -> list[Action]:
        """Remove a kept cgroup. Returns a log line after a failure, and then tries again at the next look."""
        if container.is_kept:
            try:
                self._tree.of(name).destroy(0)
            except CgroupError as error:
                container.ended_s = time.monotonic()
                return [methodcaller("log", "not_cleaned_up", "warning", container=name, text=str(error))]
            with self._lock:
                self._containers.pop(name, None)
        return []


def _terminations(
    leftovers: Mapping[ContainerId, _Container], live: Mapping[ContainerId, _Container], size_bytes: int
) -> list[Action]:
    """Choose among the `live` containers, and give the leftovers another grace period."""
    frameworks = {one.framework_id for one in leftovers.values()}
    is_first = not any(one.has_accused for one in leftovers.values())
    chosen = [name for name, one in live.items() if is_first and one.framework_id in frameworks] or [*live]
    for one in leftovers.values():
        one.has_accused, one.ended_s = True, time.monotonic()
    text = (
        f"its team's containers on this host keep {size_bytes >> 20} MiB of shared memory, pipes or sockets of tasks "
        "that have ended, beyond their `mem`; release them, or request more mem"
    )
    return [methodcaller("limit", name, Limitation("memory", text)) for name in chosen]


def _memory_of(cgroup: Cgroup) -> tuple[int, int]:
    """Its `held_bytes` and its limit; zeros if it is gone, and 0 for no limit. Raises OSError."""
    try:
        return held_bytes(cgroup.node.memory.stat), cgroup.node.memory.max or 0
    except OSError:
        if cgroup.exists():
            raise
        return 0, 0
