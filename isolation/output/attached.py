"""The agent's part of the back-pressure that makes a task's output behave like a pipe towards an attached reader,
`mesos-actor run`.

Rotation spares what the reader lacks, so the live file fills. At its capacity the task's relay stops copying, and the
task blocks (launcher/output_relay.py). Where rotation cannot make space, the task is released from that bound.
"""

import contextlib
import os

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.output_relay import CAPACITY_LINK, stored_bytes
from mesos_actor.isolation.launcher.program import UNLIMITED_BYTES
from mesos_actor.isolation.output.files import OutputFiles, open_sandbox
from mesos_actor.protocol.messages.values import OutputLimit


def capacity_bytes(limit: OutputLimit) -> int:
    """Return the size of a live file at which its writers wait; 0: never. The task goes on while a file is rotated,
    and all files of both streams still fit into three quarters of the task's disk."""
    return limit.file_bytes * 3 // 2 if limit.is_attached else 0


class AttachedReader:
    """Tracks how much of one container's output its attached reader (`mesos-actor run`) has consumed. `is_recovered`:
    the relay has its capacity from an agent with unknown settings.
    """

    def __init__(self, limit: OutputLimit, *, is_recovered: bool) -> None:
        self.consumed_bytes: dict[str, int] = {}
        """By stream, once the reader has asked for it."""
        self.limit = limit
        self._capacity_bytes = capacity_bytes(limit)
        self._published_bytes = None if is_recovered else self._capacity_bytes

    def release(self) -> None:
        """Let the task write freely after the next `publish`."""
        self._capacity_bytes = UNLIMITED_BYTES

    def publish(self, path: str) -> None:
        """Tell the relay of the sandbox at `path` if the capacity has changed. Blocks. Raises OSError."""
        wanted_bytes = self._capacity_bytes
        if wanted_bytes == self._published_bytes:
            return

        with closed_after(open_sandbox(path)) as sandbox:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(CAPACITY_LINK, dir_fd=sandbox)
            os.symlink(str(wanted_bytes), CAPACITY_LINK, dir_fd=sandbox)
        self._published_bytes = wanted_bytes

    def rotate(self, sandbox: int, stream: str) -> None:
        """Rotate what the reader has got. Blocks. Raises CannotCut or OSError."""
        files = OutputFiles(sandbox, stream)
        consumed_bytes = self.consumed_bytes.get(stream, 0)
        with contextlib.suppress(FileNotFoundError):  # the other stream still needs space
            if files.rotate(self.limit.file_bytes, self.limit.files, consumed_bytes):
                return

            is_full = stored_bytes(os.lstat(stream, dir_fd=sandbox)) >= self._capacity_bytes
            if is_full and consumed_bytes >= files.read(0, 0).size_bytes:  # as with blocks that are larger than a file
                self.release()
