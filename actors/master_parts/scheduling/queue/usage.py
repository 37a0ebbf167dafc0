"""Past use: the dominant share of each role and user, averaged over time with exponential decay.

Who has always held half of the cluster has a past use of 0.5. One half-life after giving it up, that is 0.25.
(Slurm: the decayed usage of its multifactor priority)
"""

from collections.abc import Mapping
from heapq import nlargest

import msgspec

type UsageKey = tuple[str, str]
"""The key of a past use: a role and a principal. Without a principal: the role with all below it, or as `ROLE/.` only
its own users.
"""

MAX_AVERAGES = 20_000
"""The most averages that are kept for roles and users that hold nothing; the smallest are forgotten."""
NEGLIGIBLE = 1e-12
"""The past use up to which an average counts as zero."""


class _Average(msgspec.Struct, gc=False):
    value: float
    since_us: int
    """When the average had the stored `value`."""
    share: float = 0
    """What has been held since then."""


class PastUse:
    """The exponentially decaying averages of each role's and user's share of the cluster. Each is computed when it is
    read, so time alone costs nothing.
    """

    def __init__(self) -> None:
        self.half_life_us = 0
        """The half-life of past use; 0: nothing is remembered."""
        self.is_restored = False
        """Whether `restore` has brought averages that the allocation order does not reflect yet."""
        self._averages: dict[UsageKey, _Average] = {}

    def average(self, key: UsageKey, now_us: int) -> float:
        """Return the past use, from 0 to 1."""
        average = self._averages.get(key)
        if average is None or not self.half_life_us:
            return 0

        elapsed_us = max(0, now_us - average.since_us)
        kept: float = 0.5 ** (elapsed_us / self.half_life_us)
        return average.value * kept + average.share * (1 - kept)

    def record(self, key: UsageKey, share: float, now_us: int) -> float:
        """Note that `share` of the cluster is held from now on. Returns the past use."""
        value = self.average(key, now_us)
        self._averages[key] = _Average(value, now_us, share)
        return value

    def averages(self, now_us: int) -> dict[UsageKey, float]:
        """Return the past use of everybody who has any."""
        values = {key: self.average(key, now_us) for key in self._averages}
        return {key: value for key, value in values.items() if value > NEGLIGIBLE}

    def restore(self, averages: Mapping[UsageKey, float], now_us: int) -> None:
        """Continue from the averages that an earlier leader had at `now_us`."""
        for key, value in averages.items():
            average = self._averages.setdefault(key, _Average(value, now_us))
            average.value = value
            average.since_us = now_us
        self.is_restored = True

    def prune(self, now_us: int) -> None:
        """Forget the smallest averages beyond MAX_AVERAGES."""
        if len(self._averages) <= MAX_AVERAGES:
            return

        idle = [key for key, average in self._averages.items() if not average.share]
        kept = nlargest(MAX_AVERAGES, idle, key=lambda key: self.average(key, now_us))
        for key in set(idle).difference(kept):
            del self._averages[key]
