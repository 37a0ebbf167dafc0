"""RecordIO: the framing of Mesos' streams. A record is its length in decimal digits, a newline, and the data."""

from mesos_actor.features.gateway.answers import CallError

MAX_RECORD_BYTES = 16 << 20
"""The default limit on the size of one record that is read."""
MAX_LENGTH_DIGITS = 20
"""The most digits in a record's length: those of a 64-bit number."""


def record(data: bytes) -> bytes:
    """`data` as one record."""
    return b"%d\n%b" % (len(data), data)


class RecordReader:
    """An incremental decoder of RecordIO that refuses records longer than `max_bytes`."""

    def __init__(self, max_bytes: int = MAX_RECORD_BYTES) -> None:
        self._max_bytes = max_bytes
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Return the records that `data` completes. Raises CallError for invalid framing, which ends the stream."""
        self._buffer += data
        records: list[bytes] = []
        while (newline := self._buffer.find(b"\n", 0, MAX_LENGTH_DIGITS + 1)) >= 0:
            end = newline + 1 + _length(self._buffer[:newline], self._max_bytes)
            if len(self._buffer) < end:
                return records
            records.append(bytes(self._buffer[newline + 1 : end]))
            del self._buffer[:end]  # a bytearray drops its beginning without moving the rest
        if len(self._buffer) > MAX_LENGTH_DIGITS:
            raise _no_length(self._buffer[:MAX_LENGTH_DIGITS])
        return records


def _length(digits: bytearray, max_bytes: int) -> int:
    if not digits.isdigit():
        raise _no_length(digits)
    length = int(digits)
    if length > max_bytes:
        raise CallError(413, f"A record of {length} bytes is longer than {max_bytes}")
    return length


def _no_length(digits: bytearray) -> CallError:
    return CallError(400, f"Failed to decode length '{digits.decode('ascii', 'replace')}'")
