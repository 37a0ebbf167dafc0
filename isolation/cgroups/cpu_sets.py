"""Discovers the host's processors and assigns them exclusively to containers.

A processor is a hardware thread. A container's processors are kept close together where possible: on one NUMA node, and
whole cores before partial ones. `discover` reads sysfs under a given root, so tests can fake a host; `choose` and
`ProcessorPool` are pure.

Mesos: src/slave/containerizer/mesos/isolators/cgroups/cpuset (which pins nothing by itself). Kernel documents:
Documentation/ABI/stable/sysfs-devices-node, Documentation/admin-guide/cputopology.rst.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from .limits import MAX_CPU

MAX_NODES: Final = 1_024
_NODE: Final = re.compile(r"node([0-9]{1,5})")
_PART: Final = re.compile(r"([0-9]{1,6})(?:-([0-9]{1,6}))?")


class Processor(msgspec.Struct, frozen=True, order=True):
    """A hardware thread. `core` is the lowest processor number on its core, or its own if no siblings are known."""

    number: int
    node: int = 0
    core: int = -1


class NotEnoughProcessors(Exception):
    """Fewer processors are available than requested. The message names no container: it may be another team's."""


def discover(allowed: Iterable[int], root: str = "/sys") -> tuple[Processor, ...]:
    """The `allowed` processors with their sysfs topology, sorted by number. Missing topology is not an error."""
    devices = Path(root, "devices/system")
    node_of: dict[int, int] = {}
    try:
        nodes = sorted(path for path in (devices / "node").iterdir() if _NODE.fullmatch(path.name))[:MAX_NODES]
    except OSError:
        nodes = []
    for path in nodes:
        node_of.update(dict.fromkeys(numbers_of(_read(path / "cpulist")), int(path.name[4:])))
    found = []
    for number in sorted(set(allowed)):
        siblings = numbers_of(_read(devices / f"cpu/cpu{number}/topology/thread_siblings_list"))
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


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def choose(free: Iterable[Processor], count: int) -> tuple[int, ...] | None:
    """Choose `count` of the `free` processors, sorted; None if there are too few.

    Prefers the node with the fewest free processors that still fits, leaving room for large requests. Otherwise uses as
    few nodes as possible. Within a node, takes whole cores first, then cores that are already partly used.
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


class ProcessorPool:
    """Tracks exclusive assignments of `processors`. Pure: the agent persists them, and `recover` restores them."""

    def __init__(self, processors: Sequence[Processor]) -> None:
        #: All usable processors, by number.
        self._processors = {processor.number: processor for processor in processors}
        #: Processor number -> owner. Never larger than `_processors`.
        self._owners: dict[int, str] = {}

    @property
    def shared(self) -> tuple[int, ...]:
        """The unassigned processors."""
        return tuple(number for number in sorted(self._processors) if number not in self._owners)

    @property
    def is_whole(self) -> bool:
        """Whether all processors are unassigned."""
        return not self._owners

    def held(self, owner: str) -> tuple[int, ...]:
        """The processors of `owner`, sorted."""
        return tuple(sorted(number for number, other in self._owners.items() if other == owner))

    def assign(self, owner: str, count: int, keep: int = 0) -> tuple[int, ...]:
        """Assign `count` processors to `owner`, leaving at least `keep` shared. Idempotent.

        Raises NotEnoughProcessors without changing anything.
        """
        held = self.held(owner)
        if len(held) == count:
            return held
        free = [self._processors[number] for number in sorted({*self.shared, *held})]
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

    def release(self, owner: str) -> bool:
        """Release the processors of `owner`. Returns whether it had any."""
        held = self.held(owner)
        for number in held:
            del self._owners[number]
        return bool(held)

    def recover(self, assigned: Mapping[str, Iterable[int]]) -> dict[str, tuple[int, ...]]:
        """Restore the assignments (owner -> processors) after a restart. Returns, by owner, the processors that were
        not restored because they are no longer usable or are also recorded for another owner."""
        lost: dict[str, tuple[int, ...]] = {}
        for owner, numbers in assigned.items():
            gone = [
                number
                for number in numbers
                if number not in self._processors or self._owners.setdefault(number, owner) != owner
            ]
            if gone:
                lost[owner] = tuple(gone)
        return lost
