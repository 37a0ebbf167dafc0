"""Fair admission and eviction for size-limited tables that all principals share, so that no principal can fill a table
for the others.
"""

from collections import Counter, deque
from collections.abc import Iterable, Sequence

from mesos_actor.protocol.ownership import TRUSTED


def is_full_for(principal: str, count: int, limit: int, owners: Iterable[str]) -> bool:
    """Whether a table of `count` entries refuses another of `principal`. A client gets half of what the others leave.

    `owners` yields the principal of each entry, and is read only if the table is at least half full.
    """
    if count >= limit or 2 * count < limit or principal in TRUSTED:
        return count >= limit
    return count + sum(owner == principal for owner in owners) >= limit


def evicted(owners: Sequence[str], count: int) -> set[int]:
    """Return the indexes of `count` entries to evict: each the oldest of the owner that then has most.

    `owners` has the owner of each entry, oldest first.
    """
    counts = Counter(owners)
    if len(counts) < 2 or count <= 0:
        return set(range(min(count, len(owners))))
    places: dict[str, deque[int]] = {owner: deque() for owner in counts}
    for at, owner in enumerate(owners):
        places[owner].append(at)
    queues = list(places.values())
    return {max(filter(None, queues), key=lambda own: (len(own), -own[0])).popleft() for _ in owners[:count]}
