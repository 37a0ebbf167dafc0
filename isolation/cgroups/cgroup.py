"""Limits, measures and destroys one cgroup (v2). tree.py makes cgroups, and files.py declares their files.

Operations take a few system calls, except `kill` and `destroy`, which block until the kernel notifies them or their
timeout expires: call those off the loop. Terminating a container that no longer exists is not an error. Raises
CgroupError with the file and the rejected value, or InvalidInput for invalid names. Any other exception is a bug.

Kernel document: Documentation/admin-guide/cgroup-v2.rst. Mesos: src/linux/cgroups2.cpp.
"""

import contextlib
import errno
import functools
import os
import select
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from mesos_actor.isolation.cgroups.files import CgroupNode, CgroupTotals, CgroupUsage, totals_of, usage_of
from mesos_actor.isolation.cgroups.limits import DEFAULTS, NOT_EVERYWHERE, Write
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.cgroup_members import write_file

WAIT_S = 10.0
"""Timeout of a kill. A process in uninterruptible sleep exits only when it wakes up."""

BUSY_TRIES = 5_000
"""The most attempts to remove a cgroup that the kernel reports as busy."""
BUSY_PAUSE_S = 0.001
"""The pause between two attempts to remove a busy cgroup. A cgroup whose last process has just died is busy for a
moment. (Mesos: 5000 times 1 ms too)
"""

MAX_DEPTH = 32
"""The most levels of cgroups below a container that are removed with it."""

GONE = (errno.ENOENT, errno.ENODEV)
"""The error numbers that mean that a cgroup no longer exists."""


class CgroupError(Exception):
    """The error raised when a cgroup cannot be created, written or destroyed. The message gives the file and the
    reason.
    """


