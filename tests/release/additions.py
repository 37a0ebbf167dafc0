"""Finds what is new against a frozen release, and would reach that release although it cannot read it."""

import inspect
import re
from collections.abc import Collection, Iterable
from typing import Any

import msgspec

from tests.release.promises import OPTIONAL, Interface, owner_of, reachable, without_defaults

GUARDED: dict[str, str] = {
    "job_client.OutputPlan items {str: [{str: str}]}": "test_a_table_waits_for_the_end_of_an_upgrade",
}
"""The lines of `new_values` for this release, each with the test which shows that the previous release never gets that
value. `ADDITIONS` cannot hold a value back, so a new field is usually simpler."""


def new_values(frozen: Interface, now: Interface, additions: Collection[str]) -> set[str]:
    """A line for each new type or enum value of an old field, except for the classes among `additions`."""
    lines = set()
    shapes = without_defaults(now)
    for owner, member in frozen.keys() & now.keys():
        for shape in shapes[owner, member] - frozen[owner, member] - {OPTIONAL}:
            if set(re.findall(r"[\w']+", shape)).isdisjoint(additions):
                lines.add(f"{owner} {member} {shape}")
    return lines


def unhandled_additions(frozen: Interface, stored: Iterable[Any], additions: Collection[str]) -> list[str]:
    """A line for each new class or field in `stored` that is not held back, and for each needless addition."""
    faults = []
    needed = set()
    for kind in reachable(*stored):
        owner = owner_of(kind.cls)
        if (owner, "-") not in frozen:
            needed.add(kind.cls.__name__)
            continue

        for field in kind.fields:
            if (owner, field.encode_name) not in frozen:
                name = f"{_find_declarer(kind.cls, field.name).__name__}.{field.name}"
                needed.add(name)
                if error := _default_error(kind.cls, field.name):
                    faults.append(f"{name} {error}")

    faults += [f"{name} is missing from ADDITIONS" for name in needed.difference(additions)]
    faults += [f"{name} is not both new and stored; take it out of ADDITIONS" for name in set(additions) - needed]
    return sorted(set(faults))


def _find_declarer(cls: type, field: str) -> type:
    return next((base for base in reversed(cls.__mro__) if field in inspect.get_annotations(base)), cls)


def _default_error(cls: Any, name: str) -> str | None:
    """Why the previous release would refuse even a value in which nobody has set the new field, or None."""
    if not issubclass(cls, msgspec.Struct):
        return "makes a longer tuple, which the previous release refuses; store it elsewhere"

    config = cls.__struct_config__
    defaults = {field.name: field.default for field in msgspec.structs.fields(cls)}
    if config.forbid_unknown_fields and not config.omit_defaults and defaults[name] is not msgspec.UNSET:
        return "needs the default msgspec.UNSET, or it is always written and the previous release refuses it"
    return None
