"""A host's disk: what is written is seen at once by the process that wrote it, and survives a crash once it is synced.

The unit is the batch: all Persists of one handler, as the SQLite store commits them in one transaction. A crash loses
whole batches from the end, never a part of one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from ...protocol.messages.base import Record
from ...runtime.actor_system import Write
from ...runtime.store import decode_rows, encode_writes

Rows = dict[tuple[str, str], bytes]
Batch = dict[tuple[str, str], bytes | None]


class Disk:
    """Batches are numbered from 1 in the order in which they were written."""

    def __init__(self, rows: Rows | None = None) -> None:
        self.rows: Rows = {} if rows is None else rows
        """Synced data: (actor, key) -> the encoded record."""
        self.synced = 0
        """The number of the last synced batch."""
        self.written = 0
        self.free_at_us = 0
        """When the last requested sync completes. Syncs run one at a time."""
        #: as `rows`, with what is not synced yet
        self._cache: Rows = dict(self.rows)
        #: the batches from `synced` + 1 on
        self._unsynced: deque[Batch] = deque()

    def write(self, writes: Iterable[Write]) -> int:
        """Write a batch and return its number. Raises LocalError and writes nothing if a record cannot be stored."""
        batch = encode_writes(writes)
        _apply(batch, self._cache)
        self._unsynced.append(batch)
        self.written += 1
        return self.written

    def load(self, actor: str) -> dict[str, Record]:
        """Return an actor's records, including unsynced ones."""
        return decode_rows({key: data for (owner, key), data in self._cache.items() if owner == actor})

    def sync(self, batch: int) -> None:
        """Make all batches up to `batch` durable."""
        while self.synced < batch:
            _apply(self._unsynced.popleft(), self.rows)
            self.synced += 1

    def crash(self, keep_unsynced: int = 0) -> int:
        """Discard the unsynced batches except the first `keep_unsynced`. Returns the number lost."""
        self.sync(min(self.synced + keep_unsynced, self.written))
        lost = len(self._unsynced)
        self._unsynced.clear()
        self.written = self.synced
        self.free_at_us = 0
        self._cache = dict(self.rows)
        return lost


def _apply(batch: Batch, rows: Rows) -> None:
    for where, data in batch.items():
        if data is None:
            rows.pop(where, None)
        else:
            rows[where] = data
