"""Exact resource arithmetic: scalars in thousandths, ranges of integers, sets of names, each reserved for a role.

A scalar is a whole number of thousandths of its unit, as Mesos compares them (src/common/values.cpp: fixed point with
three decimals), so sums never drift: `cpus` in millicpus; `mem` and `disk` in thousandths of a MB, where a MB is a
mebibyte, as in Mesos. `role` `*` means unreserved. Nothing here is a float.

A task states its resources in one of two ways: with the roles exactly as they were offered, which is what the master
checks with `contains`; or all with `*`, which `take` turns into the former on the framework's side.

Parsing and formatting are in `text.py`, ranges in `ranges.py`, attributes (re-exported here) in `attributes.py`.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import groupby
from operator import attrgetter
from typing import Any, Self

import msgspec

from mesos_actor.protocol.errors import InvalidInput, LocalError
from mesos_actor.protocol.ids import role_error
from mesos_actor.protocol.resources import ranges as resource_ranges
from mesos_actor.protocol.resources import text as resource_text
from mesos_actor.protocol.resources.attributes import Attribute, Attributes
from mesos_actor.protocol.resources.details import REVOCABLE, Details
from mesos_actor.protocol.resources.details_json import read_details
from mesos_actor.protocol.resources.entry import (
    MAX_ITEMS,
    MAX_SCALAR_MILLI,
    MILLI,
    Resource,
    common,
    holds,
    joined,
    json_of,
    key_of,
    kind_of,
    merged,
    reduced,
    reserved_first,
    summed,
    text_with_unit,
)
from mesos_actor.protocol.resources.text import Amount, Parsed

__all__ = [
    "MAX_ENTRIES",
    "MAX_SCALAR_MILLI",
    "MIB",
    "MILLI",
    "Amount",
    "Attribute",
    "Attributes",
    "Resource",
    "Resources",
    "total",
]

MIB = 1 << 20
"""The bytes in a mebibyte."""
MAX_ENTRIES = 1_000
"""The maximum number of entries in an untrusted bundle."""
FEW_ENTRIES = 4
"""The most entries of a bundle to which only per-entry limits apply. A larger bundle may hold at most MAX_ITEMS in
total.
"""
_SHOWN_CHARS = 300
_DETAILS_OF = attrgetter("details")


class Resources(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A bundle of resources. `entries` are non-empty, and unique and sorted by (name, role, details, kind). The
    kinds are scalar, ranges and set, in that order.

    A received bundle may violate this, so check `error()` before computing with it. A received bundle has one kind per
    name; only sums over several agents can have more.

    Example:
        wanted = Resources.of(cpus=1, mem="2GiB")
        share = offer.resources.take(wanted)
        if share is not None:
            rest = offer.resources - share
    """

    entries: tuple[Resource, ...] = ()
    """One for each name, role and set of details."""

    def __bool__(self) -> bool:
        return bool(self.entries)

    def __iter__(self) -> Iterator[Resource]:
        return iter(self.entries)

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing of any resource."""
        return not self.entries

    @property
    def has_details(self) -> bool:
        """Whether there is a dynamic reservation, a volume or an additional disk."""
        return any(map(_DETAILS_OF, self.entries))

    # -- made from what people write

    @classmethod
    def of(
        cls,
        *,
        cpus: Amount = 0,
        mem: Amount = 0,
        disk: Amount = 0,
        gpus: Amount = 0,
        role: str = "*",
        **others: Amount,
    ) -> Self:
        """Return a bundle of these amounts. Each is a number, or a text as `parse` reads it.

        Example:
            Resources.of(cpus="0.5", mem="1GiB", ports="[31000-31001]")

        Args:
            cpus: Cores; may be a fraction.
            mem: Memory in MiB, or a text with a unit.
            disk: Disk space in MiB, or a text with a unit.
            gpus: Whole GPUs.
            role: The role for which all of them are reserved; `*`: none.
            others: Further resources by name.

        Raises:
            InvalidInput: An amount is no number, is negative, or has more than three decimals.
        """
        usual = {"cpus": cpus, "mem": mem, "disk": disk, "gpus": gpus}
        amounts = {name: amount for name, amount in usual.items() if type(amount) is not int or amount} | others
        for name in others:
            if problem := resource_text.name_error(name):
                raise resource_text.invalid("resources", name, problem, "use a plain name")
        return cls._checked((_entry(resource_text.parse_amount(name, role, n), role) for name, n in amounts.items()))

    @classmethod
    def parse(cls, text: str, default_role: str = "*") -> Self:
        """Parse `cpus:4;mem:8GiB;disk(ads):1000;ports:[31000-32000];names:{a,b}`, or JSON if `text` begins with `[`.

        Entries without a role get `default_role`. Repeated amounts are added and zero amounts dropped, as in Mesos.
        Raises InvalidInput.
        """
        if text.lstrip().startswith("["):
            return cls.from_json(resource_text.json_of(text, "resources"), default_role)
        return cls._checked(_entry(parsed, default_role) for parsed in resource_text.parse_resources_text(text))

    @classmethod
    def from_json(cls, value: object, default_role: str = "*") -> Self:
        """From a decoded list of Mesos' `Resource` objects. Raises InvalidInput.

        Args:
            value: The list, as `json.loads` returns it.
            default_role: The role of the entries that name none.
        """
        if not isinstance(value, list | tuple):
            raise resource_text.invalid("resources", value, "is not a list", 'write [{"name": ...}, ...]')
        return cls._checked(_json_entry(entry, default_role) for entry in value)

    @classmethod
    def _checked(cls, entries: Iterable[Resource]) -> Self:
        return cls(tuple(entries)).normalized()

    def __str__(self) -> str:
        """The canonical text form; `parse` of it gives the same bundle, unless operations made a part of it."""
        return ";".join(map(str, self.entries))

    def with_units(self, rounded: bool = False) -> str:
        """Return the text form for people, in which each size has its unit. `parse` reads it too.

        Example:
            assert Resources.of(cpus=2, mem=4096).with_units() == "cpus:2;mem:4GiB"

        Args:
            rounded: Whether a size may be rounded to two decimals of a larger unit.
        """
        return ";".join(text_with_unit(entry, rounded) for entry in self.entries)

    def brief(self) -> str:
        """The text form, cut for an error message."""
        text = self.with_units()
        return text if len(text) <= _SHOWN_CHARS else f"{text[:_SHOWN_CHARS]}..."

    def to_json(self) -> list[dict[str, Any]]:
        """Mesos' `Resource` objects, ready for any JSON encoder; scalars are exact decimals up to MAX_SCALAR_MILLI."""
        return [json_of(entry) for entry in self.entries]

    # -- judged

    def error(self) -> str | None:
        """Validate an untrusted bundle. Returns the error, or None if it is canonical; never raises."""
        entries = self.entries
        if len(entries) > MAX_ENTRIES:
            return f"Too many resources: {len(entries)}; at most {MAX_ENTRIES} are accepted"
        if len(entries) > FEW_ENTRIES and (parts := sum(len(e.ranges) + len(e.items) for e in entries)) > MAX_ITEMS:
            return f"Too many ranges and items of resources: {parts}; at most {MAX_ITEMS} are accepted"
        previous: Resource | None = None
        for entry in entries:
            if problem := entry.error():
                return problem
            if previous is not None and previous.name >= entry.name:
                if key_of(previous)[:3] > key_of(entry)[:3]:
                    return f"Resource '{entry}' is out of order: sort by name and role"
                if kind_of(previous) != kind_of(entry):
                    return f"Resources with the same name ('{entry.name}') but different types are not allowed"
                if previous.role == entry.role and previous.details == entry.details:
                    return f"Resource '{entry.name}' is given twice for the role '{entry.role}'"
            previous = entry
        return None

    def normalized(self) -> Self:
        """The canonical form of a bundle made by hand: sorted, amounts of the same thing added, empty ones dropped.

        Raises InvalidInput when no canonical form exists: negative amounts, bad names, inverted ranges.
        """
        for entry in self.entries:
            for begin, end in entry.ranges:
                if begin > end:
                    raise InvalidInput(f"resources: {entry.name}: the range [{begin}-{end}] ends before it begins")
            if entry.scalar < 0:
                raise InvalidInput(f"resources: {entry.name}: {entry} is negative; give zero or more")
        canonical = type(self)(summed(self.entries))
        if problem := canonical.error():
            raise InvalidInput(f"resources: {problem}")
        return canonical

    # -- arithmetic

    def __add__(self, other: Resources) -> Resources:
        """The sum. Ranges and sets form a union, so adding existing items changes nothing, as in Mesos."""
        left = self.entries
        right = other.entries
        if not right:
            return self
        if not left:
            return other
        if len(left) == len(right):
            added = []
            for x, y in zip(left, right, strict=True):
                name = x.name
                role = x.role
                amount = x.scalar
                more = y.scalar
                if name != y.name or role != y.role or x.details != y.details:
                    break
                if amount and more:
                    added.append(Resource(name, amount + more, (), (), role, x.details))
                elif amount or more or kind_of(x) != kind_of(y):
                    break
                else:
                    added.append(joined(x, y))
            else:
                return Resources(tuple(added))
        return Resources(merged(left, right))

    def __sub__(self, other: Resources) -> Resources:
        """What is left when `other` is taken away. Raises LocalError when it is not contained."""
        if not other.entries:
            return self
        rest: list[Resource] = []
        remaining = iter(self.entries)
        for taken in other.entries:
            name = taken.name
            role = taken.role
            amount = taken.scalar
            for entry in remaining:
                if entry.name == name and entry.role == role and entry.details == taken.details:
                    if amount:
                        left = entry.scalar - amount
                        if left > 0:
                            rest.append(Resource(name, left, (), (), role, entry.details))
                            break
                        if left == 0:
                            break
                        if entry.scalar:
                            raise _not_contained(self, other)
                    elif not entry.scalar and kind_of(entry) == kind_of(taken):
                        if not holds(entry, taken):
                            raise _not_contained(self, other)
                        if entry != taken:
                            rest.append(reduced(entry, taken))
                        break
                rest.append(entry)
            else:
                raise _not_contained(self, other)
        rest.extend(remaining)
        return Resources(tuple(rest))

    def contains(self, other: Resources) -> bool:
        """Whether `other` can be taken away: each entry is covered by one of the same name, role and details."""
        remaining = iter(self.entries)
        for wanted in other.entries:
            name = wanted.name
            role = wanted.role
            amount = wanted.scalar
            for entry in remaining:
                if entry.name == name and entry.role == role and entry.details == wanted.details:
                    if amount:
                        if entry.scalar >= amount:
                            break
                        if entry.scalar:
                            return False
                    elif not entry.scalar and kind_of(entry) == kind_of(wanted):
                        if not holds(entry, wanted):
                            return False
                        break
            else:
                return False
        return True

    def without(self, gone: Resources) -> Resources:
        """These resources minus `gone`, ignoring the parts of `gone` that are not among them."""
        if self.contains(gone):
            return self - gone
        here = {key_of(entry): entry for entry in self.entries}
        return self - Resources(
            summed(common(here[key], removed) for removed in gone if (key := key_of(removed)) in here)
        )

    # -- looked at

    def scalar(self, name: str, role: str | None = None) -> int:
        """Thousandths of `name` for `role`, or over all roles when it is None; 0 when there is none."""
        amount = 0
        for entry in self.entries:
            if entry.name == name and (role is None or entry.role == role):
                amount += entry.scalar
        return amount

    def scalars(self) -> dict[str, int]:
        """Name -> thousandths over all roles, for scalars alone."""
        amounts: dict[str, int] = {}
        for entry in self.entries:
            if entry.scalar:
                amounts[entry.name] = amounts.get(entry.name, 0) + entry.scalar
        return amounts

    def ranges(self, name: str, role: str | None = None) -> tuple[tuple[int, int], ...]:
        """The ranges of `name` for `role`, or over all roles when it is None."""
        found: tuple[tuple[int, int], ...] = ()
        for entry in self.entries:
            if entry.name == name and (role is None or entry.role == role):
                found = resource_ranges.union(found, entry.ranges)
        return found

    def millicpus(self) -> int:
        """The cpus of all roles, in thousandths."""
        return self.scalar("cpus")

    def mem_bytes(self) -> int:
        """Memory over all roles in bytes, rounded down."""
        return self.scalar("mem") * MIB // MILLI

    def disk_bytes(self) -> int:
        """Disk over all roles in bytes, rounded down."""
        return self.scalar("disk") * MIB // MILLI

    def names(self) -> frozenset[str]:
        """The names of the resources, such as `cpus`."""
        return frozenset(entry.name for entry in self.entries)

    def roles(self) -> frozenset[str]:
        """The roles that have reservations, and `*` if anything is unreserved."""
        return frozenset([entry.role for entry in self.entries])

    # -- divided by role

    def for_role(self, role: str) -> Resources:
        """The resources that `role` may be offered: unreserved, or reserved for it or an ancestor (`eng` for
        `eng/web`). (Mesos: src/common/resources.cpp `isAllocatableTo`)"""
        kept = tuple(e for e in self.entries if e.role == "*" or e.role == role or role.startswith(f"{e.role}/"))
        return self if len(kept) == len(self.entries) else Resources(kept)

    def unreserved(self) -> Resources:
        """The part that is reserved for no role."""
        kept = tuple(entry for entry in self.entries if entry.role == "*")
        return self if len(kept) == len(self.entries) else Resources(kept)

    def reserved(self, role: str | None = None) -> Resources:
        """The resources reserved for exactly `role`, or for any role if it is None."""
        return Resources(tuple([e for e in self.entries if e.role != "*" and (role is None or e.role == role)]))

    def revocable(self) -> Resources:
        """The revocable entries."""
        return self.reserved(REVOCABLE)

    def as_revocable(self, names: tuple[str, ...] = ("cpus", "mem")) -> Resources:
        """The same amounts, with the unreserved ones of `names` as revocable ones."""
        lent = Resources(tuple(entry for entry in self.entries if entry.role == "*" and entry.name in names))
        return self - lent + Resources(tuple(Resource(entry.name, entry.scalar, role=REVOCABLE) for entry in lent))

    def without_details(self) -> Resources:
        """The amounts by name and role: volumes, disks and dynamic reservations are added to their kind."""
        if not self.has_details:
            return self
        return Resources(summed(Resource(e.name, e.scalar, e.ranges, e.items, e.role) for e in self.entries))

    def volumes(self, volume_id: str = "") -> Resources:
        """The persistent volumes, or those with this id. Empty if there are none.

        Args:
            volume_id: The id of one volume. Empty: all.
        """
        return Resources(tuple(e for e in self.entries if e.volume_id and volume_id in ("", e.volume_id)))

    # -- fitted

    def take(self, amounts: Resources) -> Resources | None:
        """Select the entries of this bundle that cover `amounts`. Returns None if there is not enough.

        If all of `amounts` is for `*`, reserved entries are used first (deepest role first), then unreserved ones,
        but never a volume, an additional disk or revocable resources. If any amount has a role or details, `amounts` is
        taken exactly.
        """
        if all(entry.role == "*" for entry in self.entries) or any(e.role != "*" or e.details for e in amounts.entries):
            return amounts if self.contains(amounts) else None
        chosen: list[Resource] = []
        for wanted in amounts.entries:
            kind = kind_of(wanted)
            candidates = [e for e in self.entries if e.name == wanted.name and kind_of(e) == kind and e.is_general]
            picked = _picked(wanted, sorted((e for e in candidates if e.role != REVOCABLE), key=reserved_first))
            if picked is None:
                return None
            chosen.extend(picked)
        return Resources(tuple(sorted(chosen, key=key_of)))

    def take_numbers(self, name: str, count: int) -> Resources | None:
        """`count` numbers of the ranges `name` (say, ports), reserved ones first, lowest first; None when too few."""
        chosen: list[Resource] = []
        for entry in sorted((e for e in self.entries if e.name == name and e.ranges), key=reserved_first):
            here = min(count, resource_ranges.size(entry.ranges))
            if here > 0:
                picked = resource_ranges.lowest(entry.ranges, here)
                assert picked, "an entry has as many numbers as its size says"
                chosen.append(Resource(name, 0, picked, (), entry.role, entry.details))
                count -= here
        return None if count > 0 else Resources(tuple(sorted(chosen, key=key_of)))


