"""Resource accounting for one agent: its total, each client's allocation, and the free resources.

While nothing is allocated, `free` is the same object as `total`, and an offer of everything reuses the `free` object:
making such an offer copies nothing.
"""

from __future__ import annotations

from operator import add, sub
from typing import TypeAlias

from ...protocol.errors import InternalError
from ...protocol.ids import AgentId
from ...protocol.resources.bundle import Attributes, Resources
from ...protocol.resources.bundle import total as sum_of
from ...protocol.resources.details import REVOCABLE
from .nodes import RoleMember
from .vectors import Kinds, Vector

Bundle: TypeAlias = tuple[Resources, Vector]

NOTHING = Resources()


class AgentPool:
    """The resources of one agent. `free` and `taken` add up to `total`. If they cannot, because the agent shrank or its
    reports overlap, `is_short` is set and `free` is the part of `total` that is not in `taken`."""

    __slots__ = (
        "_kinds",
        "active",
        "agent_id",
        "attributes",
        "free",
        "free_vector",
        "is_plain",
        "is_short",
        "revocable",
        "taken",
        "total",
        "total_vector",
        "version",
    )

    def __init__(self, agent_id: AgentId, total: Resources, attributes: Attributes, kinds: Kinds) -> None:
        self._kinds = kinds
        self.agent_id = agent_id
        self.attributes = attributes
        self.active = True
        self.version = 0
        """Counts changes of `free`."""
        self.taken: dict[RoleMember, Bundle] = {}
        self.total = self.free = total
        self.total_vector = self.free_vector = kinds.vector(total)
        self.is_plain = _is_plain(total)
        """True if nothing is reserved, so that every role may use the free resources."""
        self.is_short = False
        self.revocable = NOTHING
        """The part of `total` that is lent."""

    def offerable(self, client: RoleMember) -> Bundle:
        """The free resources that `client` may use: unreserved, or reserved for its role or an ancestor. A shared
        volume is never allocated: the master adds it to the offers."""
        if self.is_plain:
            return self.free, self.free_vector
        entries = self.free.entries
        kept = tuple(entry for entry in entries if entry.role in client.scopes and not entry.is_shared)
        if len(kept) == len(entries):
            return self.free, self.free_vector
        resources = Resources(kept)
        return resources, self._kinds.vector(resources)

    def unreserved_vector(self) -> Vector:
        """The free, unreserved scalars."""
        return self._kinds.vector(self.free.unreserved())

    def split(self) -> tuple[str, Bundle, Bundle] | None:
        """(role, unreserved, reserved): the two parts of the free resources, if exactly one role has a reservation in
        them. None otherwise, or if any are revocable or shared."""
        role, unreserved, reserved = "", [], []
        for entry in self.free.entries:
            if entry.details is not None and entry.is_shared:
                return None
            if entry.role == "*":
                unreserved.append(entry)
            elif entry.role == role or not (role or entry.role == REVOCABLE):
                role = entry.role
                reserved.append(entry)
            else:
                return None
        if not role:
            return None
        resources = Resources(tuple(reserved))
        vector = self._kinds.vector(resources)
        return role, (Resources(tuple(unreserved)), tuple(map(sub, self.free_vector, vector))), (resources, vector)

    def take_part(self, client: RoleMember, part: Bundle, rest: Bundle) -> None:
        """Allocate `part` to `client`. `part` and `rest` must add up to the free resources."""
        self.free, self.free_vector = rest
        self.version += 1
        self._hold(client, *part)

    def take_all(self, client: RoleMember) -> Bundle:
        """Allocate all free resources to `client`, and return them."""
        bundle = (self.free, self.free_vector)
        self.free, self.free_vector = NOTHING, self._kinds.zero
        self.version += 1
        if client in self.taken:
            self._hold(client, *bundle)
        else:
            self.taken[client] = bundle
            client.holds += 1
        return bundle

    def take(self, client: RoleMember, resources: Resources, vector: Vector) -> None:
        """Allocate `resources`, which must be free, to `client`."""
        if resources is self.free:
            self.take_all(client)
        else:
            rest = self.free - resources, tuple(map(sub, self.free_vector, vector))
            self.take_part(client, (resources, vector), rest)

    def use(self, client: RoleMember, resources: Resources) -> Vector:
        """Record that `client` uses `resources`, whether or not they were free. Returns their scalars."""
        vector = self._kinds.vector(resources)
        self._hold(client, resources, vector)
        if not self.is_short and self.free.contains(resources):
            self.free = self.free - resources
            self.free_vector = tuple(map(sub, self.free_vector, vector))
            self.version += 1
        else:
            self.is_short = True
            self._reckon()
        return vector

    def give_back(self, client: RoleMember, resources: Resources) -> Vector:
        """Release `resources` from `client`. Returns the released scalars.

        Raises InternalError if the client did not hold them: the master's accounting differs from ours.
        """
        held = self.taken.get(client)
        if held is None:
            raise self._never_given(client, resources, NOTHING)
        if resources == held[0]:
            vector = held[1]
            del self.taken[client]
            client.holds -= 1
        else:
            vector = self._kinds.vector(resources)
            rest = tuple(map(sub, held[1], vector))
            if min(rest) < 0 or not (self.is_short or held[0].contains(resources)):
                raise self._never_given(client, resources, held[0])
            left = without(held[0], resources)
            if left or any(rest):
                self.taken[client] = (left, rest)
            else:
                del self.taken[client]
                client.holds -= 1
        if self.is_short or not self.taken:
            self._reckon()
        else:
            self.free = self.free + resources
            self.free_vector = tuple(map(add, self.free_vector, vector))
            self.version += 1
        return vector

    def release(self) -> dict[RoleMember, Bundle]:
        """Release all allocations. Returns what each client held."""
        taken, self.taken = self.taken, {}
        for client in taken:
            client.holds -= 1
        self._reckon()
        return taken

    def resize(self, total: Resources, attributes: Attributes) -> None:
        """Set the agent's total resources and its attributes."""
        self.total = total
        self.attributes = attributes
        self.is_plain = _is_plain(total)
        self.remeasure()
        if self.taken and not self.is_short:
            self.is_short = not total.contains(sum_of(resources for resources, _ in self.taken.values()))
        self._reckon()

    def remeasure(self) -> None:
        """Rebuild all vectors, after new scalar kinds appeared or the total changed."""
        vector = self._kinds.vector
        self.total_vector = vector(self.total)
        self.free_vector = vector(self.free)
        self.taken = {client: (resources, vector(resources)) for client, (resources, _) in self.taken.items()}

    def _hold(self, client: RoleMember, resources: Resources, vector: Vector) -> None:
        held = self.taken.get(client)
        if held is None:
            self.taken[client] = (resources, vector)
            client.holds += 1
        else:
            self.taken[client] = (held[0] + resources, tuple(map(add, held[1], vector)))

    def _never_given(self, client: RoleMember, resources: Resources, held: Resources) -> InternalError:
        return InternalError(
            f"{client.framework_id} gives back {resources} of {self.agent_id} in {client.role}, "
            f"where it holds {held or 'nothing'}"
        )

    def _reckon(self) -> None:
        """Recompute the free resources from `total` and `taken`."""
        self.version += 1
        if self.taken:
            left = self.total
            for resources, _ in self.taken.values():
                left = without(left, resources)
            self.free, self.free_vector = left, self._kinds.vector(left)
        else:
            self.is_short = False
            self.free, self.free_vector = self.total, self.total_vector


def without(left: Resources, gone: Resources) -> Resources:
    """`left` minus `gone`, ignoring the parts of `gone` that are not in `left`."""
    return left.without(gone)


def _is_plain(total: Resources) -> bool:
    return all(entry.role == "*" for entry in total.entries)
