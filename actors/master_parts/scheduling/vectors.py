"""Resource vectors: the scalars of a bundle as a tuple of integers, used to compute shares."""

from collections.abc import Iterable
from operator import ge

from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.details import REVOCABLE

type Vector = tuple[int, ...]
"""Thousandths of each scalar kind over all roles, in the order of `Kinds.index`."""

FIRST_SPECIAL_INDEX = 3
"""The index in a resource vector at which GPUs and the like begin, after cpus, mem and disk."""
MAX_SCALAR_KINDS = 64
"""Limit on scalar kinds that count towards shares. Kinds that appear later are offered, but not counted."""


def contains(vector: Iterable[int], part: Iterable[int]) -> bool:
    """Whether `vector` has at least `part` of every kind."""
    return all(map(ge, vector, part))


def count_fitting(vector: Vector, shape: Vector, most: int) -> int:
    """How many times `shape` fits in `vector`, up to `most`."""
    for amount, needed in zip(vector, shape, strict=True):
        if needed:
            most = min(most, amount // needed)
    return max(0, most)


class Kinds:
    """A mapping from the kinds of scalar resource, such as cpus and mem, to their indexes in a resource vector."""

    def __init__(self) -> None:
        self.index = {"cpus": 0, "mem": 1, "disk": 2}
        self.lent: dict[int, int] = {}
        """The index of each revocable kind -> the index of the regular one."""
        self.zero: Vector = (0, 0, 0)

    def learn(self, resources: Resources) -> bool:
        """Register new scalar kinds. Returns whether there were any, in which case older vectors are too short."""
        known = len(self.index)
        for entry in resources.entries:
            if entry.scalar and entry.kind_name not in self.index and len(self.index) < MAX_SCALAR_KINDS:
                if entry.role == REVOCABLE:
                    self.lent[len(self.index)] = self.index[entry.name]
                self.index[entry.kind_name] = len(self.index)
        self.zero = (0,) * len(self.index)
        return len(self.index) > known

    def name_of(self, resource_index: int) -> str:
        return list(self.index)[resource_index]

    def index_of(self, entry: Resource) -> int | None:
        """The entry's index in a vector; None if it is not a scalar that counts."""
        return self.index.get(entry.kind_name) if entry.scalar else None

    def vector(self, resources: Resources) -> Vector:
        amounts = [0] * len(self.index)
        for entry in resources.entries:
            if entry.scalar:
                resource_index = self.index.get(entry.name if entry.role == "*" else entry.kind_name)
                if resource_index is not None:
                    amounts[resource_index] += entry.scalar
        return tuple(amounts)
