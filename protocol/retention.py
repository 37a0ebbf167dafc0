"""The retention policy for an agent's disk: which sandboxes and caches are deleted, and when. Pure: the real port
`sandbox` and the simulator's both decide here.

A sandbox stays for `gc_delay` after its task has ended, and beyond that for as long as it has unfetched results. Only a
lack of space ends that time early, in this order:

1. Caches lose what nothing uses, because that can be fetched or built again.
2. The sandboxes of ended tasks go, oldest first, if they hold a noticeable part of what is missing. For a launch
   that knows how much it needs, they go only if they hold all of it.
3. Last come unfetched results and running tasks. Results go only if that ends the shortage. A task is killed only if
   it is noticeably above its disk request. If either would help, the side that holds more gives way, so one runaway
   task cannot wipe out everybody's results.

A busy host must not live at the brim, where one large checkpoint fails before space is made. So the first two steps
also keep some **headroom** free, but only with sandboxes of HEADROOM_MIN_AGE_S.
"""

import enum
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import MakeRoom

MIN_FREED_SHARE = 10
"""The divisor that defines a noticeable part of the missing disk space: at least one in this many bytes."""
HEADROOM_SHARE = 10
"""The divisor for the free headroom of a disk, which is one in this many bytes (Mesos: --gc_disk_headroom)."""
HEADROOM_MIN_AGE_S = 24 * 3_600
"""The age from which a sandbox may be deleted just to keep headroom free on the disk."""


class Action(enum.Enum):
    """The kinds of steps that an agent can take to free disk space."""

    NOTHING = enum.auto()
    SHRINK_CACHES = enum.auto()
    REMOVE_SANDBOXES = enum.auto()
    KILL_TASK = enum.auto()


class Decision(NamedTuple):
    """The next step that an agent takes to free disk space, and the containers that the step concerns."""

    action: Action
    containers: tuple[ContainerId, ...] = ()


def wanted_space(request: MakeRoom, free: int) -> int:
    """Return how much shall be free after the request, in the request's unit.

    Some failed launches cannot say how much they need, only that `free` was too little. Each doubles the space.
    """
    return min(request.wanted, 2 * free) if request.is_for_launch and not request.is_exact else request.wanted


def decide_what_goes(
    request: MakeRoom,
    missing: int,
    has_caches: bool,
    ended: Sequence[ContainerId],
    size_of: Callable[[ContainerId], int],
) -> Decision:
    """Decide how to free `missing` bytes, or inodes if the request counts those.

    `has_caches`: the caches may still hold something unused. `ended` are the sandboxes that are not in use, oldest
    first. `size_of` is asked about as few of them as possible, since measuring is slow.
    """
    if missing <= 0:
        return Decision(Action.NOTHING)
    if has_caches:
        return Decision(Action.SHRINK_CACHES)

    unfetched = set(request.unfetched)
    old = _oldest_holding(missing, (name for name in ended if name not in unfetched), size_of)
    if sum(old.values()) * (1 if request.is_exact else MIN_FREED_SHARE) >= missing:
        return Decision(Action.REMOVE_SANDBOXES, _without_needless(old, missing))
    if request.excesses is None:
        return Decision(Action.NOTHING)

    writer, excess = max(request.excesses, key=lambda pair: pair[1], default=(ContainerId(""), 0))
    results = [name for name in ended if name in unfetched]
    held = sum(_oldest_holding(max(missing, excess), results, size_of).values())
    still_missing = missing - sum(old.values())
    if held >= max(still_missing, excess):
        chosen = old | _oldest_holding(still_missing, results, size_of)
        return Decision(Action.REMOVE_SANDBOXES, _without_needless(chosen, missing))
    if excess * MIN_FREED_SHARE >= missing:
        return Decision(Action.KILL_TASK, (writer,))
    return Decision(Action.NOTHING)


def _oldest_holding(
    amount: int, names: Iterable[ContainerId], size_of: Callable[[ContainerId], int]
) -> dict[ContainerId, int]:
    """Return the sizes of the first sandboxes that hold `amount` together; of all, if they hold less."""
    sizes = {}
    for name in names:
        sizes[name] = size_of(name)
        amount -= sizes[name]
        if amount <= 0:
            break
    return sizes


def _without_needless(sizes: dict[ContainerId, int], missing: int) -> tuple[ContainerId, ...]:
    """Spare the smallest sandboxes while the others suffice: many old logs need not go before one large checkpoint."""
    surplus = max(0, sum(sizes.values()) - missing)
    spared = set()
    newest_first = reversed(sizes)
    for name in sorted(newest_first, key=sizes.__getitem__):
        surplus -= sizes[name]
        if surplus < 0:
            break
        spared.add(name)
    return tuple(name for name in sizes if name not in spared)
