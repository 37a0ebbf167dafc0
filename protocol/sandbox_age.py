"""The age at which the sandbox of an ended container is removed, and the order among teams."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

HEADROOM_PERMILLE = 100
"""Below this free space, sandboxes of exited containers are deleted immediately (Mesos: --gc_disk_headroom, 0.1)."""


def allowed_age_ms(max_age_ms: int, free_permille: int, headroom_permille: int = HEADROOM_PERMILLE) -> int:
    """The maximum sandbox age for the given free space: `max_age_ms` on an empty disk, 0 within the headroom.

    After Mesos, docs/agent-recovery and --gc_delay: the age shrinks in proportion to the space that is left.
    """
    return max_age_ms * max(0, free_permille - headroom_permille) // (1_000 - headroom_permille)


class EndedSandbox(NamedTuple):
    """The sandbox of an ended container. `key` is the caller's name for it."""

    age_ms: int
    key: str
    team: str
    size_bytes: int


def fair_removals(
    sandboxes: Iterable[EndedSandbox], max_age_ms: int, free_permille: Callable[[], int], spared_bytes: int = 0
) -> Iterator[str]:
    """Yield the keys of the sandboxes to remove, when several teams share the disk. The caller removes each before it
    takes the next, and `free_permille` returns the free space at that time.

    All teams lose the sandboxes older than a positive `max_age_ms`. The shorter age of a fuller disk applies only to
    the team that has most bytes, so that no team pushes out the sandboxes of a smaller one. A team that has
    less than `spared_bytes` loses no others.
    """
    queues: dict[str, deque[EndedSandbox]] = {}
    sizes: Counter[str] = Counter()
    for one in sorted(sandboxes, reverse=True):
        if one.age_ms > max_age_ms > 0:
            yield one.key
        else:
            queues.setdefault(one.team, deque()).append(one)
            sizes[one.team] += one.size_bytes
    while queues:
        team = max(queues, key=sizes.__getitem__)
        oldest = queues[team].popleft()
        if sizes[team] < spared_bytes or oldest.age_ms < allowed_age_ms(max_age_ms, free_permille()):
            return
        yield oldest.key
        sizes[team] -= oldest.size_bytes
        if not queues[team]:
            del queues[team]
