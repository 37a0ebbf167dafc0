"""Fits tasks into offers. Pure; for the built-in frameworks and for custom ones."""

from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.protocol.messages.values import Offer, VolumeMount
from mesos_actor.protocol.resources.bundle import Resource, Resources

UNLISTED = "unlisted_ports"
"""The name under which `with_unlisted_ports` adds `Offer.unlisted_ports` to an offer's resources."""


def with_unlisted_ports(offer: Offer) -> Offer:
    """Return the offer with its unlisted ports as a resource. Pass each task's part of it through `listed`."""
    if not offer.unlisted_ports:
        return offer
    return replace(offer, resources=offer.resources + Resources((Resource(UNLISTED, ranges=offer.unlisted_ports),)))


def borrowing_refusal(mounts: Sequence[VolumeMount], offer: Offer) -> str | None:
    """Why a task on this offer could not borrow these volumes, or None."""
    for mount in mounts:
        if mount.volume_id not in offer.borrowable_volumes:
            return f"the volume {mount.volume_id} is being moved, or is not there"
    return None


def listed(resources: Resources) -> Resources:
    """Return `resources` without the unlisted ports, which the master does not know as a resource."""
    kept = tuple(entry for entry in resources.entries if entry.name != UNLISTED)
    if len(kept) == len(resources.entries):
        return resources
    return Resources(kept)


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

    if ports == 0 and not fixed and _is_unreserved(available.entries + wanted.entries):
        count = min(limit, *(available.scalar(entry.name) // entry.scalar for entry in wanted.entries))
        if count <= 0:
            return [], available
        return [wanted] * count, available - times(wanted, count)

    bundles: list[Resources] = []
    while len(bundles) < limit:
        bundle = _choose_bundle(available, wanted, ports, fixed)
        if bundle is None:
            break
        bundles.append(bundle)
        available -= bundle
    return bundles, available


def _is_unreserved(entries: Sequence[Resource]) -> bool:
    return all(entry.role == "*" and not entry.details for entry in entries)


def _choose_bundle(available: Resources, wanted: Resources, ports: int, fixed: Sequence[int]) -> Resources | None:
    """Return the resources of one task, or None if it does not fit."""
    bundle = available.take(wanted)
    if bundle is None:
        return None

    if fixed:
        fixed_ports = named_ports(available, fixed)
        if fixed_ports is None:
            return None
        bundle += fixed_ports
        available -= fixed_ports  # so that none of them is picked again

    if ports:
        picked_ports = lowest_ports(available, ports)
        if picked_ports is None:
            return None
        bundle += picked_ports
    return bundle


def times(scalars: Resources, count: int) -> Resources:
    """`count` times a bundle of scalars."""
    return Resources(
        tuple(Resource(name=entry.name, scalar=entry.scalar * count, role=entry.role) for entry in scalars.entries)
    )


def named_ports(available: Resources, numbers: Sequence[int]) -> Resources | None:
    """These port numbers, with their roles, or None when one of them is not on offer."""
    chosen: list[Resource] = []
    ports = [entry for entry in available.entries if entry.name in ("ports", UNLISTED)]
    for number in numbers:
        holder = next((entry for entry in ports if any(first <= number <= last for first, last in entry.ranges)), None)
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

    if missing:
        return None
    return Resources(tuple(chosen))


def port_numbers(resources: Resources) -> list[int]:
    """Every port number in the bundle, ascending."""
    return sorted(
        number
        for entry in resources.entries
        if entry.name == "ports"
        for first, last in entry.ranges
        for number in range(first, last + 1)
    )
