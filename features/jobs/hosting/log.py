"""The write-ahead log of a job: encodes changes of a key-value map as chunks, and replays them.

A transaction is a msgpack map from key to value (nil deletes the key), split into chunks. The first byte of a chunk
says whether the chunk begins or ends a transaction. Replay skips a transaction whose writer failed before the end.

The first transaction is the submission. Compaction leaves it in place, because a copy of its files might not fit in the
registry.
"""

from collections.abc import Iterable, Mapping

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.jobs import MAX_CHUNK_BYTES, MAX_CHUNKS

BEGINS = 1
"""The flag of a chunk that begins a transaction."""
ENDS = 2
"""The flag of a chunk that ends a transaction."""
MIN_COMPACTION_BYTES = 8 << 10
"""The least growth of a job's log before a compaction. The transactions after the submission are compacted when they
have twice the size of their result, plus this.
"""
_TRANSACTION = msgspec.msgpack.Decoder(dict[str, bytes | None])


def chunks_of(changes: Mapping[str, bytes | None]) -> tuple[bytes, ...]:
    """Return the chunks of one transaction."""
    data = msgspec.msgpack.encode(changes)
    payload_bytes = MAX_CHUNK_BYTES - 1

    chunks = []
    for start in range(0, len(data), payload_bytes):
        end = start + payload_bytes
        flags = 0
        if start == 0:
            flags |= BEGINS
        if end >= len(data):
            flags |= ENDS
        chunks.append(bytes([flags]) + data[start:end])
    return tuple(chunks)


class JobLog:
    """A job's write-ahead log in memory: the key-value state that results from it, and its size."""

    def __init__(self) -> None:
        self.state: dict[str, bytes] = {}
        self._submitted_keys: frozenset[str] | None = None
        #: The result of all transactions after the submission.
        self._changes: dict[str, bytes | None] = {}
        self._changes_bytes = 0
        #: The size of the stored log, which decides when it is compacted.
        self._log_bytes = 0
        self._chunks = 0
        #: The pieces of the transaction that is being replayed.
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
        """Apply `changes` to `state`. Returns the chunks to store, and whether they replace all earlier changes."""
        changes = {key: value for key, value in changes.items() if value is not None or key in self.state}
        self._apply(changes)
        compacts = self._log_bytes > 2 * self._changes_bytes + MIN_COMPACTION_BYTES or self._chunks > MAX_CHUNKS // 2
        if compacts:
            self._log_bytes = self._chunks = 0
            changes = self._changes

        chunks = chunks_of(changes)
        self._log_bytes += sum(map(len, chunks))
        self._chunks += len(chunks)
        return chunks, compacts

    def _apply(self, changes: Mapping[str, bytes | None]) -> None:
        if self._submitted_keys is None:
            self.state = {key: value for key, value in changes.items() if value is not None}
            self._submitted_keys = frozenset(self.state)
            self._log_bytes = 0
            return

        for key, value in changes.items():
            self.state.pop(key, None)
            if key in self._changes:
                self._changes_bytes -= len(key) + len(self._changes.pop(key) or b"")
            if value is not None:
                self.state[key] = value
            # Compaction leaves the submission, so the deletion of one of its keys must be remembered.
            if value is not None or key in self._submitted_keys:
                self._changes[key] = value
                self._changes_bytes += len(key) + len(value or b"")
