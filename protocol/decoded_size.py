"""Estimates the memory of decoded values, for the bounds on what a process keeps for one principal.

The encoded size is not enough: many short strings take twenty times as much. Long collections are counted without a
Python call for each item, because a message may have a million.
"""

from itertools import chain
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.msgpack import encode
from msgspec.structs import astuple

OBJECT_BYTES = 75
"""The approximate memory size of a short string or a small structure, with the reference to it."""
_COLLECTIONS = (Struct, tuple, dict)


def decoded_bytes(value: Struct | tuple[Any, ...] | dict[str, Any]) -> int:
    """Estimate the memory of a message, a part of one, or a call of Mesos' API (a dict). The items of a tuple must
    have one type."""
    count = _json_count(value) if isinstance(value, dict) else _count(value)
    return len(encode(value)) + OBJECT_BYTES * count


def _count(value: Struct | tuple[Any, ...] | dict[str, str]) -> int:
    """Count the objects in a typed value. A structure's texts and numbers count as part of it."""
    if isinstance(value, dict):
        return 1 + 2 * len(value)
    if isinstance(value, tuple):
        return 1 + _count_items(value)
    count = 2
    for field in filter(None, astuple(value)):
        if isinstance(field, _COLLECTIONS):
            count += _count(field)
    return count


def _count_items(items: tuple[Any, ...]) -> int:
    first = items[0] if items else None
    if isinstance(first, tuple | dict):
        return len(items) + _count_items(tuple(chain.from_iterable(items)))
    if not isinstance(first, Struct):
        return len(items)
    count = 2 * len(items)
    for name, field in zip(first.__struct_fields__, astuple(first), strict=True):
        if field is None or isinstance(field, _COLLECTIONS):
            count += _count_items(tuple(filter(None, map(attrgetter(name), items))))
    return count


def _json_count(value: object) -> int:
    """Count the objects in a JSON value. Field names are shared, and a dict is as large as two other objects."""
    if isinstance(value, dict):
        return 2 + sum(map(_json_count, value.values()))
    return 1 + sum(map(_json_count, value)) if isinstance(value, list) else 1
