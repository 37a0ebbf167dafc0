"""Finds the variables of a script that share an object, as a list of cities and a dict by city do.

Pickled one by one, each would get a copy of that object. So they are pickled together, as a **group**.
"""

import gc
import os
import sys
from collections import deque
from collections.abc import Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from mesos_actor.features.workers.shell.lazy_imports import is_copied
from mesos_actor.features.workers.shell.modules import is_own_module
from mesos_actor.features.workers.shell.namespace import Place
from mesos_actor.features.workers.values import SCALARS, Manifest, Parcel

MAX_SEARCHED = 1_000_000
"""Limit on the objects inside one variable among which shared ones are sought."""
_CHANGEABLE = (list, dict, set, bytearray, deque)
_OF_LIBRARIES = frozenset({"object", "ndarray", "Tensor", "Parameter", "Random", "Generator", "RandomState"})
"""The other classes whose identity matters. Libraries share much that never changes, such as the dtype of arrays."""


class Datum(NamedTuple):
    """A variable that is no definition, with its own pickle."""

    place: Place
    value: Any
    parcel: Parcel


class _Known(NamedTuple):
    """What was found out about a variable. `value` keeps a small one alive, so that its id is not used again."""

    identity: int
    value: Any
    serial: bytes
    manifest: Manifest | None = None
    objects: frozenset[int] = frozenset()


class Sharing:
    """The memory of one script's variables from call to call. A group stays one, also for a call that uses only one of
    its members: otherwise a worker would load that member again, and lose what calls have done to it.
    """

    def __init__(self) -> None:
        self._known: dict[Place, _Known] = {}
        self._groups: dict[Place, tuple[Place, ...]] = {}

    def partners_of(self, place: Place) -> tuple[Place, ...]:
        """Return the last group of a variable."""
        return self._groups.get(place, ())

    def serial_of(self, datum: Datum) -> bytes:
        """Return bytes that change when the variable gets a new object, as when a notebook's cell runs again."""
        return b"" if type(datum.value) in SCALARS else self._recall(datum).serial

    def _recall(self, datum: Datum) -> _Known:
        known = self._known.get(datum.place)
        if known is None or known.identity != id(datum.value):
            kept = None if datum.parcel.blocks else datum.value
            known = self._known[datum.place] = _Known(id(datum.value), kept, os.urandom(4))
        return known

    def _objects_of(self, datum: Datum) -> frozenset[int]:
        known = self._recall(datum)
        if known.manifest != datum.parcel.manifest:
            known = known._replace(manifest=datum.parcel.manifest, objects=_objects_in(datum.value))
            self._known[datum.place] = known
        return known.objects

    def group(self, data: Sequence[Datum]) -> list[list[Datum]]:
        """Split the variables into groups, each in a fixed order."""
        groups: list[tuple[list[Datum], frozenset[int]]] = []
        alone = [[datum] for datum in data if not is_copied(datum.value)]
        candidates = [datum for datum in data if is_copied(datum.value)]
        for datum in candidates:
            members = [datum]
            objects = self._objects_of(datum) if len(candidates) > 1 else frozenset()
            for other in [other for other in groups if not objects.isdisjoint(other[1])]:
                groups = [kept for kept in groups if kept is not other]
                members += other[0]
                objects |= other[1]
            groups.append((members, objects))

        found = alone + [sorted(members, key=lambda member: repr(member.place)) for members, _ in groups]
        for members in found:
            places = tuple(member.place for member in members)
            self._groups |= dict.fromkeys(places, places if len(places) > 1 else ())
        return found


@lru_cache(1_024)
def _is_own(module: str) -> bool:
    return module == "__main__" or is_own_module(sys.modules.get(module))


def _objects_in(value: Any) -> frozenset[int]:
    """Return the ids of a value and of the objects inside it whose identity matters."""
    found = set() if isinstance(value, tuple | frozenset) else {id(value)}
    seen = {id(value)}
    level = [value]
    while level and len(seen) < MAX_SEARCHED:
        inner = [part for part in gc.get_referents(*level) if type(part) not in SCALARS]
        level = list({id(part): part for part in inner if id(part) not in seen and is_copied(part)}.values())
        seen.update(map(id, level))
        found.update(id(part) for part in level if _has_identity(part))
    return frozenset(found)


def _has_identity(value: Any) -> bool:
    kind = type(value)
    return isinstance(value, _CHANGEABLE) or kind.__name__ in _OF_LIBRARIES or _is_own(kind.__module__)
