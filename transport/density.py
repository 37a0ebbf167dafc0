"""Counts the values of an encoded message without building them. Pure.

Decoding cannot be interrupted, and takes time for each value: 16 MiB of small ones take longer than a master's election
timeout. Source: github.com/msgpack/msgpack/blob/master/spec.md, "Formats".
"""

from __future__ import annotations

MAX_TEAM_VALUES = 1 << 20
"""The values of a team's message, with the names of its fields. They take about 0.1 s to decode. A launch of 10,000
plain tasks has a quarter of them."""
DENSE_VALUES = 20_000
"""A message with more values takes milliseconds to decode. One with fewer is at most copied."""

_LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xC7: 1, 0xC8: 2, 0xC9: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""First byte of a bin, ext or str -> the size of its length."""
_EXTENSIONS = (0xC7, 0xC8, 0xC9)
_AFTER_FIRST_BYTES = {
    **{0xA0 + size: size for size in range(32)},
    **dict(zip(range(0xCA, 0xD9), (4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17), strict=True)),
    **dict(zip(range(0xDC, 0xE0), (2, 4, 2, 4), strict=True)),
}
_STEPS_BYTES = tuple(0 if first in _LENGTH_BYTES else 1 + _AFTER_FIRST_BYTES.get(first, 0) for first in range(256))
"""First byte -> the size of the value, without the items of an array or map; 0 if it has a length."""


def count_values(data: memoryview, most: int) -> int:
    """Return the number of msgpack values in `data`, or `most` if it has more. Arrays and maps count beside their
    items. Accepts any bytes."""
    at, end, steps = 0, len(data), _STEPS_BYTES
    for count in range(most):
        if at >= end:
            return count
        if step := steps[data[at]]:
            at += step
        else:
            first = data[at]
            body = at + 1 + _LENGTH_BYTES[first]
            at = body + int.from_bytes(data[at + 1 : body]) + (first in _EXTENSIONS)
    return most
