"""Reads and writes the files of a cgroup v2: the usage counters directly, and the others through cgroupspy's typed
interfaces.

cgroupspy (PyPI) declares files as descriptors on controllers, and controllers on nodes. It supports only v1, and
expects a separate mount per controller, so our node subclass holds all controllers of the single v2 tree. Node (paths),
Controller and the interface classes come from cgroupspy; this module adds the declarations and the formats new in v2.

Reading raises OSError: FileNotFoundError if the controller is disabled or the cgroup is gone, ENODEV if it was removed
during the read.

Kernel document: Documentation/admin-guide/cgroup-v2.rst.
"""

import errno

# mypy: allow-subclassing-any
import os
import re
from pathlib import Path
from typing import Any, cast

import msgspec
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

from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.runtime.system.memory_use import CgroupMemory, read_cgroup_memory

_READ_BYTES = 65_536
_BYTES_READ = re.compile(rb" rbytes=(\d+)")
_BYTES_WRITTEN = re.compile(rb" wbytes=(\d+)")
_STALLED = re.compile(rb"some .* total=(\d+)")


class CgroupTotals(msgspec.Struct, frozen=True, kw_only=True):
    """A cgroup's usage since its creation. Limited to a few reads, because it is collected at every task's exit. Fields
    of a disabled controller are 0."""

    cpu_us: int
    throttled_us: int
    memory_peak_bytes: int
    """The peak of memory, including the page cache. 0 before Linux 5.19."""
    memory_max_events: int
    oom_events: int = 0
    """How often its own limit was reached with nothing left to reclaim."""
    oom_kills: int
    """Processes killed by the OOM killer."""
    pids_max_events: int
    """Forks refused."""
    read_bytes: int
    write_bytes: int


class CgroupUsage(CgroupTotals, frozen=True, kw_only=True):
    """The totals and the present usage of a running container."""

    memory: CgroupMemory | None
    pids: int | None
    """The number of processes. Like `memory`, it is None if its controller is disabled."""
    cpu_stall_us: int
    """How long some of its processes have waited; 0 where the kernel does not measure pressure."""
    memory_stall_us: int
    io_stall_us: int

    @property
    def memory_bytes(self) -> int | None:
        """The memory in use."""
        return None if self.memory is None else self.memory.held_bytes


def totals_of(directory: str) -> CgroupTotals:
    """Read the total usage, as raw bytes for speed. Raises OSError, with ENOENT or ENODEV if the cgroup is gone."""
    cpu = read_file(f"{directory}/cpu.stat")  # every cgroup has this file, so failure means the cgroup is gone
    memory = _read_optional(f"{directory}/memory.events")
    io = _read_optional(f"{directory}/io.stat")
    return CgroupTotals(
        cpu_us=counter(cpu, b"usage_usec"),
        throttled_us=counter(cpu, b"throttled_usec"),
        memory_peak_bytes=int(_read_optional(f"{directory}/memory.peak") or 0),
        memory_max_events=counter(memory, b"max"),
        oom_events=counter(memory, b"oom"),
        oom_kills=counter(memory, b"oom_kill"),
        pids_max_events=counter(_read_optional(f"{directory}/pids.events"), b"max"),
        read_bytes=sum(map(int, _BYTES_READ.findall(io))),
        write_bytes=sum(map(int, _BYTES_WRITTEN.findall(io))),
    )


def usage_of(directory: str) -> CgroupUsage:
    """Read the current usage. Raises OSError as `totals_of` does."""

    def stall_us(controller: str) -> int:
        found = _STALLED.match(_read_optional(f"{directory}/{controller}.pressure"))
        return int(found[1]) if found else 0

    totals = totals_of(directory)  # first, so that its peak has no cache that `memory` lacks
    try:
        memory = read_cgroup_memory(directory)
    except FileNotFoundError:
        memory = None

    pids = _read_optional(f"{directory}/pids.current")
    return CgroupUsage(
        **msgspec.structs.asdict(totals),
        memory=memory,
        pids=int(pids) if pids else None,
        cpu_stall_us=stall_us("cpu"),
        memory_stall_us=stall_us("memory"),
        io_stall_us=stall_us("io"),
    )


def activity_of(directory: str) -> bytes:
    """Return a text that changes whenever a process of the cgroup runs or waits for a disk. Raises OSError."""
    return read_file(f"{directory}/cpu.stat") + _read_optional(f"{directory}/io.pressure").rpartition(b"=")[2]


def read_file(path: str) -> bytes:
    """Return the content of a cgroup's file. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(descriptor, _READ_BYTES)
    finally:
        os.close(descriptor)


def text_of(path: Path) -> str:
    """Return the stripped text of a file of the kernel; empty if it cannot be read."""
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


def _read_optional(path: str) -> bytes:
    try:
        return read_file(path)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENODEV, errno.EOPNOTSUPP):
            return b""
        raise


def counter(text: bytes, name: bytes) -> int:
    """Return the number on the line `name NUMBER`; 0 without one."""
    rest = (b"\n" + text).partition(b"\n" + name + b" ")[2]
    return int(rest.split(None, 1)[0]) if rest else 0


MAX_LINES = 10_000
"""The most lines that are parsed of one cgroup file."""


class Maximum(BaseFileInterface):
    """A cgroup file that holds a limit: a whole number, or `max`, which reads as None."""

    def sanitize_get(self, value: str) -> int | None:
        return None if value == "max" else int(value)


class Counters(DictFile):
    """A cgroup file of counters, with lines of `name number`. Unlike cgroupspy's class, this accepts an empty file."""

    readonly = True

    def sanitize_get(self, value: str) -> dict[str, int]:
        parts = (line.split() for line in value.splitlines()[:MAX_LINES])
        return {part[0]: int(part[1]) for part in parts if len(part) == 2 and part[1].isdigit()}


class Files(Controller):
    """The base class of our cgroup controllers, which never creates files. cgroupspy's tries to create a missing file,
    which the kernel rejects with a misleading EACCES.
    """

    def get_property(self, filename: bytes) -> str:
        with open(self.filepath(filename), "rb", buffering=0) as file:
            return file.read().decode(errors="replace").strip()

    def set_property(self, filename: bytes, value: object) -> int:
        return write_file(os.fsdecode(self.filepath(filename)), str(value).encode())


class CoreFiles(Files):
    """The files common to all cgroups. The root cgroup has only some of them."""

    procs = cast("list[int]", MultiLineIntegerFile("cgroup.procs"))
    subtree_controllers = cast("list[str]", ListFile("cgroup.subtree_control"))
    subtree_control = cast("str", BaseFileInterface("cgroup.subtree_control"))
    events = cast("dict[str, int]", Counters("cgroup.events"))
    kill = cast("bool", FlagFile("cgroup.kill", writeonly=True))


class CpuFiles(Files):
    """The files of a cgroup's cpu controller."""

    weight = cast("int", IntegerFile("cpu.weight"))


class CpusetFiles(Files):
    """The files of a cgroup's cpuset controller."""

    cpus_effective = cast("set[int]", CommaDashSetFile("cpuset.cpus.effective", readonly=True))


class PidsFiles(Files):
    """The files of a cgroup's pids controller."""

    max = cast("int | None", Maximum("pids.max"))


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
