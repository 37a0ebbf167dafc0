"""Discovers the host's processors and assigns them exclusively to containers.

A processor is a hardware thread. A container's processors are kept close together where possible: on one NUMA node, and
whole cores before partial ones. `discover` reads sysfs under a given root, so tests can fake a host; `choose` and
`ProcessorInventory` are pure.

The isolator implements TaskLimits.pinned_cpus. It runs after the isolator that creates the cgroup. A pinned container
gets a cpuset that no other container of this agent uses. While any container is pinned, all unpinned ones, including
those already running, share the remaining processors. At least one processor stays shared while unpinned containers
exist; if all are pinned, no other container is launched. The agent itself, other agents and Docker Engine's containers
are not restricted.

A cpuset is computed and written under one lock, one container at a time, so a concurrent launch sees the latest state
and the loop never waits for a full pass. Assignments are persisted in one file per container and recovered at startup,
before any launch.

Mesos: src/slave/containerizer/mesos/isolators/cgroups/subsystems/cpuset.cpp. Kernel document:
Documentation/admin-guide/cgroup-v2.rst, "Cpuset Interface Files".

Topology: Documentation/ABI/stable/sysfs-devices-node, Documentation/admin-guide/cputopology.rst.
"""

import re
import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from mesos_actor.isolation.cgroups.cgroup import CgroupError
from mesos_actor.isolation.cgroups.files import CgroupNode, text_of
from mesos_actor.isolation.cgroups.limits import MAX_CPU, Write, list_of
from mesos_actor.isolation.cgroups.tree import CgroupTree
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution, Ending, IsolatorContext, IsolatorError
from mesos_actor.isolation.pipeline.records import Assigned, ContainerRecords, Inventory
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer

MAX_NODES: Final = 1_024
"""The most NUMA nodes that are read from sysfs."""
_NODE: Final = re.compile(r"node([0-9]{1,5})")
_PART: Final = re.compile(r"([0-9]{1,6})(?:-([0-9]{1,6}))?")


class Processor(msgspec.Struct, frozen=True, order=True):
    """A hardware thread. `core` is the lowest processor number on its core, or its own if no siblings are known."""

    number: int
    node: int = 0
    core: int = -1


class NotEnoughProcessors(Exception):
    """The error raised when fewer processors are available than a container requests. The message names no container:
    it may be another team's.
    """


def discover(allowed: Iterable[int], root: str = "/sys") -> tuple[Processor, ...]:
    """The `allowed` processors with their sysfs topology, sorted by number. Missing topology is not an error."""
    devices = Path(root, "devices/system")
    node_of: dict[int, int] = {}
    try:
        nodes = sorted(path for path in (devices / "node").iterdir() if _NODE.fullmatch(path.name))[:MAX_NODES]
    except OSError:
        nodes = []
    for path in nodes:
        node_of.update(dict.fromkeys(numbers_of(text_of(path / "cpulist")), int(path.name[4:])))
    found = []
    for number in sorted(set(allowed)):
        siblings = numbers_of(text_of(devices / f"cpu/cpu{number}/topology/thread_siblings_list"))
        found.append(Processor(number, node_of.get(number, 0), min(siblings, default=number)))
    return tuple(found)


def numbers_of(text: str) -> tuple[int, ...]:
    """Parse the kernel's list format, `0-3,8`; empty for malformed text. The inverse of limits.list_of."""
    found: list[int] = []
    for part in text.strip().split(",")[: MAX_CPU + 1]:
        match = _PART.fullmatch(part)
        if match is None:
            return ()
        found += range(int(match[1]), min(int(match[2] or match[1]), MAX_CPU) + 1)
    return tuple(found)


def choose(free: Iterable[Processor], count: int) -> tuple[int, ...] | None:
    """Choose `count` of the `free` processors, sorted; None if there are too few.

    Prefers the node with the fewest free processors that still fits, leaving capacity for large requests. Otherwise
    uses as few nodes as possible. Within a node, takes whole cores first, then cores that are already partly used.
    """
    nodes: dict[int, list[Processor]] = {}
    for processor in free:
        nodes.setdefault(processor.node, []).append(processor)
    if count > sum(map(len, nodes.values())):
        return None
    fitting = [(len(members), node) for node, members in nodes.items() if len(members) >= count]
    if fitting:
        return tuple(sorted(_of_node(nodes[min(fitting)[1]], count)))
    chosen: list[int] = []
    for _, members in sorted(nodes.items(), key=lambda item: (-len(item[1]), item[0])):
        chosen += _of_node(members, min(count - len(chosen), len(members)))
    return tuple(sorted(chosen))


def _of_node(members: Iterable[Processor], count: int) -> list[int]:
    cores: dict[int, list[int]] = {}
    for processor in sorted(members):
        cores.setdefault(processor.core, []).append(processor.number)
    chosen: list[int] = []
    rest: list[list[int]] = []
    for _, numbers in sorted(cores.items(), key=lambda item: (-len(item[1]), item[0])):
        if len(numbers) <= count - len(chosen):
            chosen += numbers
        else:
            rest.append(numbers)
    for numbers in sorted(rest, key=lambda numbers: (len(numbers), numbers)):
        chosen += numbers[: count - len(chosen)]
    return chosen


