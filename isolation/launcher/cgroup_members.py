"""The launcher's cgroup operations: list the processes, check for emptiness, and kill.

A cgroup defines exactly which processes belong to a container: they cannot escape by forking or changing session or
user. A removed cgroup counts as empty. Standard library only: the launcher imports this, and cgroups/cgroup.py is too
large for it.

Kernel document: Documentation/admin-guide/cgroup-v2.rst, "cgroup.events", "cgroup.kill".
"""

# ruff: noqa: PTH120
import contextlib
import itertools
import os

CGROUP_MOUNT = "/sys/fs/cgroup"
"""The path at which a container finds its own cgroup."""
UNSHARE_CAPABILITY = 1 << 21
"""CAP_SYS_ADMIN, which a runner retains to make each task's cgroup namespace. No command inherits it."""
MAX_DEPTH = 32
"""Maximum depth of child cgroups searched for processes. cgroup.kill has no such limit."""
DYING_WEIGHT = 100
"""The least cpu.weight of killed processes: that of one requested processor."""


def pids_in(directory: str, depth: int = MAX_DEPTH) -> list[int]:
    """The pids in the cgroup and its descendants. May be inaccurate for processes that enter or leave concurrently."""
    try:
        with open(f"{directory}/cgroup.procs", "rb") as opened:
            found = [int(line) for line in opened.read().split()]
        below = [entry.path for entry in os.scandir(directory) if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []
    for path in below if depth else ():
        found += pids_in(path, depth - 1)
    return found


def is_populated(directory: str) -> bool:
    """Whether the cgroup or a descendant has a live process."""
    try:
        descriptor = os.open(f"{directory}/cgroup.events", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        return parse_populated(descriptor)
    finally:
        os.close(descriptor)


def parse_populated(events: int) -> bool:
    """Like `is_populated`, for an open cgroup.events file."""
    try:
        return b"populated 1" in os.pread(events, 4096, 0)
    except OSError:
        return False


def kill_all(directory: str) -> str:
    """Kill all processes in the cgroup and its descendants, including concurrent forks, and lift its cpu limit.
    Returns the kernel's error; empty on success or if the cgroup is gone."""
    try:
        write_file(f"{directory}/cgroup.kill", b"1")
    except FileNotFoundError:
        return "" if not is_populated(directory) else "this kernel has no cgroup.kill"
    except OSError as error:
        return error.strerror or str(error)
    # The kernel frees their memory within their limit, which a task can make a hundredth of a processor.
    with contextlib.suppress(OSError):  # the cgroup is gone, or has no cpu controller
        write_file(f"{directory}/cpu.max", b"max")
        with open(f"{directory}/cpu.weight", "rb") as opened:
            if int(opened.read()) < DYING_WEIGHT:
                write_file(f"{directory}/cpu.weight", b"%d" % DYING_WEIGHT)
    return ""


def write_file(path: str, content: bytes) -> int:
    """Write to a file of the kernel in one call, and return the bytes written. Never creates it. Raises OSError."""
    descriptor = os.open(path, os.O_WRONLY | os.O_TRUNC | os.O_CLOEXEC)
    try:
        return os.write(descriptor, content)
    finally:
        os.close(descriptor)


def place_of(pid: int) -> str:
    """The process's cgroup v2 path, relative to our cgroup namespace; empty if it has none or has exited."""
    try:
        with open(f"/proc/{pid}/cgroup", encoding="utf-8", errors="surrogateescape") as opened:
            for line in opened:
                if line.startswith("0::"):
                    return line[3:].rstrip("\n").removesuffix(" (deleted)")
    except OSError:
        pass  # gone meanwhile
    return ""


def key_of(directory: str) -> tuple[str, str]:
    """The last two components of a cgroup path, (agent's tree, container), which are independent of the mount point."""
    return os.path.basename(os.path.dirname(directory)), os.path.basename(directory)  # noqa: PTH119


def keys_in(place: str) -> list[tuple[str, str]]:
    """The keys of all containers that the cgroup path `place` could belong to, outermost first."""
    names = place.split("/")
    return list(itertools.pairwise(names))