def total(bundles: Iterable[Resources]) -> Resources:
    """The sum of `bundles`, in one pass. Consecutive equal bundles are multiplied."""
    entries: list[Resource] = []
    for bundle, equal in groupby(bundles):
        count = len(list(equal))
        if count == 1:
            entries += bundle.entries
        else:
            entries += [
                Resource(e.name, e.scalar * count, e.ranges, e.items, e.role, e.details) for e in bundle.entries
            ]
    return Resources(summed(entries) if entries else ())


MAX_SHARED_ENTRIES = 1_024
"""Limit on the entries that `shared` remembers; the least recently used is evicted."""


def port_resources(numbers: Iterable[int]) -> Resources:
    """The ports with these numbers, reserved for no role."""
    ports = resource_ranges.canonical((number, number) for number in numbers)
    return Resources((Resource("ports", ranges=ports),) if ports else ())


def shared(bundle: Resources) -> Resources:
    """Return an equal bundle whose small entries are shared with earlier results, to save memory."""
    return Resources(tuple([e if e.items or len(e.ranges) > 1 else _first_equal(e) for e in bundle.entries]))


@lru_cache(MAX_SHARED_ENTRIES)
def _first_equal(entry: Resource) -> Resource:
    return entry


def _picked(wanted: Resource, candidates: Sequence[Resource]) -> list[Resource] | None:
    """Parts of `candidates`, in their order, that together are `wanted`; None when they do not suffice."""
    missing = Resources((Resource(wanted.name, wanted.scalar, wanted.ranges, wanted.items),))
    chosen: list[Resource] = []
    for candidate in candidates:
        if not missing:
            break
        want = missing.entries[0]
        part = common(want, candidate)
        if part.scalar or part.ranges or part.items:
            missing = missing - Resources((part,))
            chosen.append(Resource(part.name, part.scalar, part.ranges, part.items, candidate.role, candidate.details))
    return None if missing else chosen


