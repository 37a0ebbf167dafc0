"""Finds the entries of an agent's resources that an operator means by plain amounts, such as `cpus(eng):2`."""

from __future__ import annotations

from ...protocol.errors import InvalidInput
from ...protocol.resources.bundle import Resource, Resources
from ...protocol.resources.details import NO_DETAILS
from ...protocol.resources.entry import common


def select(free: Resources, wanted: Resources) -> Resources:
    """The parts of `free` with the names, roles, disks and amounts of `wanted`, whatever their principals and labels.
    Volumes are never selected. Raises InvalidInput if there is too little."""
    chosen = Resources()
    for want in wanted:
        missing = Resources((want,))
        for entry in free:
            if missing and not entry.volume_id and _kind(entry) == _kind(want):
                chosen += Resources((common(entry, missing.entries[0]),)).normalized()
                missing = missing.without(Resources((common(missing.entries[0], entry),)))
        if missing:
            there = Resources(tuple(entry for entry in free if entry.name == want.name and not entry.volume_id))
            raise InvalidInput(f"resources: {want} is more than is unused there ({there.brief() or 'nothing'})")
    return chosen


def _kind(entry: Resource) -> tuple[str, str, str]:
    return entry.name, entry.role, (entry.details or NO_DETAILS).root
