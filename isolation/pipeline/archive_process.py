"""Unpacks a task's archive in a helper process that has only the permissions of the task's user."""

from __future__ import annotations

import threading
from typing import IO

import msgspec

from ..images.directory import Parts
from .fetch_target import Target
from .helper_process import answer, order_of, run_in_helper

MAX_MEMORY_BYTES = 256 << 20
"""Data memory limit of the helper. A zip with 200,000 members needs 115 MiB, `xz -9` needs 65 MiB."""
_PROGRAM = "from mesos_actor.isolation.pipeline.archive_process import main; main()"


class ArchiveOrder(msgspec.Struct, frozen=True, kw_only=True):
    """A request to unpack the archive `name` into the sandbox subdirectory `below`."""

    name: str
    below: Parts
    max_bytes: int
    max_members: int
    user: tuple[int, int, list[int]] | None
    """The (uid, gid, groups) to run as; None: the agent's."""
    entry_bytes: int = 0


def unpack_in_helper(archive: IO[bytes], order: ArchiveOrder, sandbox: str, cancelled: threading.Event) -> int:
    """Unpack the open file `archive`. Blocks; ends the process when `cancelled` is set. Returns how many bytes were
    written. Raises FetchError, OSError when no process can be started."""
    return int(run_in_helper(_PROGRAM, order, archive, sandbox, cancelled, is_file=True))


def main() -> None:
    """Entry point of the helper process."""
    from .archive import unpack  # the agent itself needs no decompressors

    order = msgspec.convert(order_of(), ArchiveOrder)

    def work(archive: IO[bytes]) -> int:
        with Target(".", order.max_bytes, lambda: None, entry_bytes=order.entry_bytes) as target:
            unpack(order.name, archive, target, order.below, order.max_members)
            return order.max_bytes - target.left_bytes

    answer(work, MAX_MEMORY_BYTES, order.user)
