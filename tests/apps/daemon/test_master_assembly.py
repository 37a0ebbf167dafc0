"""The allocator's runs are counted and timed."""

from __future__ import annotations

import random

from mesos_actor.actors.master_parts.term_metrics import timer_metrics
from mesos_actor.apps.daemon.master_assembly import TimedAllocator


def test_each_run_gives_one_sample() -> None:
    allocator = TimedAllocator(1_000)
    allocator.allocate(0, random.Random(0))
    allocator.allocate_all(0, random.Random(0))

    found = timer_metrics("t", allocator.run_times_ms)
    assert (allocator.runs, found["t/count"], found["t/max"]) == (2, 2, max(allocator.run_times_ms))
