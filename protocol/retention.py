"""The retention policy for an agent's disk: which sandboxes and caches are deleted, and when. Pure: the real port
`sandbox` and the simulator's both decide here.

A sandbox stays for `gc_delay` after its task has ended, and beyond that for as long as it has unfetched results. Only a
lack of space ends that time early, in this order:

1. Caches lose what nothing uses, because that can be fetched or built again.
2. The running tasks are measured. A task's **share** is its disk request, or else the part of the disk that it has of
   the memory. What tasks hold above their shares, in files that have changed within the last hour, is their
   **overuse**. That is the cause of the shortage if it is as large as the headroom (see below), or larger than all
   ended sandboxes. Then the task with the most is killed, and no sandbox goes: a task that writes in a loop would take
   that space too.
3. The sandboxes of ended tasks go, oldest first, if they hold a noticeable part of what is missing. For a launch
   that knows how much it needs, they go only if they hold all of it.
4. Last come unfetched results and running tasks. Results go only if that ends the shortage. A task is killed only if
   it is noticeably above its disk request. If either would help, the side that holds more gives way.

A busy host must not live at the brim, where one large checkpoint fails before space is made. So caches and sandboxes of
HEADROOM_MIN_AGE_S also go to keep some **headroom** free, but not for the part of it that overuse has taken. Neither
headroom nor a launch costs a running task or an unfetched result.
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
    MEASURE_TASKS = enum.auto()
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
    if request.is_for_headroom:
        return request.wanted - sum(overuse for _, overuse in request.overuses)
    return min(request.wanted, 2 * free) if request.is_for_launch and not request.is_exact else request.wanted


def decide_what_goes(
    request: MakeRoom,
    missing: int,
    capacity: int,
    has_caches: bool,
    ended: Sequence[ContainerId],
    size_of: Callable[[ContainerId], int],
) -> Decision:
    """Decide how to free `missing` bytes, or inodes if the request counts those, on a disk that has `capacity`.

    `has_caches`: the caches may still hold something unused. `ended` are the sandboxes that are not in use, oldest
    first. `size_of` is asked about as few of them as possible, since measuring is slow.
    """
    if missing <= 0:
        return Decision(Action.NOTHING)
    if has_caches:
        return Decision(Action.SHRINK_CACHES)
    if request.excesses is None:
        return Decision(Action.MEASURE_TASKS)

    is_full = not (request.is_for_launch or request.is_for_headroom)
    if not request.is_for_headroom and (cause := _find_cause(request, missing, capacity, ended, size_of)):
        return Decision(Action.KILL_TASK, (cause,)) if is_full else Decision(Action.NOTHING)

    unfetched = set(request.unfetched)
    old = _oldest_holding(missing, (name for name in ended if name not in unfetched), size_of)
    if sum(old.values()) * (1 if request.is_exact else MIN_FREED_SHARE) >= missing:
        return Decision(Action.REMOVE_SANDBOXES, _without_needless(old, missing))
    if not is_full:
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


def _find_cause(
    request: MakeRoom, missing: int, capacity: int, ended: Sequence[ContainerId], size_of: Callable[[ContainerId], int]
) -> ContainerId | None:
    """Return the task that is furthest above its share, if overuse is the cause of the shortage."""
    writer, most = max(request.overuses, key=lambda pair: pair[1], default=(None, 0))
    overuse = sum(amount for _, amount in request.overuses)
    if most * MIN_FREED_SHARE < missing or (request.is_exact and overuse < missing):
        return None

    has_taken_headroom = overuse * HEADROOM_SHARE >= capacity
    return writer if has_taken_headroom or sum(_oldest_holding(overuse, ended, size_of).values()) < overuse else None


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
