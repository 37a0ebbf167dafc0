"""Validates limits against resource requests, and sums them for an executor. Pure.

limit_text.py parses their text form.

Source: Mesos src/master/validation.cpp (`validateLimits` of tasks), src/slave/slave.cpp (limits of executors). Mesos
has cpus and mem; the other limits come from cgroups (isolation/cgroups/limits.py).
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.protocol.messages.values import NO_LIMITS, UNLIMITED, HugePages, TaskLimits
from mesos_actor.protocol.resources.bundle import Resource, Resources

MAX_CPUS_MILLI = 8_192_000
"""The highest CPU limit, in thousandths: the maximum processor count of Linux on x86-64 (NR_CPUS)."""
MIN_BYTES = 1
"""The lowest limit on a size or a rate in bytes."""
MAX_BYTES = 1 << 60
"""The highest limit in bytes: larger than any real memory size or rate, and well within the kernel's 64 bits."""
MAX_PIDS = 4_194_304
"""The highest limit on processes: the kernel's PID_MAX_LIMIT on 64 bits."""
MAX_IO_WEIGHT = 10_000
"""The highest I/O weight of a container."""
MAX_IOPS = 1 << 31
"""The highest limit on read or write operations per second."""
PERIOD_US = 100_000
"""The period of cpu.max, the kernel's own default and Mesos' CPU_CFS_PERIOD."""
MAX_PAGE_SIZES = 8
"""The most sizes of huge pages that a task may limit."""
MIN_PAGE_BYTES = 1 << 14
"""The smallest accepted size of a huge page."""
MAX_PAGE_BYTES = 1 << 40
"""The largest accepted size of a huge page."""


class Limit(NamedTuple):
    """The description of one numeric limit in TaskLimits: its field, its range, and the unit that error texts name."""

    field: str
    least: int
    most: int
    unit: str = ""
    may_be_unlimited: bool = False


