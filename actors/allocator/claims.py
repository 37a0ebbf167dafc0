"""Claims, and the cutting of offers.

A **claim** keeps resources of one agent for one client as they become free. The master makes claims when it preempts
tasks, and for a framework that has waited too long (sharing/preemption.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import sub

from msgspec.structs import replace

from ...protocol.resources.bundle import Resource, Resources
from .agent_pool import AgentPool, Bundle
from .nodes import RoleMember
from .vectors import Kinds, Vector


class Claim:
    """Resources that are kept for `client` on one agent, until it has launched tasks on them."""

    __slots__ = ("client", "is_weak", "vector")

    def __init__(self, client: RoleMember, vector: Vector, is_weak: bool) -> None:
        self.client = client
        self.vector = vector
        self.is_weak = is_weak
        """Whether it yields to roles that are below their guarantee."""

    def binds(self, client: RoleMember) -> bool:
        """Whether the claimed resources are kept from `client`."""
        if client is self.client:
            return False
        return not (self.is_weak and client.account is not None and any(one.is_owed() for one in client.account.chain))

    def beside(self, pool: AgentPool, bundle: Bundle, kinds: Kinds) -> Bundle:
        """The part of `bundle` that leaves the claim's client its part of the free resources that it may use. Other
        roles' reservations serve no claim, and so are neither counted nor cut."""
        spare = tuple(map(sub, pool.offerable(self.client)[1], self.vector))
        if pool.is_plain and not bundle[0].has_details:
            return trimmed(bundle, spare, kinds)
        common = tuple(entry for entry in bundle[0].entries if entry.role in self.client.scopes)
        uncut = kinds.vector(Resources(tuple(entry for entry in common if not entry.is_general)))
        amounts = _amounts(common, tuple(map(sub, spare, uncut)), kinds)
        is_whole = all(amount == entry.scalar for entry, amount in amounts.items())
        return bundle if is_whole else with_amounts(bundle[0], amounts, kinds)


def trimmed(bundle: Bundle, most: Sequence[int], kinds: Kinds) -> Bundle:
    """`bundle` with at most `most` of each scalar kind. Reserved resources are kept before unreserved ones, and
    volumes and additional disks are kept whole."""
    resources, vector = bundle
    if all(amount <= bound for amount, bound in zip(vector, most, strict=True)):
        return bundle
    return with_amounts(resources, _amounts(resources.entries, most, kinds), kinds)


def _amounts(entries: Sequence[Resource], most: Sequence[int], kinds: Kinds) -> dict[Resource, int]:
    """How much of each divisible entry fits in `most`, reserved ones first."""
    left, kept = [max(0, bound) for bound in most], {}
    for entry in sorted(entries, key=lambda entry: entry.role == "*"):
        if entry.is_general and (place := kinds.place_of(entry)) is not None:
            kept[entry] = min(entry.scalar, left[place])
            left[place] -= kept[entry]
    return kept


def with_amounts(resources: Resources, amounts: dict[Resource, int], kinds: Kinds) -> Bundle:
    """`resources` with these entries reduced to these amounts."""
    entries = (replace(one, scalar=amounts[one]) if one in amounts else one for one in resources.entries)
    cut = Resources(tuple(one for one in entries if one.scalar or one.ranges or one.items))
    return cut, kinds.vector(cut)
