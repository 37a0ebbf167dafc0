"""Parses and formats selections of a group's instances: `3`, `17`, `20-29`."""

from __future__ import annotations

import re
from collections.abc import Iterable

from ....protocol.errors import InvalidInput
from ....protocol.resources.ranges import canonical
from ....protocol.resources.text import shown


def parse_indexes(items: Iterable[int | str], instances: int, field: str) -> frozenset[int]:
    """Parse `items`, which are numbers or inclusive ranges. Raises InvalidInput for anything else, and for an index
    that is out of range for `instances`."""
    found: set[int] = set()
    for item in items:
        match = re.fullmatch(r"([0-9]{1,9})(?:-([0-9]{1,9}))?", str(item).strip())
        if match is None:
            raise InvalidInput(f"{field}: cannot read {shown(str(item))}; write numbers and ranges such as 3 and 20-29")
        first, last = int(match[1]), int(match[2] or match[1])
        if not first <= last < instances:
            raise InvalidInput(f"{field}: {item} is not within 0-{instances - 1}, the indexes of {instances} instances")
        found.update(range(first, last + 1))
    return frozenset(found)


def index_texts(indexes: Iterable[int]) -> list[str]:
    """The shortest items that `parse_indexes` reads as these indexes, in order."""
    ranges = canonical((index, index) for index in indexes)
    return [str(first) if first == last else f"{first}-{last}" for first, last in ranges]
