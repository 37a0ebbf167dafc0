"""Takes a replica's snapshots: a small one at once, a large one in steps between which the replica keeps working.

Writing 64 MiB at once can take longer than the election timeout, and would depose the leader.
"""

from __future__ import annotations

from collections.abc import Generator

from ..protocol.errors import DiskFull
from .node_settings import NodeSettings
from .replica import Replica
from .snapshot import SnapshotStore


class SnapshotWriter:
    """Saves snapshots of `replica` in `store`, and compacts the replica's log."""

    def __init__(self, replica: Replica, store: SnapshotStore, settings: NodeSettings) -> None:
        self._replica = replica
        self._store = store
        self._settings = settings
        self._steps: Generator[int] | None = None
        store.discard_partial()

    @property
    def is_writing(self) -> bool:
        """Whether a snapshot needs further calls of `step`."""
        return self._steps is not None

    def step(self) -> int:
        """Begin a snapshot if one is due, or continue it. Returns its size in bytes once it is durable, otherwise 0.
        Raises DiskFull, after which the next call begins again, and StorageError."""
        replica, settings = self._replica, self._settings
        due, keep = settings.compaction(replica.engine.applied_index - replica.snapshot_index, replica.applied_bytes)
        # A change of membership must be known at the next start, so it cannot wait for steps.
        if replica.members.changed or (due and replica.machine.state.size_bytes <= settings.snapshot_step_bytes):
            self._abandon()
            return replica.take_snapshot(keep)
        if self._steps is None:
            if not due:
                return 0
            self._steps = self._write(keep)
        try:
            return next(self._steps)
        except StopIteration:
            self._abandon()
            return 0
        except DiskFull:
            self._abandon()
            raise

    def _abandon(self) -> None:
        if self._steps is not None:
            self._steps = None
            self._store.discard_partial()

    def _write(self, keep_entries: int) -> Generator[int]:
        """Yield 0 after each step, and finally the size. Ends early if a leader's snapshot is installed meanwhile."""
        replica, step_bytes = self._replica, self._settings.snapshot_step_bytes
        previous, index, applied_bytes = replica.snapshot_index, replica.engine.applied_index, replica.applied_bytes
        term, size_bytes = replica.journal.term_at(index), replica.machine.state.size_bytes
        assert term is not None
        for _ in self._store.save_in_steps(index, term, replica.machine.image_pieces(step_bytes), step_bytes):
            yield 0
            if replica.snapshot_index != previous:
                return
        replica.snapshot_index, replica.applied_bytes = index, replica.applied_bytes - applied_bytes
        replica.journal.trim(index, keep_entries)
        yield size_bytes
