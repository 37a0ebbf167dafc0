"""The files of a cgroup v2, declared as typed interfaces with cgroupspy's classes.

cgroupspy (PyPI) declares files as descriptors on controllers, and controllers on nodes. It supports only v1, and
expects a separate mount per controller, so our node subclass holds all controllers of the single v2 tree. Node (paths),
Controller and the interface classes come from cgroupspy; this module adds the declarations and the formats new in v2.

Reading raises OSError: FileNotFoundError if the controller is disabled or the cgroup is gone, ENODEV if it was removed
during the read.

Kernel document: Documentation/admin-guide/cgroup-v2.rst.
"""

# mypy: allow-subclassing-any
from __future__ import annotations

import os
from typing import Any

from cgroupspy.controllers import Controller
from cgroupspy.interfaces import (
    BaseFileInterface,
    CommaDashSetFile,
    DictFile,
    FlagFile,
    IntegerFile,
    ListFile,
    MultiLineIntegerFile,
)
from cgroupspy.nodes import Node

READ_BYTES = 65_536
MAX_LINES = 10_000
"""Maximum lines parsed per file."""


class Number(IntegerFile):
    """A single whole number."""

    def __get__(self, instance: Any, owner: Any = None) -> int:
        return int(super().__get__(instance, owner))


class Maximum(BaseFileInterface):
    """A whole number, or None for `max`."""

    def __get__(self, instance: Any, owner: Any = None) -> int | None:
        text = str(super().__get__(instance, owner))
        return None if text == "max" else int(text)


class Flag(FlagFile):
    """0 or 1."""

    def __get__(self, instance: Any, owner: Any = None) -> bool:
        return bool(super().__get__(instance, owner))

    def __set__(self, instance: Any, value: bool) -> None:
        super().__set__(instance, value)


class Text(BaseFileInterface):
    """One unparsed line."""

    def __get__(self, instance: Any, owner: Any = None) -> str:
        return str(super().__get__(instance, owner))

    def __set__(self, instance: Any, value: str) -> None:
        super().__set__(instance, value)


class Names(ListFile):
    """Names on one line."""

    def __get__(self, instance: Any, owner: Any = None) -> tuple[str, ...]:
        return tuple(super().__get__(instance, owner))


class Numbers(MultiLineIntegerFile):
    """One number per line. Writing takes one number, because the kernel moves one process per write."""

    def __get__(self, instance: Any, owner: Any = None) -> list[int]:
        return list(super().__get__(instance, owner))

    def __set__(self, instance: Any, value: int) -> None:
        super().__set__(instance, (value,))


class Processors(CommaDashSetFile):
    """Numbers in the kernel's list format, `0-3,8`."""

    def __get__(self, instance: Any, owner: Any = None) -> set[int]:
        return set(super().__get__(instance, owner))


class Counters(DictFile):
    """Lines of `name number`. Unlike cgroupspy's class, this accepts an empty file."""

    readonly = True

    def __get__(self, instance: Any, owner: Any = None) -> dict[str, int]:
        return dict(super().__get__(instance, owner))

    def sanitize_get(self, value: str) -> dict[str, int]:
        parts = (line.split() for line in value.splitlines()[:MAX_LINES])
        return {part[0]: int(part[1]) for part in parts if len(part) == 2 and part[1].isdigit()}


class Quota(BaseFileInterface):
    """cpu.max: the quota (None for `max`) and the period, both in microseconds."""

    def __get__(self, instance: Any, owner: Any = None) -> tuple[int | None, int]:
        quota, period = str(super().__get__(instance, owner)).split()
        return None if quota == "max" else int(quota), int(period)


class Files(Controller):
    """A controller that never creates files. cgroupspy's tries to create a missing file, which the kernel rejects with
    a misleading EACCES."""

    def get_property(self, filename: bytes) -> str:
        descriptor = os.open(self.filepath(filename), os.O_RDONLY | os.O_CLOEXEC)
        try:
            parts = []
            while part := os.read(descriptor, READ_BYTES):
                parts.append(part)
        finally:
            os.close(descriptor)
        return b"".join(parts).decode(errors="replace").strip()

    def set_property(self, filename: bytes, value: object) -> int:
        descriptor = os.open(self.filepath(filename), os.O_WRONLY | os.O_TRUNC | os.O_CLOEXEC)
        try:
            return os.write(descriptor, str(value).encode())
        finally:
            os.close(descriptor)


class CoreFiles(Files):
    """The files common to all cgroups. The root cgroup has only some of them."""

    procs = Numbers("cgroup.procs")
    subtree_controllers = Names("cgroup.subtree_control")
    subtree_control = Text("cgroup.subtree_control")
    events = Counters("cgroup.events")
    kill = Flag("cgroup.kill", writeonly=True)


class CpuFiles(Files):
    weight = Number("cpu.weight")
    max = Quota("cpu.max")


class CpusetFiles(Files):
    cpus_effective = Processors("cpuset.cpus.effective", readonly=True)


class MemoryFiles(Files):
    max = Maximum("memory.max")


class PidsFiles(Files):
    max = Maximum("pids.max")


class CgroupNode(Node):
    """One cgroup of the v2 tree, with its controllers and core files as typed attributes.

    `name` is its absolute path. Constructing a node does no I/O.
    """

    CONTROLLERS: dict[bytes, Any] = {}

    def __init__(self, name: str) -> None:
        super().__init__(os.fsencode(name))
        self.core = CoreFiles(self)
        self.cpu = CpuFiles(self)
        self.cpuset = CpusetFiles(self)
        self.memory = MemoryFiles(self)
        self.pids = PidsFiles(self)

    @property
    def directory(self) -> str:
        """The absolute path."""
        return os.fsdecode(self.full_path)

    def read(self, file: str) -> str:
        """Read a file by name, without the trailing newline."""
        return str(self.core.get_property(os.fsencode(file)))

    def write(self, file: str, content: str) -> None:
        """Write `content` to the named file in a single write."""
        self.core.set_property(os.fsencode(file), content)
