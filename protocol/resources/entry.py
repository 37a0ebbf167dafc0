"""A single resource entry, and functions that compare and add entries. Bundles are in `bundle.py`."""

from collections.abc import Iterable
from typing import Any

import msgspec

from mesos_actor.protocol.ids import role_error
from mesos_actor.protocol.resources import ranges as resource_ranges
from mesos_actor.protocol.resources import text as resource_text
from mesos_actor.protocol.resources.details import NO_DETAILS, REVOCABLE, Details
from mesos_actor.protocol.resources.details_json import Format, write_details

MILLI = 1_000
"""The thousandths in one unit of a scalar resource."""
MAX_SCALAR_MILLI = 10**15
"""The largest scalar accepted as input, in thousandths: an exabyte of disk. A JSON number holds it exactly, and the sum
over ten thousand agents still fits in a message."""
MAX_ROLE_CHARS = 1_000
"""The most characters in the role of a resource entry."""
MAX_ITEMS = 10_000
"""The maximum number of items in an untrusted set."""

_SCALARS = frozenset({"cpus", "mem", "disk", "gpus"})
_USUAL = _SCALARS | {"ports"}
type _Identity = tuple[str, str, Details | None]


class Resource(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """An amount of one resource, such as cpus or ports, for one role. Exactly one of `scalar`, `ranges` and `items`
    says how much.
    """

    name: str
    """What it is, such as `cpus`, `mem` or `ports`."""
    scalar: int = 0
    """The amount of a scalar resource, in thousandths."""
    ranges: tuple[tuple[int, int], ...] = ()
    """The numbers of a resource such as `ports`, as ranges: closed, sorted, disjoint and not adjacent."""
    items: tuple[str, ...] = ()
    """The names in a set resource: sorted, without repeats."""
    role: str = "*"
    """The role for which it is reserved; `*`: none."""
    details: Details | None = None
    """Its dynamic reservations, disk and volume, if it has any."""

    @property
    def volume_id(self) -> str:
        """The id of its persistent volume; empty if it is none."""
        return "" if self.details is None else self.details.volume.volume_id

    @property
    def kind_name(self) -> str:
        """The name under which it is counted: `cpus`, or `cpus_revocable` as in Mesos' endpoints."""
        return f"{self.name}_revocable" if self.role == REVOCABLE else self.name

    @property
    def is_shared(self) -> bool:
        """Whether it is a shared volume."""
        return self.details is not None and self.details.volume.shared

    @property
    def is_general(self) -> bool:
        """Whether any task may take a part of it: it is neither a volume nor an additional disk."""
        return self.details is None or not (self.details.root or self.details.volume.volume_id)

    def __str__(self) -> str:
        """The entry's text form: `cpus:4`, `ports(ads):[1-5]`."""
        name = self.name if self.role == "*" else f"{self.name}({self.role})"
        if self.details is not None:
            name = f"{name}[{self.details}]"
        if self.ranges:
            return f"{name}:{resource_text.ranges_text(self.ranges)}"
        if self.items:
            return f"{name}:{resource_text.items_text(self.items)}"
        return f"{name}:{resource_text.scalar_text(self.scalar)}"

    def error(self) -> str | None:
        """Validate an untrusted entry. Returns the error, or None."""
        name = self.name
        role = self.role
        if name not in _USUAL and (problem := resource_text.name_error(name)):
            return f"Resource name {resource_text.shown(name)} {problem}"
        if role == REVOCABLE:
            if name not in ("cpus", "mem") or self.details is not None:
                return f"Resource '{name}' cannot be revocable; only unreserved cpus and mem can"
        elif role != "*":
            if len(role) > MAX_ROLE_CHARS:
                return f"Resource '{name}': role {resource_text.shown(role)} is longer than {MAX_ROLE_CHARS} characters"
            if problem := role_error(role):
                return f"Resource '{name}': {problem}"
            if problem := resource_text.role_text_error(role):
                return f"Resource '{name}': role {resource_text.shown(role)} {problem}"
        if self.details is not None and (problem := self.details.error(name, role, self.scalar)):
            return f"Resource '{name}' {problem}"
        kinds = (self.scalar != 0) + bool(self.ranges) + bool(self.items)
        if kinds != 1:
            return f"Resource '{name}' has {'no value' if kinds == 0 else 'several kinds of value'}"
        if self.scalar:
            return self._scalar_error()
        if name in _SCALARS:
            return f"Resource '{name}' must be a scalar"
        if self.items:
            return self._items_error()
        if problem := resource_ranges.error(self.ranges):
            return f"Resource '{name}' {problem}"
        return None

    def _scalar_error(self) -> str | None:
        name = self.name
        milli = self.scalar
        if milli < 0:
            return f"Resource '{name}' is negative: {resource_text.scalar_text(milli)}"
        if milli > MAX_SCALAR_MILLI:
            return f"Resource '{name}' is above {MAX_SCALAR_MILLI // MILLI}: {resource_text.scalar_text(milli)}"
        if name == "ports":
            return "Resource 'ports' must be ranges"
        if name == "gpus" and milli % MILLI:
            return f"The 'gpus' resource must be an unsigned integer, not {resource_text.scalar_text(milli)}"
        return None

    def _items_error(self) -> str | None:
        name = self.name
        items = self.items
        if name == "ports":
            return "Resource 'ports' must be ranges"
        if len(items) > MAX_ITEMS:
            return f"Resource '{name}' has {len(items)} items; at most {MAX_ITEMS} are accepted"
        previous = ""
        for item in items:
            if problem := resource_text.item_error(item):
                return f"Resource '{name}' has the item {resource_text.shown(item)}, which {problem}"
            if item <= previous:
                return f"Resource '{name}' has the item {resource_text.shown(item)} twice or out of order"
            previous = item
        return None


# -- one entry with another of the same name, role, details and kind


def kind_of(entry: Resource) -> int:
    if entry.scalar:
        return 0
    if entry.ranges:
        return 1
    return 2


def key_of(entry: Resource) -> tuple[str, str, Details, int]:
    return (entry.name, entry.role, entry.details or NO_DETAILS, kind_of(entry))


def reserved_first(entry: Resource) -> tuple[bool, int, str]:
    return (entry.role == "*", -entry.role.count("/"), entry.role)


def holds(entry: Resource, other: Resource) -> bool:
    """Whether the ranges or items of `other` are in `entry`."""
    if other.ranges:
        return resource_ranges.contains(entry.ranges, other.ranges)
    return frozenset(entry.items).issuperset(other.items)


def reduced(entry: Resource, taken: Resource) -> Resource:
    if taken.ranges:
        rest = resource_ranges.subtract(entry.ranges, taken.ranges)
        return Resource(entry.name, 0, rest, (), entry.role, entry.details)
    gone = frozenset(taken.items)
    return Resource(
        entry.name, 0, (), tuple(item for item in entry.items if item not in gone), entry.role, entry.details
    )


def common(entry: Resource, other: Resource) -> Resource:
    """The part of `entry` that `other` also has, regardless of roles; it may be empty."""
    ranges = resource_ranges.intersect(other.ranges, entry.ranges)
    items = frozenset(other.items)
    both = tuple(item for item in entry.items if item in items)
    return Resource(entry.name, min(entry.scalar, other.scalar), ranges, both, entry.role, entry.details)


def joined(x: Resource, y: Resource) -> Resource:
    if x.scalar:
        return Resource(x.name, x.scalar + y.scalar, (), (), x.role, x.details)
    if x == y:
        return x
    items = tuple(sorted({*x.items, *y.items}))
    return Resource(x.name, 0, resource_ranges.union(x.ranges, y.ranges), items, x.role, x.details)


# -- many entries


def merged(left: tuple[Resource, ...], right: tuple[Resource, ...]) -> tuple[Resource, ...]:
    """The sum of two sorted sequences of entries."""
    both: list[Resource] = []
    position = 0
    count = len(left)
    for y in right:
        name = y.name
        while position < count:
            x = left[position]
            if x.name == name:
                if x.role == y.role and x.details == y.details and kind_of(x) == kind_of(y):
                    position += 1
                    y = joined(x, y)
                    break
                if key_of(x) > key_of(y):
                    break
            elif x.name > name:
                break
            both.append(x)
            position += 1
        both.append(y)
    both.extend(left[position:])
    return tuple(both)


def summed(entries: Iterable[Resource]) -> tuple[Resource, ...]:
    """Sum entries in any order into canonical form. Inverted ranges and empty entries are dropped."""
    scalars: dict[_Identity, int] = {}
    ranges: dict[_Identity, list[tuple[int, int]]] = {}
    items: dict[_Identity, set[str]] = {}
    for entry in entries:
        key = (entry.name, entry.role, entry.details)
        if entry.scalar:
            scalars[key] = scalars.get(key, 0) + entry.scalar
        if entry.ranges:
            ranges.setdefault(key, []).extend(entry.ranges)
        if entry.items:
            items.setdefault(key, set()).update(entry.items)
    whole = [Resource(name, amount, (), (), role, more) for (name, role, more), amount in scalars.items() if amount]
    whole += [
        Resource(name, 0, united, (), role, more)
        for (name, role, more), found in ranges.items()
        if (united := resource_ranges.canonical(found))
    ]
    whole += [Resource(name, 0, (), tuple(sorted(found)), role, more) for (name, role, more), found in items.items()]
    return tuple(sorted(whole, key=key_of))


def json_of(entry: Resource, form: Format = "old") -> dict[str, Any]:
    """Mesos' `Resource` object, with its reservations in the format `form`."""
    if entry.ranges:
        value: dict[str, Any] = {"type": "RANGES", "ranges": resource_text.ranges_json(entry.ranges)}
    elif entry.items:
        value = {"type": "SET", "set": {"item": list(entry.items)}}
    else:
        value = {"type": "SCALAR", "scalar": {"value": resource_text.scalar_json(entry.scalar)}}
    if entry.details is None and form == "old" and entry.role != REVOCABLE:
        return {"name": entry.name, **value, "role": entry.role}
    return {"name": entry.name, **value, **write_details(entry.role, entry.details, form)}


def text_with_unit(entry: Resource, rounded: bool) -> str:
    """The entry's text form, in which a size has its unit: `mem:4GiB`."""
    if entry.ranges or entry.items:
        return str(entry)
    head = str(entry).rpartition(":")[0]
    return f"{head}:{resource_text.amount_text(entry.name, entry.scalar, rounded=rounded)}"