class Cgroup:
    """A handle to one container's cgroup, created by CgroupTree. It is cheap and may outlive the cgroup."""

    def __init__(self, name: str, directory: str) -> None:
        self.name = name
        self.directory = directory

    @functools.cached_property
    def node(self) -> CgroupNode:
        """Typed access to the cgroup's files. Created lazily, because short tasks rarely need it."""
        return CgroupNode(self.directory)

    @property
    def procs_path(self) -> str:
        """The file to which a process writes its pid (or 0) to join, as the launcher's child does before exec."""
        return f"{self.directory}/cgroup.procs"

    def exists(self) -> bool:
        return Path(self.directory).is_dir()

    def pids(self) -> tuple[int, ...]:
        """The processes directly in this cgroup, without descendant cgroups. Empty if the cgroup is gone."""
        return tuple(self._read(lambda: self.node.core.procs) or ())

    def apply(self, writes: Iterable[Write]) -> None:
        """Write the limits. If one write fails, the earlier ones are rolled back."""
        done: list[tuple[Write, str]] = []
        for write in writes:
            try:
                before = self.node.read(write.file)
                self._write(write)
            except OSError as error:
                if not self._is_optional(write, error):
                    raise CgroupError(self._refusal(write, error) + self._roll_back(done)) from None
            else:
                done.append((write, before))

    def apply_fresh(self, writes: Iterable[Write]) -> None:
        """Write the limits to a new cgroup. Skips default values and does not roll back."""
        for write in writes:
            if DEFAULTS.get(write.file) == write.content:
                continue
            try:
                write_file(f"{self.directory}/{write.file}", write.content.encode())  # `node` would cost each task more
            except OSError as error:
                if not self._is_optional(write, error):
                    raise CgroupError(self._refusal(write, error)) from None

    def _write(self, write: Write) -> None:
        try:
            self.node.write(write.file, write.content)
        except OSError as error:
            if error.errno != errno.ENOSPC or write.controller != "cpuset" or write.content != "\n":
                raise
            # The cpuset of a populated cgroup cannot be cleared. The parent's effective set is equivalent for now.
            above = CgroupNode(os.path.dirname(self.directory))  # noqa: PTH120
            self.node.write(write.file, above.read(f"{write.file}.effective"))

    def _is_optional(self, write: Write, error: OSError) -> bool:
        return error.errno == errno.ENOENT and write.file in NOT_EVERYWHERE and self.exists()

    def _refusal(self, write: Write, error: OSError) -> str:
        path = f"{self.directory}/{write.file}"
        if error.errno == errno.ENOENT and self.exists():
            return f"{path}: this kernel has no such file, or controller {write.controller} is not enabled"
        return str(failed(path, write.content, error))

    def _roll_back(self, done: list[tuple[Write, str]]) -> str:
        """Roll back the writes in reverse order. Returns the failures as text for the error message."""
        stuck = []
        for write, before in reversed(done):
            try:
                self._write(write._replace(content=_restoring_content(write, before)))
            except OSError as error:
                stuck.append(f"{write.file} ({error.strerror})")
        return f"; and these stay changed: {', '.join(stuck)}" if stuck else ""

    def usage(self) -> CgroupUsage | None:
        """Current usage; None if the cgroup is gone."""
        return self._read(lambda: usage_of(self.directory))

    def totals(self) -> CgroupTotals | None:
        """Total usage of a terminated container; None if the cgroup is gone."""
        return self._read(lambda: totals_of(self.directory))

    def is_populated(self) -> bool:
        """Whether the cgroup or a descendant has a live process."""
        return self._read(lambda: self.node.core.events.get("populated")) == 1

    def _read[T](self, read: Callable[[], T]) -> T | None:
        """Return the result of `read`, or None if the cgroup is gone."""
        try:
            return read()
        except OSError as error:
            if error.errno in GONE:
                return None
            raise failed(os.fsdecode(error.filename or self.directory), "", error) from None

    def signal_kill(self) -> None:
        """Send SIGKILL to all processes in the cgroup and its descendants, including frozen ones and concurrent forks.
        Does not wait."""
        path = f"{self.directory}/cgroup.kill"
        try:
            self.node.core.kill = True
        except OSError as error:
            if self.exists():
                raise failed(path, "1", error) from None

    def kill(self, timeout_s: float = WAIT_S) -> bool:
        """Kill all processes and wait until the cgroup is empty. Returns False on timeout."""
        self.signal_kill()
        return self.wait_empty(timeout_s)

    def wait_empty(self, timeout_s: float) -> bool:
        """Wait until the kernel reports the cgroup and its descendants empty. Returns False on timeout. A removed
        cgroup counts as empty."""
        until = time.monotonic() + timeout_s

        def wait() -> bool:
            with closed_after(os.open(f"{self.directory}/cgroup.events", os.O_RDONLY | os.O_CLOEXEC)) as events:
                poll = select.poll()
                poll.register(events, select.POLLPRI)
                while b"populated 0" not in os.pread(events, 4096, 0).splitlines():
                    if (left_s := until - time.monotonic()) <= 0:
                        return False
                    poll.poll(left_s * 1000)
                return True

        return self._read(wait) is not False

    def destroy(self, timeout_s: float = WAIT_S) -> None:
        """Kill the remaining processes and remove the cgroup recursively. A missing cgroup is not an error."""
        until = time.monotonic() + timeout_s
        try:
            os.rmdir(self.directory)  # noqa: PTH106 - the usual case: nobody is left and nothing is below
        except FileNotFoundError:
            return
        except OSError:
            pass  # fall back to killing and recursive removal
        else:
            return
        if not self.kill(timeout_s):
            raise CgroupError(f"{self.directory}: processes {self.pids()[:10]} did not die within {timeout_s:g} s")
        for directory, _, _ in os.walk(self.directory, topdown=False, followlinks=False):
            if directory.count("/") - self.directory.count("/") > MAX_DEPTH:
                raise CgroupError(f"{directory}: deeper than the {MAX_DEPTH} levels a container may have")
            _remove(directory, until)


def _restoring_content(write: Write, before: str) -> str:
    """The content that restores a file to `before`. A new io.max line is reverted by setting its limits to `max`."""
    if write.file == "io.max":
        device = write.content.partition(" ")[0]
        for line in before.splitlines():
            if line.partition(" ")[0] == device:
                return line
        return f"{device} rbps=max wbps=max riops=max wiops=max"
    if write.file == "io.weight":
        return before.partition("\n")[0]
    return before or "\n"


def _remove(directory: str, until: float) -> None:
    """Remove the directory, retrying while the kernel still counts a dead process."""
    for attempt in range(BUSY_TRIES):
        try:
            os.rmdir(directory)  # noqa: PTH106
        except OSError as error:
            if error.errno in GONE:
                return
            if error.errno != errno.EBUSY or attempt == BUSY_TRIES - 1 or time.monotonic() > until:
                raise failed(directory, "", error) from None
        else:
            return
        time.sleep(BUSY_PAUSE_S)


def failed(path: str, content: str, error: OSError) -> CgroupError:
    said = f" refused {content!r}" if content else ""
    return CgroupError(f"{path}:{said} {error.strerror or error}".replace(":  ", ": "))


@contextlib.contextmanager
def explained(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise failed(path, "", error) from None
