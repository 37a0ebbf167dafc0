"""Bounds for the iterables and nested values that a user's program hands over, checked before those are expanded."""

from collections.abc import Iterable, Mapping
from itertools import islice

from mesos_actor.protocol.errors import InvalidInput, MesosActorError

MAX_ITEMS = 1_000_000
"""The most items of an iterable whose kind has no lower limit. It is also the most instances of a batch."""
MAX_NESTING = 32
"""The most levels of tables and lists in a definition. Valid ones have fewer than ten."""


def take_all[T](
    items: Iterable[T], parameter: str, limit: int = MAX_ITEMS, error: type[MesosActorError] = InvalidInput
) -> list[T]:
    """Return the items. Raises `error` if there are more than `limit`, after taking only one more."""
    taken = list(islice(items, limit + 1))
    if len(taken) > limit:
        raise error(f"{parameter}: has more than {limit:,} items; give fewer at a time")
    return taken


def check_nesting(value: object, key: str) -> None:
    """Raise InvalidInput if `value` is nested too deep for recursive code to follow, or contains itself."""
    level = [value]
    for _ in range(MAX_NESTING + 1):
        containers = {id(item): item for item in level if isinstance(item, Mapping | list | tuple)}.values()
        if not containers:
            return
        level = [inner for outer in containers for inner in (outer.values() if isinstance(outer, Mapping) else outer)]
    raise InvalidInput(f"{key}: is nested more than {MAX_NESTING} levels deep; flatten it")
