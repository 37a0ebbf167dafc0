"""RecordIO: the framing of Mesos' streams. A record is its length in decimal digits, a newline, and the data."""

from __future__ import annotations

from ...gateway.answers import CallError

MAX_RECORD_BYTES = 16 << 20
MAX_LENGTH_DIGITS = 20
"""The digits of a 64-bit number."""


def record(data: bytes) -> bytes:
    """`data` as one record."""
    return b"%d\n%b" % (len(data), data)


class RecordReader:
    """An incremental decoder of RecordIO that refuses records longer than `max_bytes`."""

    def __init__(self, max_bytes: int = MAX_RECORD_BYTES) -> None:
        self._max_bytes = max_bytes
        self._buffer = bytearray()
        self._length: int | None = None

    def feed(self, data: bytes) -> list[bytes]:
        """Return the records that `data` completes. Raises CallError for invalid framing, which ends the stream."""
        self._buffer += data
        records = []
        start = 0
        while True:
            if self._length is None:
                end = self._buffer.find(b"\n", start, start + MAX_LENGTH_DIGITS + 1)
                if end < 0:
                    if len(self._buffer) - start > MAX_LENGTH_DIGITS:
                        raise _no_length(self._buffer[start : start + MAX_LENGTH_DIGITS])
                    break
                self._length = _length(self._buffer[start:end], self._max_bytes)
                start = end + 1
            if len(self._buffer) - start < self._length:
                break
            records.append(bytes(self._buffer[start : start + self._length]))
            start += self._length
            self._length = None
        del self._buffer[:start]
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
