"""Fits tasks into offers. Pure; for the built-in frameworks and for custom ones."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from ...protocol.ids import AgentId
from ...protocol.messages.values import Offer, Status
from ...protocol.resources import ranges
from ...protocol.resources.bundle import Resource, Resources
from ...protocol.validation.network import taken_port

UNLISTED = "unlisted_ports"
"""The name under which `HostPorts` adds `Offer.unlisted_ports` to an offer's resources. Only fixed ports use them."""
AVOID_S = 30
MAX_AVOIDED = 1_000


class HostPorts:
    """Which ports of offers a scheduler can use. It avoids for a while those that agents have found in use."""

    def __init__(self) -> None:
        self._until_s: dict[tuple[AgentId, int], float] = {}

    def note(self, status: Status, now_s: float) -> None:
        """Learn from an update."""
        if port := taken_port(status):
            self._until_s[status.agent_id, port] = now_s + AVOID_S
            if len(self._until_s) > MAX_AVOIDED:
                del self._until_s[next(iter(self._until_s))]

    def usable(self, offers: Sequence[Offer], now_s: float, unlisted: bool = True) -> Sequence[Offer]:
        """Return the offers without the ports in use and, if asked, with their unlisted ports as a resource. Pass each
        task's part of these resources through `listed`."""
        self._until_s = {key: until_s for key, until_s in self._until_s.items() if until_s > now_s}
        if not (unlisted or self._until_s):
            return offers
        taken: dict[AgentId, list[tuple[int, int]]] = {}
        for agent_id, port in self._until_s:
            taken.setdefault(agent_id, []).append((port, port))
        return [_without_ports(offer, ranges.canonical(taken.get(offer.agent_id, ()))) for offer in offers]


def _without_ports(offer: Offer, taken: ranges.Ranges) -> Offer:
    resources = offer.resources
    if taken:
        ports = (replace(one, ranges=taken) for one in resources.entries if one.name == "ports")
        resources = resources.without(Resources(tuple(ports)))
    if free := ranges.subtract(offer.unlisted_ports, taken):
        resources += Resources((Resource(UNLISTED, ranges=free),))
    return replace(offer, resources=resources)


def listed(resources: Resources) -> Resources:
    """Return `resources` without the unlisted ports, which the master does not know as a resource."""
    kept = tuple(one for one in resources.entries if one.name != UNLISTED)
    return resources if len(kept) == len(resources.entries) else Resources(kept)


def fill(
    available: Resources, wanted: Resources, ports: int, limit: int, fixed: Sequence[int] = ()
) -> tuple[list[Resources], Resources]:
    """Return the resources of up to `limit` tasks that fit in `available`, and the remainder.

    `wanted` holds scalars without a role; each task's bundle carries the reservation roles from the offer. Each task
    also gets `ports` arbitrary ports, in addition to the `fixed` ones. In the common case, with no ports and no
    reservations, all tasks share one object.
    """
    if limit <= 0 or not wanted:
        return [], available
    if ports == 0 and not fixed and all(e.role == "*" and not e.details for e in available.entries + wanted.entries):
        count = min(limit, *(available.scalar(entry.name) // entry.scalar for entry in wanted.entries))
        if count <= 0:
            return [], available
        return [wanted] * count, available - times(wanted, count)
    bundles: list[Resources] = []
    while len(bundles) < limit:
        bundle = available.take(wanted)
        rest = available
        if bundle is not None and fixed:
            named = named_ports(available, fixed)
            bundle = bundle + named if named is not None else None
            rest = available - named if named is not None else rest
        if bundle is not None and ports:
            chosen = lowest_ports(rest, ports)
            bundle = bundle + chosen if chosen is not None else None
        if bundle is None:
            break
        bundles.append(bundle)
        available = available - bundle
    return bundles, available


def take_from(free: list[Resources], wanted: Resources, ports: int, fixed: Sequence[int], index: int) -> bool:
    """Subtract one task's resources from `free[index]`. Returns False, and changes nothing, if they do not fit."""
    bundles, free[index] = fill(free[index], wanted, ports, 1, fixed)
    return bool(bundles)


def times(scalars: Resources, count: int) -> Resources:
    """`count` times a bundle of scalars."""
    return Resources(tuple(Resource(name=e.name, scalar=e.scalar * count, role=e.role) for e in scalars.entries))


def named_ports(available: Resources, numbers: Sequence[int]) -> Resources | None:
    """These port numbers, with their roles, or None when one of them is not on offer."""
    chosen: list[Resource] = []
    ports = [entry for entry in available.entries if entry.name in ("ports", UNLISTED)]
    for number in numbers:
        holder = next((one for one in ports if any(first <= number <= last for first, last in one.ranges)), None)
        if holder is None:
            return None
        chosen.append(replace(holder, ranges=((number, number),)))
    return Resources(tuple(chosen)).normalized()


def lowest_ports(available: Resources, count: int) -> Resources | None:
    """The `count` lowest port numbers on offer, with their roles, or None when there are fewer."""
    chosen: list[Resource] = []
    missing = count
    for entry in available.entries:
        if entry.name != "ports" or missing == 0:
            continue
        taken: list[tuple[int, int]] = []
        for first, last in entry.ranges:
            if missing == 0:
                break
            end = min(last, first + missing - 1)
            taken.append((first, end))
            missing -= end - first + 1
        chosen.append(Resource(name="ports", ranges=tuple(taken), role=entry.role, details=entry.details))
    return Resources(tuple(chosen)) if missing == 0 else None


def port_numbers(resources: Resources) -> list[int]:
    """Every port number in the bundle, ascending."""
    return sorted(
        number
        for entry in resources.entries
        if entry.name == "ports"
        for first, last in entry.ranges
        for number in range(first, last + 1)
    )
