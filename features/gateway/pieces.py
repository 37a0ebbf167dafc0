"""Answers that are computed step by step, so that `sliced_reads.py` can interrupt them.

A generator yields the answer's bytes in order, and between them the **cost** of the work that it has done. The unit of
cost is the time that encoding one byte of protobuf takes: about 0.2 µs.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from types import GeneratorType
from typing import TypeVar

import msgspec

T = TypeVar("T")
Pieces = Iterator[bytes | int]
Steps = Generator[int, None, T]
"""Yields costs, and returns a result."""

STEP_COST = 16 << 10
"""Small items are handled together, up to this cost."""
ROW_COST = 16
"""The cost of sorting or summing one row."""
OBJECT_COST = 256
"""The cost of an agent or framework, beyond its encoding and its tasks."""

encode = msgspec.json.Encoder().encode


def concatenated(items: Iterable[bytes | Pieces], separator: bytes = b"") -> Pieces:
    """Join `items`, which are encoded only when the iteration reaches them."""
    batch: list[bytes] = []
    cost = 0
    for item in items:
        if isinstance(item, bytes):
            batch.append(item)
            cost += len(item)
            if cost < STEP_COST:
                continue
            yield separator.join(batch)
        else:
            yield separator.join((*batch, b""))
            yield from item
        yield cost + OBJECT_COST
        batch, cost = [b""], 0  # the next item needs a separator
    yield separator.join(batch)
    yield cost


def json_list(items: Iterable[bytes | Pieces]) -> Pieces:
    """Encode a list of encoded values."""
    yield b"["
    yield from concatenated(items, b",")
    yield b"]"


def json_object(fields: Mapping[str, object]) -> Pieces:
    """Encode an object. A value that is a generator must be Pieces."""
    plain: dict[str, object] = {}
    opening = b"{"
    for name, value in fields.items():
        if isinstance(value, GeneratorType):
            data = opening + encode(plain | {name: 0})[1:-2]  # up to the colon
            yield from (data, len(data))
            yield from value
            plain, opening = {}, b","
        else:
            plain[name] = value
    data = opening + encode(plain)[1:] if plain or opening == b"{" else b"}"
    yield from (data, len(data))


def gathered(pieces: Pieces) -> Steps[list[bytes]]:
    """Return all bytes of `pieces`, for an encoding that needs their length first."""
    blocks: list[bytes] = []
    for piece in pieces:
        if isinstance(piece, bytes):
            blocks.append(piece)
        else:
            yield piece
    return blocks


def batches(rows: Sequence[T]) -> Iterator[tuple[Sequence[T], int]]:
    """Split `rows` into the parts for one step each, with their costs."""
    count = STEP_COST // ROW_COST
    for start in range(0, len(rows), count):
        batch = rows[start : start + count]
        yield batch, ROW_COST * len(batch)


def finished(steps: Steps[T]) -> T:
    """Run `steps` without an interruption, and return their result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
