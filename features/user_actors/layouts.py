"""Keeps the types of those parts of a call's arguments or result for which the receiver has no annotation.

The sender describes the value's layout (value_types.py), and the receiver applies it wherever its annotation says
`Any`. A layout cannot rebuild a class of the user's own, so there such a value is refused.
"""

import dataclasses
import enum
from collections import Counter, OrderedDict, deque
from collections.abc import Collection
from functools import lru_cache
from itertools import cycle
from typing import Any

import msgspec
from msgspec import inspect as types

from mesos_actor.features.user_actors.frames import encode
from mesos_actor.features.user_actors.value_types import (
    MAPPINGS,
    NATIVE,
    REFUSED,
    SCALARS,
    SEQUENCES,
    Layout,
    factory_name,
    restore,
)

_WITH_FIELDS = (types.DataclassType, types.StructType, types.TypedDictType, types.NamedTupleType)
_TOO_VARIED = Layout(REFUSED, option="a value with so many parts of different types")
_SMALL_BYTES = len(encode(_TOO_VARIED))
type_info = lru_cache(1_024)(types.type_info)
"""Describes an annotation."""
_COLLECTIONS = (list, tuple, set, frozenset, deque)


def encode_layout(value: Any, max_bytes: int) -> bytes:
    """Return the encoded layout of a value; empty if msgpack keeps all its types."""
    layout = _layout_of(value)
    data = b"" if layout is None else encode(layout)
    if len(data) > max(max_bytes, _SMALL_BYTES):
        return encode(_TOO_VARIED)
    return data


