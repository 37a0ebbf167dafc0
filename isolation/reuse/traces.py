"""Detects what a task has left in its reused container, or changed in the runner, that the next task would inherit."""

import contextlib
import ctypes
import os
import signal
from collections.abc import Iterator, Sequence
from typing import Any

from mesos_actor.isolation.launcher.process_tree import OwnChildren
from mesos_actor.runtime.system import syscalls as linux_calls

_OF_RUNNER = ("/proc/self/limits", "/proc/self/oom_score_adj", "/proc/self/coredump_filter")
_OF_IPC = ("/proc/sysvipc/shm", "/proc/sysvipc/sem", "/proc/sysvipc/msg")
_READ_BYTES = 4_096
_IOPRIO_WHO_PROCESS = 1
_KEYCTL_DESCRIBE = 6
_KEYCTL_READ = 11
_SESSION_KEYRING = -3


class Traces:
    """Detects a task's leftovers in a reused container, by comparing the runner and the container with their state
    before the first task. `directories` are descriptors of further ones to watch. Raises OSError.
    """

    def __init__(self, confine: dict[str, Any], directories: Sequence[int]) -> None:
        self._directories: list[int | str] = [*directories]
        if "own_memory" in confine:
            self._directories.append(confine["own_memory"])

        paths: list[str] = list(_OF_RUNNER)
        if "ipc" in confine.get("namespaces", ()):
            paths += _OF_IPC
        self._files = []
        for path in paths:
            with contextlib.suppress(FileNotFoundError):  # this kernel lacks the feature
                self._files.append(os.open(path, os.O_RDONLY))

        self._children = OwnChildren()
        self._at_first = list(self._read_state())

    def exist(self) -> bool:
        """Whether anything differs. All signals must be blocked, and the command not reaped yet."""
        if self._children.count() != 1:
            return True
        return bool(signal.sigpending() - {signal.SIGCHLD}) or list(self._read_state()) != self._at_first

    def _read_state(self) -> Iterator[object]:
        for file in self._files:
            yield os.pread(file, _READ_BYTES, 0)
        for directory in self._directories:
            # The size counts the entries. A listing could take any time and memory, outside the task's limits.
            yield os.stat(directory).st_size  # noqa: PTH116

        yield os.getpriority(os.PRIO_PROCESS, 0)
        yield os.sched_getscheduler(0)
        yield os.sched_getaffinity(0)
        yield linux_calls.syscall(linux_calls.SYS_IOPRIO_GET, _IOPRIO_WHO_PROCESS, 0)

        description = ctypes.create_string_buffer(256)
        try:
            yield linux_calls.syscall(linux_calls.SYS_KEYCTL, _KEYCTL_READ, _SESSION_KEYRING, 0, 0)
            linux_calls.syscall(
                linux_calls.SYS_KEYCTL, _KEYCTL_DESCRIBE, _SESSION_KEYRING, description, len(description)
            )
            yield description.value
        except OSError as error:
            yield error.errno
