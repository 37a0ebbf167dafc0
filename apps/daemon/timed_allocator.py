"""The allocator of a master that serves metrics. It times its runs here, because actors may not read a clock."""

from __future__ import annotations

import random
import time
from collections import deque

from ...actors.allocator.drf_allocator import DrfAllocator
from ...actors.allocator.interface import Allocation
from ...actors.master_parts.registry_client import MAX_SAMPLES
from ...actors.metrics.series import Histogram


class TimedAllocator(DrfAllocator):
    """Provides `runs`, `run_times_ms` and `run_durations` for actors/master_parts/term_metrics.py."""

    def __init__(self, max_outstanding_share_permille: int) -> None:
        super().__init__(max_outstanding_share_permille)
        self.runs = 0
        self.run_times_ms: deque[float] = deque(maxlen=MAX_SAMPLES)
        self.run_durations = Histogram()

    def allocate(self, now_us: int, rng: random.Random) -> list[Allocation]:
        started_s = time.perf_counter()
        allocations = super().allocate(now_us, rng)
        self.runs += 1
        duration_s = time.perf_counter() - started_s
        self.run_times_ms.append(1_000 * duration_s)
        self.run_durations.add(duration_s)
        return allocations
