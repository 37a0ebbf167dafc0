"""The isolator that gives a container exclusive processors (TaskLimits.pinned_cpus).

It runs after the isolator that creates the cgroup. A pinned container gets a cpuset that no other container of this
agent uses. While any container is pinned, all unpinned ones, including those already running, share the remaining
processors. At least one processor stays shared while unpinned containers exist; if all are pinned, no other container
is launched. The agent itself, other agents and Docker Engine's containers are not restricted.

A cpuset is computed and written under one lock, one container at a time, so a concurrent launch sees the latest state
and the loop never waits for a full pass. Assignments are persisted in one file per container and recovered at startup,
before any launch.

Mesos: src/slave/containerizer/mesos/isolators/cgroups/subsystems/cpuset.cpp. Kernel document:
Documentation/admin-guide/cgroup-v2.rst, "Cpuset Interface Files".
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path

from ...protocol.errors import InvalidInput
from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ..pipeline.isolator import BaseIsolator, Contribution, Ending, IsolatorContext, IsolatorError
from ..pipeline.records import Assigned, ContainerRecords
from .cgroup import CgroupError
from .cpu_sets import NotEnoughProcessors, Processor, ProcessorPool, discover
from .files import CgroupNode
from .limits import Write, list_of
from .tree import CgroupTree

CLEANUP_S = 10.0
"""Timeout for a container's remaining processes to exit, which they must before its processors are reassigned."""


class ProcessorsIsolator(BaseIsolator):
    """Assigns exclusive processors and persists the assignments in `directory`. `find` is for tests."""

    name = "cpuset"
    keeps_limits = True

    def __init__(
        self,
        tree: CgroupTree,
        directory: Path,
        find: Callable[[Iterable[int]], Sequence[Processor]] = discover,
    ) -> None:
        self._tree = tree
        self._records = ContainerRecords(directory, Assigned)
        self._find = find
        self._lock = threading.Lock()
        self._pool = ProcessorPool(())
        #: Processor count of each pinned container at launch; it may have lost some since. Guarded by the lock.
        self._given: dict[ContainerId, int] = {}
        #: All unpinned containers that are running or starting. Guarded by the lock.
        self._others: set[ContainerId] = set()
        #: Whether unpinned containers may have fewer processors than are free. Assumed after an agent restart.
        self._narrow = True

    def start(self, watch: IsolatorContext) -> None:
        """Raises OSError when the directory cannot be used."""
        self._records.start()
        if "cpuset" in self._tree.controllers:
            self._pool = ProcessorPool(self._find(CgroupNode(self._tree.directory).cpuset.cpus_effective))
        kept = list(self._records.read())
        self._given = {one.container_id: len(one.names) for one in kept}
        for container_id, lost in self._pool.recover({one.container_id: map(int, one.names) for one in kept}).items():
            watch.log("processors_lost", level="warning", container=container_id, processors=list_of(lost))

    def slow(self, launch: LaunchContainer) -> bool:
        """Pinning is slow because it rewrites the cpuset of every unpinned container."""
        return launch.limits.pinned_cpus > 0

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        try:
            if launch.limits.pinned_cpus > 0:
                self._pin(launch.container_id, launch.limits.pinned_cpus)
            else:
                self._join(launch.container_id)
        except NotEnoughProcessors as error:
            raise IsolatorError("processors", f"limits: pinned_cpus: {error}") from None
        except CgroupError as error:
            raise IsolatorError("spawn", f"limits: pinned_cpus: {error}") from None
        return Contribution()

    def _pin(self, container_id: ContainerId, count: int) -> None:
        if "cpuset" not in self._tree.controllers:
            raise IsolatorError(
                "spawn",
                "limits: pinned_cpus: the cgroup controller cpuset is not available on this agent; leave it out, or "
                "enable it in the cgroup above it",
            )
        with self._lock:
            self._others.discard(container_id)
            numbers = self._pool.assign(container_id, count, keep=1 if self._others else 0)
            self._records.write(container_id, Assigned(container_id, tuple(map(str, numbers))))
            self._given[container_id] = count
            self._write(container_id, numbers)
            self._narrow = True
        self._spread()

    def _join(self, container_id: ContainerId) -> None:
        """Add an unpinned container and restrict it to the shared processors."""
        with self._lock:
            if self._pool.is_whole:
                self._others.add(container_id)
                return
            shared = self._pool.shared
            if not shared:
                raise NotEnoughProcessors("other containers have all the processors of this agent for themselves")
            self._others.add(container_id)
            self._write(container_id, shared)

    def _spread(self) -> None:
        """Give each unpinned container the shared processors. Raises CgroupError for the first failure."""
        with self._lock:
            others = tuple(self._others)
            self._narrow = False
        for container_id in others:
            with self._lock:
                # An empty cpuset inherits from the parent, as containers launched later do.
                shared = () if self._pool.is_whole else self._pool.shared
                if container_id in self._others and (shared or self._pool.is_whole):
                    self._write(container_id, shared)

    def _write(self, container_id: ContainerId, numbers: Sequence[int]) -> None:
        cgroup = self._tree.of(container_id)
        try:
            cgroup.apply((Write("cpuset", "cpuset.cpus", list_of(numbers)),))
        except CgroupError:
            self._narrow = True
            if cgroup.exists():
                raise

    def started(self, container_id: ContainerId, pid: int) -> None:
        """Track a running container. After a restart, this is how the isolator learns which ones run."""
        with self._lock:
            if not self._pool.held(container_id):
                self._others.add(container_id)

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        """Keep the processors assigned at launch: the running program may rely on their number."""
        with self._lock:
            given = self._given.get(container_id, 0)
        wanted = launch.limits.pinned_cpus
        if wanted != given:
            text = f"pinned_cpus: a running container keeps its {given}, {wanted} are wanted now: launch another one"
            raise IsolatorError("spawn", text)

    def ended(self, container_id: ContainerId) -> Ending:
        """Release the processors immediately, since the container has no processes left."""
        self._release(container_id)
        return Ending()

    def cleanup(self, container_id: ContainerId) -> None:
        try:
            cgroup = self._tree.of(container_id)
        except InvalidInput:
            return  # an invalid id never had processors
        try:
            # A container left by the agent's previous run may still have live processes.
            if self._pool.held(container_id) and cgroup.is_populated() and not cgroup.kill(CLEANUP_S):
                raise IsolatorError(
                    "spawn", f"{container_id}: did not die within {CLEANUP_S:g} s, keeps its processors"
                )
            self._release(container_id)
            if self._narrow and "cpuset" in self._tree.controllers:
                self._spread()
        except CgroupError as error:
            raise IsolatorError("spawn", str(error)) from None

    def _release(self, container_id: ContainerId) -> None:
        with self._lock:
            self._others.discard(container_id)
            if self._pool.release(container_id):
                self._narrow = True
            if self._given.pop(container_id, 0):
                self._records.remove(container_id)

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        wanted = set(kept)
        return [one.container_id for one in self._records.read() if one.container_id not in wanted]
