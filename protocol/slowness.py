"""Detection of slow hosts, as distinct from a host that has stalled once, or a cluster in which all hosts are slow
alike.

A daemon reports the least and the most of its last few samples. A host is slow if even its best sample is long, and
several times as long as the worst sample of a typical peer. For example, a master's last syncs took 350 to 400 ms, and
those of its peers 2 to 30 ms: 350 is over 100, and over four times 30. Had the peers taken up to 90 ms, nobody would be
slow. Since the best is compared with the worst, it does not matter who notices a common slowdown first.
"""

from collections import deque
from collections.abc import Container, Mapping

from mesos_actor.protocol.messages.timings import Timings

SLOW_FACTOR = 4
"""The multiple of its peers' time at which a host counts as slow."""
RECOVERED_FACTOR = 2
"""The multiple of its peers' time within which a slow host has recovered. Its best and its worst sample must both be
within it, or all be short.
"""


class TimingWindow:
    """A sliding window of the last `size` samples of one duration."""

    def __init__(self, size: int) -> None:
        self._samples_us: deque[int] = deque(maxlen=size)
        self.timings: Timings | None = None
        """None before the first sample."""

    def add(self, duration_us: int) -> None:
        """Add a sample, and forget the oldest if the window is full."""
        samples_us = self._samples_us
        samples_us.append(max(0, duration_us))
        is_full = len(samples_us) == samples_us.maxlen
        self.timings = Timings(min(samples_us) if is_full else 0, max(samples_us))


def find_slow[K](timings: Mapping[K, Timings], were_slow: Container[K], limit_us: int) -> list[K]:
    """Return the hosts that are slow now. No time below `limit_us` is slow, and neither is a host without peers.

    Args:
        timings: The latest report of each host that has one.
        were_slow: The last result.
        limit_us: The shortest time that counts as slow.
    """
    if not timings:
        return []

    # The lower median: at least half of the hosts are this quick, so at most half become slow.
    middle = (len(timings) - 1) // 2
    typical_least_us = sorted(host.least_us for host in timings.values())[middle]
    typical_most_us = sorted(host.most_us for host in timings.values())[middle]
    begins_us = max(limit_us, SLOW_FACTOR * typical_most_us)

    def is_still_slow(host: Timings) -> bool:
        is_best_slower = host.least_us > RECOVERED_FACTOR * typical_least_us
        is_worst_slower = host.most_us > RECOVERED_FACTOR * typical_most_us
        return host.most_us >= limit_us and (is_best_slower or is_worst_slower)

    return [
        name
        for name, host in timings.items()
        if host.least_us >= begins_us or (name in were_slow and is_still_slow(host))
    ]


def timings_text(timings: Timings) -> str:
    """Return a range for a sentence, such as `350 to 412 ms`."""
    least_ms = timings.least_us // 1_000
    most_ms = timings.most_us // 1_000
    return f"{most_ms:,} ms" if least_ms == most_ms else f"{least_ms:,} to {most_ms:,} ms"
