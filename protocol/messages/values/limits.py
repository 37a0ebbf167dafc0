"""Upper limits on what a task or an executor may use."""

from ..base import Value
from ..bounds import Many

UNLIMITED = -1
"""Explicitly no limit, where omitting the limit would mean the request or a default. (Mesos: infinity)"""


class RLimit(Value, frozen=True):
    """A kernel limit on each process of a command. `soft` is enforced; the process may raise it up to `hard`. (Mesos:
    RLimitInfo.RLimit)"""

    kind: str
    """A getrlimit(2) name in lower case, without RLIMIT_; see validation/rlimits.py."""
    soft: int
    """In the kind's own unit; UNLIMITED: none."""
    hard: int
    """May exceed the agent's own hard limit only if the agent has the privilege to raise it."""


class OutputLimit(Value, frozen=True):
    """How much of a command's stdout and of its stderr is kept. 0: use the agent's setting."""

    file_bytes: int = 0
    """The size at which the file is rotated."""
    files: int = 0
    """The number of files kept, including the current one. The oldest is deleted first."""


class HugePages(Value, frozen=True):
    """A limit on memory in huge pages of one size."""

    page_bytes: int
    """A power of two. The available sizes depend on the agent's host."""
    limit_bytes: int
    """A whole number of pages; 0: none."""


class TaskLimits(Value, frozen=True):
    """Upper limits of a task or executor. Its requested resources, in contrast, are its share under contention. Each
    field describes what None means. (Mesos: TaskInfo.limits, which has cpus and mem)

    An agent that cannot enforce a limit refuses the launch.
    """

    cpus_milli: int | None = None
    """None: may use all idle CPU time."""
    mem_bytes: int | None = None
    """The container is killed above this limit. None: equal to the request. UNLIMITED: no limit."""
    pids: int | None = None
    """Processes and threads. None: the agent's `container_pids_limit`. UNLIMITED: none."""
    cpus_burst_us: int | None = None
    """CPU time that may be saved while idle and used in a burst above `cpus_milli`; at most the quota for 100 ms."""
    mem_high_bytes: int | None = None
    """Above this usage the kernel throttles the container and reclaims its memory."""
    io_weight: int | None = None
    """The share of a busy disk, 1 to 10000; default 100."""
    io_read_bytes: int | None = None
    """This field and the next three are rates per second on the sandbox's disk; I/O above them is throttled. None: no
    limit. A limit applies to the whole disk, not to one partition. Reads from the page cache do not count."""
    io_write_bytes: int | None = None
    """Bytes written per second."""
    io_reads: int | None = None
    """Read operations per second."""
    io_writes: int | None = None
    """Write operations per second."""
    mem_swap_bytes: int | None = None
    """Swap allowed in addition to `mem_bytes`. None: no swap. UNLIMITED: all available swap."""
    hugetlb: Many[HugePages] = ()
    """At most one per page size. Other page sizes are not limited."""
    pinned_cpus: int = 0
    """The number of exclusive processors, chosen by the agent; at most the requested `cpus`. The container runs only on
    them, and no other container of that agent does. If too few are free, the launch fails with NO_FREE_PROCESSORS."""


NO_LIMITS = TaskLimits()