def fields_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass or a struct; None for any other value."""
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return None


def _layout_of(value: Any) -> Layout | None:
    kind = type(value)
    name = kind.__name__
    if kind in NATIVE:
        return None
    if SCALARS.get(name) is kind:
        return Layout(name)

    if isinstance(value, _COLLECTIONS):
        items = _layouts_of(value)
        if SEQUENCES.get(name) is not kind:
            return Layout(REFUSED, items, option=name)
        return Layout(name, items, option=getattr(value, "maxlen", None)) if items or kind is not list else None
    if isinstance(value, dict):
        return _mapping_layout(value)
    if (fields := fields_of(value)) is not None:
        return Layout(REFUSED, _layouts_of(fields.values()), option=name)
    if isinstance(value, enum.Enum) or hasattr(kind, "__attrs_attrs__"):
        return Layout(REFUSED, option=name)
    return None


def _mapping_layout(value: dict[Any, Any]) -> Layout | None:
    kind = type(value)
    name = kind.__name__
    keys = _layouts_of(dict.keys(value))
    items = _layouts_of(dict.values(value))
    if MAPPINGS.get(name) is not kind:
        return Layout(REFUSED, items, keys, name)
    if kind is OrderedDict and list(value) != list(dict.keys(value)):  # msgspec writes the order of insertion
        return Layout(REFUSED, items, keys, "an OrderedDict after move_to_end")
    try:
        return Layout(name, items, keys, factory_name(value)) if keys or items or kind is not dict else None
    except TypeError:
        return Layout(REFUSED, items, keys, "a defaultdict with a factory of your own")


def _layouts_of(values: Collection[Any]) -> list[Layout | None]:
    if NATIVE.issuperset(map(type, values)):
        return []
    layouts = list(map(_layout_of, values))
    if not any(layouts):
        return []
    return layouts[:1] if layouts.count(layouts[0]) == len(layouts) else layouts


def is_open(node: types.Type) -> bool:
    """Whether an annotation, as `msgspec.inspect` describes it, leaves the type of some part open."""
    return _is_open(_ByIdentity(node))


class _ByIdentity:
    """Makes a node the key of a cache. Nodes have no hash, and may contain themselves."""

    def __init__(self, node: types.Type) -> None:
        self.node = node

    def __hash__(self) -> int:
        return id(self.node)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _ByIdentity) and other.node is self.node


@lru_cache(1_024)
def _is_open(key: _ByIdentity) -> bool:
    return _has_any(key.node, set())


def _has_any(node: object, seen: set[int]) -> bool:
    if _is_any(node) or (isinstance(node, types.CustomType) and _has_any(_item_type(node), seen)):
        return True
    if isinstance(node, tuple):
        return any(_has_any(part, seen) for part in node)
    if isinstance(node, types.Type | types.Field) and id(node) not in seen:
        seen.add(id(node))  # a dataclass may contain itself
        return _has_any(msgspec.structs.astuple(node), seen)
    return False


def _is_any(node: object) -> bool:
    return isinstance(node, types.AnyType) or (isinstance(node, types.CustomType) and node.cls is object)


def _item_type(node: types.Type) -> types.Type | None:
    if isinstance(node, types.CustomType) and (getattr(node.cls, "__origin__", node.cls)) in (deque, Counter):
        return type_info(getattr(node.cls, "__args__", (Any,))[0])
    return getattr(node, "item_type", None)


def retype(value: Any, layout: Layout | None, node: types.Type) -> Any:
    """Apply `layout` to the parts of a decoded value whose types the annotation `node` leaves open. Raises TypeError or
    ValueError."""
    if layout is None or not is_open(node):
        return value
    if _is_any(node):
        return restore(value, layout)
    if isinstance(node, types.Metadata):
        return retype(value, layout, node.type)
    if isinstance(node, types.UnionType):
        member = next((member for member in node.types if _has_decoded(member, value)), None)
        return value if member is None else retype(value, layout, member)
    if layout == _TOO_VARIED:
        return restore(value, layout)

    if isinstance(value, dict) and max(len(layout.items), len(layout.keys)) > max(len(value), 1):
        raise TypeError("a dict has keys that its annotation drops or merges")

    items = cycle(layout.items or [None])
    keys = cycle(layout.keys or [None])
    if isinstance(node, types.DictType):
        return {
            retype(key, next(keys), node.key_type): retype(item, next(items), node.value_type)
            for key, item in value.items()
        }
    if isinstance(node, types.TupleType):
        return tuple(map(retype, value, items, node.item_types))
    if isinstance(node, _WITH_FIELDS):
        return _retype_fields(value, layout, node.fields)

    item_type = _item_type(node)
    if item_type is None:
        return value
    if isinstance(value, Counter):
        return Counter({retype(key, next(keys), item_type): count for key, count in value.items()})
    if isinstance(value, set | frozenset) and len(layout.items) > 1:  # the order of their layouts is lost
        raise TypeError("the items of a set have different types; name them in its annotation, or remove that")
    retyped = [retype(item, next(items), item_type) for item in value]
    return deque(retyped, value.maxlen) if isinstance(value, deque) else type(value)(retyped)


def _retype_fields(value: Any, layout: Layout, fields: tuple[types.Field, ...]) -> Any:
    items = cycle(layout.items or [None])
    if isinstance(value, dict):
        nodes = {field.name: field.type for field in fields}
        return {key: retype(item, next(items), nodes[key]) for key, item in value.items()}

    if layout.type_name == "dict" and len(layout.items) > 1:  # the order of its keys is lost
        raise TypeError(f"a dict with values of different types was sent; send a {type(value).__name__}")
    changes = {field.name: retype(getattr(value, field.name), next(items), field.type) for field in fields}
    if isinstance(value, tuple):
        return type(value)(**changes)
    assign = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    for name, item in changes.items():
        assign(value, name, item)
    return value


def _has_decoded(member: types.Type, value: Any) -> bool:
    """Whether this member of a union has made `value`. msgspec allows one member for arrays, and one for maps."""
    if isinstance(member, types.Metadata):
        return _has_decoded(member.type, value)
    if isinstance(member, types.DictType | types.TypedDictType):
        return isinstance(value, dict)
    if isinstance(member, types.CollectionType | types.TupleType):
        return isinstance(value, _COLLECTIONS)
    if isinstance(member, (*_WITH_FIELDS, types.CustomType)):
        return _is_any(member) or isinstance(value, getattr(member.cls, "__origin__", member.cls))
    return _is_any(member)