LIMITS = {
    "cpus": Limit("cpus_milli", 1, MAX_CPUS_MILLI, " thousandths", may_be_unlimited=True),
    "mem": Limit("mem_bytes", MIN_BYTES, MAX_BYTES, " bytes", may_be_unlimited=True),
    "pids": Limit("pids", 1, MAX_PIDS, may_be_unlimited=True),
    "cpus_burst": Limit("cpus_burst_us", 0, MAX_CPUS_MILLI * PERIOD_US // 1_000, " us"),
    "mem_high": Limit("mem_high_bytes", MIN_BYTES, MAX_BYTES, " bytes"),
    "io_weight": Limit("io_weight", 1, MAX_IO_WEIGHT),
    "io_read": Limit("io_read_bytes", 1, MAX_BYTES, " bytes a second"),
    "io_write": Limit("io_write_bytes", 1, MAX_BYTES, " bytes a second"),
    "io_reads": Limit("io_reads", 1, MAX_IOPS),
    "io_writes": Limit("io_writes", 1, MAX_IOPS),
    "mem_swap": Limit("mem_swap_bytes", 0, MAX_BYTES, " bytes", may_be_unlimited=True),
    "pinned_cpus": Limit("pinned_cpus", 0, MAX_CPUS_MILLI // 1_000),
}
"""The numeric limits of a task, by their names in the text form. The one other limit, `hugetlb`, is a list."""
OWN_ONLY = {limit.field: name for name, limit in LIMITS.items() if name not in ("cpus", "mem", "pids")}
"""Limits that cannot be summed over an executor and its tasks: field -> name in the text form."""
OWN_ONLY["hugetlb"] = "hugetlb"


def limits_error(limits: TaskLimits, resources: Resources) -> str | None:
    """Why `limits` are invalid for the requested `resources`, or None."""
    if limits == NO_LIMITS:
        return None
    problem = range_error(limits)
    if problem is not None:
        return problem
    requested = (("cpus", limits.cpus_milli, resources.millicpus()), ("mem", limits.mem_bytes, resources.mem_bytes()))
    for name, limit, request in requested:
        if limit is None or limit == UNLIMITED:
            continue
        if not request:
            return f"'{name}' has a limit but no resource request; request some {name} too"
        if limit < request:
            unit = "thousandths" if name == "cpus" else "bytes"
            return (
                f"'{name}' limit of {limit} {unit} is below its resource request of {request}; raise it or request less"
            )
    if limits.pinned_cpus * 1_000 > resources.millicpus():
        return f"'pinned_cpus' is {limits.pinned_cpus}, more than the cpus requested; request as many, or pin fewer"
    return None


def executor_task_error(limits: TaskLimits) -> str | None:
    """Why `limits` are invalid for a task that shares its executor's container, or None."""
    for field, name in OWN_ONLY.items():
        if getattr(limits, field) != getattr(NO_LIMITS, field):
            return f"'{name}' is of a whole container, and this task's is its executor's; limit the executor instead"
    return None


class Total:
    """A running sum of the resource requests and limits of an executor and its tasks, for their container. Adding or
    removing a task takes constant time.

    If no member sets a limit, the sum does not set it. If one does, the others contribute their request (cpus, mem),
    and one unlimited member makes the sum unlimited. OWN_ONLY limits come from the executor's limits, `own`. Its
    mem_high keeps the same margin above the total request as above its own. (Mesos: src/slave/slave.cpp, executors'
    limits)
    """

    def __init__(self, resources: Resources, own: TaskLimits) -> None:
        self._own = own
        self._own_mem_bytes = resources.mem_bytes()
        self._amounts: Counter[str] = Counter()
        #: For cpus, mem and pids: the summed limit, how many members set a limit, and how many set UNLIMITED.
        self._limited = [0, 0, 0]
        self._named = [0, 0, 0]
        self._unlimited = [0, 0, 0]
        self.add(resources, own)

    def add(self, resources: Resources, limits: TaskLimits, sign: int = 1) -> None:
        """Add a member or, with `sign` -1, remove one that was added."""
        for name, milli in resources.scalars().items():
            self._amounts[name] += sign * milli
        if resources.has_details:
            self._amounts["disk"] -= sign * resources.volumes().scalar("disk")  # they are outside the sandbox
        requests = (resources.millicpus(), resources.mem_bytes(), 0)
        for kind, limit in enumerate((limits.cpus_milli, limits.mem_bytes, limits.pids)):
            if limit == UNLIMITED:
                self._unlimited[kind] += sign
            else:
                self._limited[kind] += sign * (requests[kind] if limit is None else limit)
            if limit is not None:
                self._named[kind] += sign

    def now(self) -> tuple[Resources, TaskLimits]:
        """The container's scalar resources, without roles, and its limits."""
        bundle = Resources(tuple(Resource(name, milli) for name, milli in sorted(self._amounts.items()) if milli > 0))
        cpus, mem, pids = (self._limit(kind) for kind in range(3))
        high = self._own.mem_high_bytes
        if high is not None:
            high += bundle.mem_bytes() - self._own_mem_bytes
        return bundle, replace(self._own, cpus_milli=cpus, mem_bytes=mem, pids=pids, mem_high_bytes=high)

    def _limit(self, kind: int) -> int | None:
        if not self._named[kind]:
            return None
        return UNLIMITED if self._unlimited[kind] else self._limited[kind]


def range_error(limits: TaskLimits) -> str | None:
    """Why `limits` are invalid regardless of the request, or None."""
    for name, (field, least, most, unit, may_be_unlimited) in LIMITS.items():
        value = getattr(limits, field)
        if value is not None and not least <= value <= most and not (may_be_unlimited and value == UNLIMITED):
            return f"'{name}' limit of {value}{unit} is out of range; give one from {least} to {most}"
    if limits.cpus_burst_us:
        if limits.cpus_milli is None or limits.cpus_milli == UNLIMITED:
            return "'cpus_burst' goes past a limit on 'cpus', and there is no such limit; limit 'cpus' too"
        if limits.cpus_burst_us > limits.cpus_milli * PERIOD_US // 1_000:
            return f"'cpus_burst' of {limits.cpus_burst_us} us is above what 'cpus' gives in {PERIOD_US} us; lower it"
    return _huge_pages_error(limits.hugetlb)


def _huge_pages_error(sizes: Sequence[HugePages]) -> str | None:
    if len(sizes) > MAX_PAGE_SIZES:
        return f"'hugetlb' names {len(sizes)} sizes of pages; name at most {MAX_PAGE_SIZES}"
    seen: set[int] = set()
    for pages in sizes:
        size = pages.page_bytes
        limit = pages.limit_bytes
        if not MIN_PAGE_BYTES <= size <= MAX_PAGE_BYTES or size & (size - 1):
            return f"'hugetlb' pages of {size} bytes do not exist; give a power of two, as in /sys/kernel/mm/hugepages"
        if size in seen:
            return f"'hugetlb' names pages of {size} bytes twice; name each size once"
        seen.add(size)
        if not 0 <= limit <= MAX_BYTES or limit % size:
            return f"'hugetlb' limit of {limit} bytes is no whole number of pages of {size}; give a multiple, or 0"
    return None
