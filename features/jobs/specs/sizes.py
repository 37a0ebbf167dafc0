"""Limits of a batch's size, checked on its unvalidated keys before defaults, files or items multiply them."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from mesos_actor.features.jobs.specs.fields import MAX_INSTANCES
from mesos_actor.features.jobs.specs.placeholders import ANY_PLACEHOLDER, Item
from mesos_actor.protocol.errors import InvalidInput

MAX_GROUPS = 100_000
"""The most task groups a batch may have."""
MAX_EXPANDED_BYTES = 32 << 20
"""The most that defaults, variables, local files or items may add to a job. It is twice what the masters accept."""


def size_of(value: Any) -> int:
    """Return about the size of parsed keys as JSON."""
    return len(repr(value))


def check_group_count(count: int) -> None:
    """Raise InvalidInput for a batch with no group, or too many."""
    if not 1 <= count <= MAX_GROUPS:
        key = "batch" if count else "task"  # to find the line of a key, a huge file would be parsed again
        raise InvalidInput(f"{key}: a batch has from 1 to {MAX_GROUPS} groups of tasks, and this batch has {count}")


def check_instance_count(count: int) -> None:
    """Raise InvalidInput if the groups so far have too many instances."""
    if count > MAX_INSTANCES:
        raise InvalidInput(
            f"task: a batch has at most {MAX_INSTANCES} instances, and this batch has {count} or more; split it"
        )


def count_items(group: Any) -> int:
    """Return the number of items and rows that an unvalidated group lists."""
    lists = (group.get("each"), group.get("table")) if isinstance(group, Mapping) else ()
    return sum(len(items) for items in lists if isinstance(items, list))


def check_defaults(defaults: Mapping[str, Any], groups: Sequence[Any]) -> None:
    """Raise InvalidInput if the groups would be too large with the defaults written into them."""
    tables = [group for group in groups if isinstance(group, dict)]
    added_bytes = 0
    for key, value in defaults.items():
        heirs = sum(key not in table or isinstance(value, dict) for table in tables)
        added_bytes += heirs * size_of(value)
        if added_bytes > MAX_EXPANDED_BYTES:
            raise InvalidInput(
                f"defaults.{key}: in {heirs:,} groups, the defaults would add more than {MAX_EXPANDED_BYTES >> 20} "
                "MiB; shorten them, or split the batch"
            )


def check_filled_size(texts: Iterable[str], items: Iterable[Item], key: str) -> None:
    """Raise InvalidInput if one of the items would add too much in place of the placeholders of the texts."""
    uses = sum(len(ANY_PLACEHOLDER.findall(text)) for text in texts)
    if uses and uses * max(map(size_of, items), default=0) > MAX_EXPANDED_BYTES:
        raise InvalidInput(f"{key}: {uses:,} placeholders would make a task too large; use fewer, or shorter items")
