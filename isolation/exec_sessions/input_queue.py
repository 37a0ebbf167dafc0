"""Puts a client's writes to an exec session in order. After a broken link, a client repeats its unanswered writes in
any order.
"""

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.exec_sessions import MAX_WRITES, WriteExec


class InputQueue:
    """A reorder buffer for a client's writes to an exec session that are not answered yet."""

    def __init__(self) -> None:
        self._written_bytes = 0
        self._by_offset: dict[int, WriteExec] = {}

    def add(self, write: WriteExec) -> bool:
        """Hold a write, or return False if it repeats a finished one. Raises InvalidInput if it breaks the rules."""
        offset_bytes = write.offset_bytes
        if offset_bytes < self._written_bytes:
            if offset_bytes + len(write.data) > self._written_bytes:
                raise InvalidInput(f"offset_bytes: {offset_bytes} neither repeats a write nor follows one")
            return False

        if offset_bytes not in self._by_offset and len(self._by_offset) >= MAX_WRITES:
            raise InvalidInput(f"at most {MAX_WRITES} writes may wait for their answers")
        first = self._by_offset.get(offset_bytes, write)
        self._by_offset[offset_bytes] = replace(first, operation_id=write.operation_id)
        return True

    def peek(self) -> WriteExec | None:
        """Return the write whose turn it is, if that has arrived."""
        return self._by_offset.get(self._written_bytes)

    def pop(self) -> WriteExec:
        """Finish the write whose turn it is, and return it with the id of its newest repeat."""
        write = self._by_offset.pop(self._written_bytes)
        self._written_bytes += len(write.data)
        return write