class ProcessorInventory(Inventory[int]):
    """Tracks which of a host's processors are assigned exclusively to containers, by their numbers. The unassigned ones
    are shared.
    """

    def __init__(self, processors: Sequence[Processor]) -> None:
        #: All usable processors, by number.
        self._processors = {processor.number: processor for processor in processors}
        super().__init__(self._processors)

    @property
    def is_whole(self) -> bool:
        """Whether all processors are unassigned."""
        return not self._owners

    def assign(self, owner: str, count: int, keep: int = 0) -> tuple[int, ...]:
        """Assign `count` processors to `owner`, leaving at least `keep` shared. Idempotent.

        Raises NotEnoughProcessors without changing anything.
        """
        held = self.units_of(owner)
        if len(held) == count:
            return held
        free = [self._processors[number] for number in sorted({*self.unassigned, *held})]
        chosen = choose(free, count) if len(free) - count >= keep else None
        if chosen is None:
            raise NotEnoughProcessors(self._told(count, len(free), keep))
        self.release(owner)
        self._owners.update(dict.fromkeys(chosen, owner))
        return chosen

    def _told(self, count: int, free: int, keep: int) -> str:
        text = f"{count} processors wanted, {max(0, free - keep)} of {len(self._processors)} can be had"
        if keep and count <= free:
            text += f", for other containers need {keep}"
        return text


CLEANUP_S = 10.0
"""Timeout for a container's remaining processes to exit, which they must before its processors are reassigned."""


class ProcessorsIsolator(BaseIsolator):
    """The isolator that pins containers to exclusive processors, and persists the assignments in `directory`. `find` is
    for tests.
    """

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
        self._inventory = ProcessorInventory(())
        #: Processor count of each pinned container at launch; it may have lost some since. Guarded by the lock.
        self._given: dict[ContainerId, int] = {}
        #: All unpinned containers that are running or starting. Guarded by the lock.
        self._others: set[ContainerId] = set()
        #: Whether unpinned containers may have fewer processors than are free. Assumed after an agent restart.
        self._narrow = True

    def start(self, watch: IsolatorContext) -> None:
        """Open the records of the assignments. Raises OSError when the directory cannot be used."""
        self._records.start()
        if "cpuset" in self._tree.controllers:
            self._inventory = ProcessorInventory(self._find(CgroupNode(self._tree.directory).cpuset.cpus_effective))
        kept = list(self._records.read())
        self._given = {record.container_id: len(record.names) for record in kept}
        for container_id, lost in self._inventory.recover(
            {record.container_id: map(int, record.names) for record in kept}
        ).items():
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
                "limits: pinned_cpus: the cgroup controller cpuset is not available on this agent; leave pinned_cpus "
                "out, or enable cpuset in the agent's parent cgroup",
            )
        with self._lock:
            self._others.discard(container_id)
            numbers = self._inventory.assign(container_id, count, keep=1 if self._others else 0)
            self._records.write(container_id, Assigned(container_id, tuple(map(str, numbers))))
            self._given[container_id] = count
            self._write(container_id, numbers)
            self._narrow = True
        self._update_unpinned()

    def _join(self, container_id: ContainerId) -> None:
        """Add an unpinned container and restrict it to the shared processors."""
        with self._lock:
            if self._inventory.is_whole:
                self._others.add(container_id)
                return
            shared = self._inventory.unassigned
            if not shared:
                raise NotEnoughProcessors("other containers have all the processors of this agent for themselves")
            self._others.add(container_id)
            self._write(container_id, shared)

    def _update_unpinned(self) -> None:
        """Give each unpinned container the shared processors. Raises CgroupError for the first failure."""
        with self._lock:
            others = tuple(self._others)
            self._narrow = False
        for container_id in others:
            with self._lock:
                # An empty cpuset inherits from the parent, as containers launched later do.
                shared = () if self._inventory.is_whole else self._inventory.unassigned
                if container_id in self._others and (shared or self._inventory.is_whole):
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
            if not self._inventory.units_of(container_id):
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
            if self._inventory.units_of(container_id) and cgroup.is_populated() and not cgroup.kill(CLEANUP_S):
                raise IsolatorError(
                    "spawn", f"{container_id}: did not die within {CLEANUP_S:g} s, keeps its processors"
                )
            self._release(container_id)
            if self._narrow and "cpuset" in self._tree.controllers:
                self._update_unpinned()
        except CgroupError as error:
            raise IsolatorError("spawn", str(error)) from None

    def _release(self, container_id: ContainerId) -> None:
        with self._lock:
            self._others.discard(container_id)
            if self._inventory.release(container_id):
                self._narrow = True
            if self._given.pop(container_id, 0):
                self._records.remove(container_id)

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        wanted = set(kept)
        return [record.container_id for record in self._records.read() if record.container_id not in wanted]
