"""The write-ahead log of a job: encodes changes of a key-value map as chunks, and replays them.

A transaction is a msgpack map from key to value (nil deletes the key), split into chunks. The first byte of a chunk
says whether the chunk begins or ends a transaction. Replay skips a transaction whose writer failed before the end.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.jobs import MAX_CHUNK_BYTES, MAX_CHUNKS

BEGINS, ENDS = 1, 2
MIN_COMPACTION_BYTES = 8 << 10
"""A log is compacted when it has twice the size of its state, plus this margin."""
_TRANSACTION = msgspec.msgpack.Decoder(dict[str, bytes | None])


def chunks_of(changes: Mapping[str, bytes | None]) -> tuple[bytes, ...]:
    """Return the chunks of one transaction."""
    data, step = msgspec.msgpack.encode(changes), MAX_CHUNK_BYTES - 1
    return tuple(
        bytes([BEGINS * (start == 0) | ENDS * (start + step >= len(data))]) + data[start : start + step]
        for start in range(0, len(data), step)
    )


class JobLog:
    """The state that results from a job's log, and the size of the log."""

    def __init__(self) -> None:
        self.state: dict[str, bytes] = {}
        self._state_bytes = self._log_bytes = self._chunks = 0
        self._transaction: list[bytes] = []

    def replay(self, chunks: Iterable[bytes]) -> None:
        """Apply the next stored chunks to `state`. Raises InvalidInput if they are malformed."""
        for chunk in chunks:
            self._log_bytes += len(chunk)
            self._chunks += 1
            try:
                if chunk[0] & BEGINS:
                    self._transaction.clear()
                self._transaction.append(chunk[1:])
                if chunk[0] & ENDS:
                    self._apply(_TRANSACTION.decode(b"".join(self._transaction)))
                    self._transaction.clear()
            except (IndexError, ValueError, msgspec.DecodeError) as error:
                raise InvalidInput(f"the job's log is malformed ({error}); submit the job again") from None

    def write(self, changes: Mapping[str, bytes | None]) -> tuple[tuple[bytes, ...], bool]:
        """Apply `changes` to `state`. Returns the chunks to store, and whether they replace all earlier chunks."""
        self._apply(changes)
        compacts = self._log_bytes > 2 * self._state_bytes + MIN_COMPACTION_BYTES or self._chunks > MAX_CHUNKS // 2
        if compacts:
            self._log_bytes = self._chunks = 0
        chunks = chunks_of(self.state if compacts else changes)
        self._log_bytes += sum(map(len, chunks))
        self._chunks += len(chunks)
        return chunks, compacts

    def _apply(self, changes: Mapping[str, bytes | None]) -> None:
        for key, value in changes.items():
            if key in self.state:
                self._state_bytes -= len(key) + len(self.state.pop(key))
            if value is not None:
                self.state[key] = value
                self._state_bytes += len(key) + len(value)
