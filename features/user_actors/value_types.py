"""The value types of the standard library that msgpack lacks, and how a persisted value keeps them.

msgpack knows one kind of sequence and one kind of mapping, and msgspec writes a `Decimal`, `UUID` or `date` as text.
A call's annotations say what to make of these again. A persisted value has no annotation, so `flatten` also returns its
**layout**, a tree of type names, with which `restore` rebuilds it. The names are looked up in the tables below and
nowhere else: stored data cannot make a worker import or call anything.
"""

import ipaddress
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import cycle
from pathlib import PosixPath, PurePosixPath, PureWindowsPath
from typing import Any
from uuid import UUID

import msgspec


def _by_name(*types: type) -> dict[str, Any]:
    return {kind.__name__: kind for kind in types}


TEXT_TYPES = _by_name(
    complex,
    Fraction,
    PosixPath,
    PurePosixPath,
    PureWindowsPath,
    ipaddress.IPv4Address,
    ipaddress.IPv4Interface,
    ipaddress.IPv4Network,
    ipaddress.IPv6Address,
    ipaddress.IPv6Interface,
    ipaddress.IPv6Network,
)
"""Types that msgspec does not know, and for which `kind(str(value)) == value`. They travel with their names."""
SCALARS = _by_name(bytearray, date, datetime, time, timedelta, Decimal, UUID)
SEQUENCES = _by_name(list, tuple, set, frozenset, deque)
MAPPINGS = _by_name(dict, Counter, OrderedDict, defaultdict)
_FACTORIES = _by_name(bool, int, float, str, bytes, Decimal, Fraction, timedelta) | SEQUENCES | MAPPINGS
"""What the `default_factory` of a persisted defaultdict may be."""
REFUSED = ""
"""The type name in the layout of a call's value that only an annotation can rebuild. The option says what it is."""
NATIVE = frozenset({type(None), bool, int, float, str, bytes})
"""The scalars that return from msgpack as they were."""


class Layout(msgspec.Struct, array_like=True, omit_defaults=True):
    """The types of a value and of its parts. None in its place means that msgpack keeps them."""

    type_name: str
    items: list[Layout | None] = []
    """Of each item, or of each value of a mapping. A single one stands for all."""
    keys: list[Layout | None] = []
    option: int | str | None = None
    """A deque's `maxlen`, or the name of a defaultdict's factory."""


def flatten(value: Any) -> tuple[Any, Layout | None]:
    """Return `value` with only tuples and dicts as its containers, and the layout that this loses.

    Raises TypeError for a defaultdict with a factory of the user's own.
    """
    kind = type(value)
    name = kind.__name__
    if SCALARS.get(name) is kind:
        return value, Layout(name)

    if SEQUENCES.get(name) is kind:
        items, item_layouts = _flatten_all(value)
        if kind is list and not item_layouts:
            return items, None
        return items, Layout(name, item_layouts, option=getattr(value, "maxlen", None))

    if MAPPINGS.get(name) is kind:
        keys, key_layouts = _flatten_all(value.keys())
        items, item_layouts = _flatten_all(value.values())
        if kind is dict and not key_layouts and not item_layouts:
            return value, None
        if len(key_layouts) > 1 and len(msgspec.to_builtins(dict.fromkeys(keys), enc_hook=repr)) < len(keys):
            raise TypeError("two keys of a dict would be stored alike, as a date and its text; use keys of one type")
        # A new dict, because msgspec would write an OrderedDict in the order of insertion, despite `move_to_end`.
        return dict(zip(keys, items, strict=True)), Layout(name, item_layouts, key_layouts, factory_name(value))

    return value, None


def _flatten_all(values: Collection[Any]) -> tuple[tuple[Any, ...], list[Layout | None]]:
    if NATIVE.issuperset(map(type, values)):
        return tuple(values), []

    flat_values, layouts = zip(*map(flatten, values), strict=True)
    if not any(layouts):
        return flat_values, []
    if layouts.count(layouts[0]) == len(layouts):
        return flat_values, [layouts[0]]
    return flat_values, list(layouts)


def factory_name(mapping: dict[Any, Any]) -> str | None:
    """Return the name of a defaultdict's factory. Raises TypeError if it is the user's own."""
    factory = getattr(mapping, "default_factory", None)
    if factory is None:
        return None
    name = getattr(factory, "__name__", "")
    if _FACTORIES.get(name) is not factory:
        raise TypeError("the factory of this defaultdict cannot be stored; use one such as list or int, or pass a dict")
    return name


def restore(flat: Any, layout: Layout | None) -> Any:
    """Undo `flatten`. Raises TypeError if an item of a set has returned as a dict, as a dataclass does."""
    if layout is None:
        return flat
    name = layout.type_name
    if name == REFUSED:
        raise TypeError(f"{layout.option} cannot arrive without an annotation that names its type")
    if name in SCALARS:
        return msgspec.convert(flat, SCALARS[name])

    if name in SEQUENCES:
        items = _restore_all(flat, layout.items)
        if isinstance(layout.option, int):
            return deque(items, layout.option)
        return SEQUENCES[name](items)

    if len(layout.keys) > len(flat):
        raise TypeError("two keys of a dict were sent alike, as a date and its text; use keys of one type")
    keys = _restore_all(flat.keys(), layout.keys)
    mapping = dict(zip(keys, _restore_all(flat.values(), layout.items), strict=True))
    if name == "defaultdict":
        return defaultdict(_FACTORIES.get(str(layout.option)), mapping)
    return MAPPINGS[name](mapping)


def _restore_all(flat_values: Iterable[Any], layouts: list[Layout | None]) -> Iterable[Any]:
    if not layouts:
        return flat_values
    return map(restore, flat_values, cycle(layouts))