def _not_contained(left: Resources, right: Resources) -> LocalError:
    return LocalError(f"cannot take {right.brief()} out of {left.brief()}: not contained")


def _entry(parsed: Parsed, default_role: str, details: Details | None = None) -> Resource:
    role = default_role if parsed.role is None else parsed.role
    scalar = parsed.scalar or 0
    if role != REVOCABLE and (problem := role_error(role)):
        raise resource_text.invalid(f"resources: {parsed.name}", role, "is not a role", problem)
    if parsed.disk is not None:
        is_mount = parsed.disk[0] == "mount"
        details = Details(root=parsed.disk[1], is_mount=is_mount, size_milli=scalar * is_mount)
    return Resource(parsed.name, scalar, parsed.ranges, parsed.items, role, details)


def _json_entry(value: Any, default_role: str) -> Resource:
    parsed = resource_text.parse_json_entry(value, "resources")
    role, details = read_details(value, parsed.scalar or 0)
    return _entry(parsed._replace(role=role), default_role, details)


class Remainder:
    """A counter of the `resources` that are left after each successful `try_subtract` of the valid bundle `usual`. A
    launch of many tasks of one size is subtracted by counting them.
    """

    __slots__ = ("_fitting_count", "_resources", "_taken", "_usual")

    def __init__(self, resources: Resources, usual: Resources) -> None:
        self._resources = resources
        self._usual = usual
        self._taken = 0
        amounts = {(e.name, e.role, e.details): e.scalar for e in resources.entries if e.scalar}
        counts = [e.scalar and amounts.get((e.name, e.role, e.details), 0) // e.scalar for e in usual.entries]
        self._fitting_count = min(counts, default=0)

    def try_subtract(self, wanted: Resources) -> bool:
        """Subtract `wanted` if it is the usual bundle, has only scalars, and fits. Returns whether it did."""
        if self._taken < self._fitting_count and wanted == self._usual:
            self._taken += 1
            return True
        return False

    def left(self) -> Resources:
        """The resources that are left."""
        return self._resources - total([self._usual] * self._taken)
