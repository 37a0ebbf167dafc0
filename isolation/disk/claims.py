"""Divides a disk's free bytes, or its free inodes, among teams' containers. Pure.

The containers' limits together never exceed what is free. Requests come first. The rest is lent for writes beyond them,
in equal parts for each team, and what is not used yet is taken back when a request needs it. No request gets the
**cushion**, so that containers without one can go on writing while room is made.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ...protocol.messages.containers import DiskShortage
from ...protocol.sandbox_age import HEADROOM_PERMILLE
from ..images.garbage import fair_level
from .fullness import ROOM, Space, marks

UNLENT_SHARE = 8
"""One part in this many is not lent, so that most launches need no new division."""
CUSHION_SHARE = 2
"""The cushion is the low watermark divided by this."""
SPARED_SHARE = 16
"""A shortage spares each team's ended sandboxes up to the low watermark divided by this, so that output can be read."""


class Claim(NamedTuple):
    """A container's or a volume's amounts of one resource."""

    team: str
    requested: int
    ceiling: int
    """The most that it may have."""
    limit: int
    """Its present quota."""
    used: int


def margins(space: Space, low_bytes: int) -> tuple[int, int]:
    """The bytes and the inodes that no container gets, so that the disk never counts as full."""
    low, low_inodes = marks(space, low_bytes)
    return ROOM * low, ROOM * low_inodes


def cushions(space: Space, low_bytes: int) -> tuple[int, int]:
    """The bytes and the inodes beyond the margins that can only be lent."""
    low, low_inodes = marks(space, low_bytes)
    return low // CUSHION_SHARE, low_inodes // CUSHION_SHARE


def unlent(free: int, claims: Iterable[Claim]) -> int:
    """What is left of `free` when all have reached their limits."""
    return free - sum(max(0, one.limit - one.used) for one in claims)


def divided(free: int, cushion: int, claims: Sequence[Claim], *, is_overcommitted: bool = False) -> list[int]:
    """Return each claim's next limit. None loses what it has got of its request. If the disk `is_overcommitted`, all
    get their requests, and these do not reduce what is lent."""
    limits = [max(one.used, one.requested if is_overcommitted else min(one.limit, one.requested)) for one in claims]
    if not is_overcommitted:
        free -= sum(limits) - sum(one.used for one in claims)
        free -= _raise(limits, claims, [one.requested for one in claims], free - cushion)
    # A loan would become part of an unmet request, and so never return.
    goals = [one.ceiling if limit >= one.requested else 0 for limit, one in zip(limits, claims, strict=True)]
    _raise(limits, claims, goals, free - free // UNLENT_SHARE)
    return [min(limit, one.ceiling) for limit, one in zip(limits, claims, strict=True)]


def _raise(limits: list[int], claims: Sequence[Claim], goals: list[int], amount: int) -> int:
    """Raise `limits` towards `goals` by at most `amount`, fairly among and within teams. Returns the sum added."""
    lacks: dict[str, dict[int, int]] = {}
    for at, one in enumerate(claims):
        lacks.setdefault(one.team, {})[at] = max(0, goals[at] - limits[at])
    of_team = fair_level((sum(own.values()) for own in lacks.values()), max(0, amount))
    added: Counter[int] = Counter()
    for own in lacks.values():
        level = fair_level(own.values(), of_team)
        for at, lack in own.items():
            added[at] = min(lack, level)
            limits[at] += added[at]
    return added.total()


def shortage(space: Space, low_bytes: int, of_bytes: Sequence[Claim], of_inodes: Sequence[Claim]) -> DiskShortage:
    """Return the report on the resource that is shorter."""
    reports, spared_bytes = [], max(1, marks(space, low_bytes)[0] // SPARED_SHARE)
    margin_bytes, margin_inodes = margins(space, low_bytes)
    cushion_bytes, cushion_inodes = cushions(space, low_bytes)
    for lacking, size, free, margin, cushion, claims in (
        ("space", space.size_bytes, space.free_bytes, margin_bytes, cushion_bytes, of_bytes),
        ("inodes", space.inodes, space.free_inodes, margin_inodes, cushion_inodes, of_inodes if space.inodes else ()),
    ):
        needed = margin + cushion + sum(max(0, one.requested - one.used) for one in claims)
        loans = sum(max(0, one.ceiling - max(one.requested, one.used)) for one in claims)
        wanted = needed + max(cushion, min(loans, size * HEADROOM_PERMILLE // 1_000))
        reports.append(DiskShortage(lacking, free, needed, wanted, spared_bytes))
    return max(reports, key=lambda one: (one.free < one.needed, one.free < one.wanted))
