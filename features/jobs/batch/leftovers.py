"""What a rerun leaves out, although it has not finished."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

import msgspec

from ....protocol.errors import InvalidInput

LEFTOVERS = "leftovers"
"""Record key of a rerun's list of `Leftover`, which is submitted with the rerun."""


class Leftover(msgspec.Struct, frozen=True):
    """Instances that a rerun does not run, although they had not finished at its submission."""

    framework_id: str
    """The attempt that was still running them; empty if none was."""
    group: str
    ranges: tuple[tuple[int, int], ...]
    """The first and the last index of each range."""

    def indexes(self) -> Iterator[int]:
        """Yield the indexes in its ranges."""
        for first, last in self.ranges:
            yield from range(first, last + 1)


def read_leftovers(kept: Mapping[str, bytes], instances: int) -> list[Leftover]:
    """Return the leftovers of a batch with so many instances. Raises InvalidInput."""
    if LEFTOVERS not in kept:
        return []
    with contextlib.suppress(msgspec.DecodeError):
        leftovers = msgspec.json.decode(kept[LEFTOVERS], type=list[Leftover])
        sizes = [last - first + 1 for leftover in leftovers for first, last in leftover.ranges]
        if sum(sizes) <= instances and all(size > 0 for size in sizes):
            return leftovers
    raise InvalidInput("the rerun's list of unfinished instances is malformed; submit the batch anew")
