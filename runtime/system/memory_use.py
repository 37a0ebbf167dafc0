"""Measures the memory that a cgroup or a process **holds**: its usage without what the kernel can reclaim before it
kills.

So the cache of files is left out, whether they are read or mapped, and shared memory counts. Standard library only: the
launcher imports this. Kernel documents: admin-guide/cgroup-v2.rst ("memory.stat") and filesystems/proc.rst.
"""

import os
from typing import NamedTuple

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
"""The size of a memory page."""
RUSAGE_BLOCK_BYTES = 512
"""The unit in which getrusage(2) counts blocks that were read and written."""
_HUGE_PAGE_BYTES = PAGE_BYTES * (PAGE_BYTES // 8)
"""The size of a huge page: what one page of page table entries covers."""
_READ_BYTES = 65_536
_GROWTH_BEFORE_EXEC_BYTES = 1 << 20


class CgroupMemory(NamedTuple):
    """The memory that is charged to a cgroup."""

    held_bytes: int
    cache_bytes: int = 0
    reclaimed_bytes: int = 0
    """All that the kernel has taken back so far."""
    faulted_bytes: int = 0
    """A page for each page fault so far. Its processes cannot have allocated more."""


class ProcessMemory(NamedTuple):
    """The resident memory of a process."""

    held_bytes: int = 0
    mapped_bytes: int = 0
    """The pages of files: its program, libraries and mapped data."""
    peak_bytes: int = 0
    """The peak of the held and the mapped memory together, since the process's exec."""

    @property
    def held_peak_bytes(self) -> int:
        """The most that it has held, if its files were mapped then as they are now."""
        return self.peak_bytes - self.mapped_bytes


def read_cgroup_memory(directory: str) -> CgroupMemory:
    """Read the memory that is charged to a cgroup. Raises OSError, also if the cgroup has no memory controller."""
    before_bytes = int(_read(f"{directory}/memory.current"))
    stat = _read(f"{directory}/memory.stat")
    # Cache that comes or goes between two reads must not look like memory in use.
    charged_bytes = min(before_bytes, int(_read(f"{directory}/memory.current")))

    cache_bytes = _sum(stat, b"active_file ", b"inactive_file ", b"slab_reclaimable ")
    return CgroupMemory(
        held_bytes=max(0, charged_bytes - cache_bytes),
        cache_bytes=cache_bytes,
        reclaimed_bytes=_sum(stat, b"pgsteal ") * PAGE_BYTES,
        faulted_bytes=_sum(stat, b"pgfault ") * PAGE_BYTES + _sum(stat, b"thp_fault_alloc ") * _HUGE_PAGE_BYTES,
    )


def read_process_memory(pid: int) -> ProcessMemory:
    """Read a process's resident memory. All figures are 0 if the process has exited."""
    status = _read_of_process(f"/proc/{pid}/status")
    return ProcessMemory(
        held_bytes=_sum(status, b"RssAnon:", b"RssShmem:") << 10,
        mapped_bytes=_sum(status, b"RssFile:") << 10,
        peak_bytes=_sum(status, b"VmHWM:") << 10,
    )


def read_share_bytes(pid: int) -> int:
    """Return what a process holds, with each page divided among those that share it; 0 if that cannot be read. Takes
    about 10 ms for each GiB."""
    return _sum(_read_of_process(f"/proc/{pid}/smaps_rollup"), b"Pss_Anon:", b"Pss_Shmem:") << 10


def read_file_io_bytes(pid: int) -> int:
    """Return what a process and its reaped children have brought into the cache of files; 0 if that cannot be read."""
    return _sum(_read_of_process(f"/proc/{pid}/io"), b"read_bytes:", b"write_bytes:")


class ChildPeaks:
    """Corrects the peak memory (`ru_maxrss`) of this process's children, which the kernel starts at their parent's
    size.
    """

    def __init__(self) -> None:
        self._inherited_bytes = 0

    def own_bytes(self, max_rss_bytes: int) -> int:
        """Return a child's peak; 0 if the child stayed so small that the figure is ours."""
        if max_rss_bytes > self._inherited_bytes:  # we may have grown
            self._inherited_bytes = read_process_memory(os.getpid()).peak_bytes + _GROWTH_BEFORE_EXEC_BYTES
        return max_rss_bytes if max_rss_bytes > self._inherited_bytes else 0


def _read_of_process(path: str) -> bytes:
    try:
        return _read(path)
    except OSError:  # it has exited, or belongs to another user
        return b""


def _read(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return b"\n" + os.read(descriptor, _READ_BYTES)
    finally:
        os.close(descriptor)


def _sum(text: bytes, *labels: bytes) -> int:
    """Add up the numbers on the lines that begin with these labels."""
    rests = (text.partition(b"\n" + label)[2] for label in labels)
    return sum(int(rest.split(None, 1)[0]) for rest in rests if rest)
