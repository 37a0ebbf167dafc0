"""The allocator's runs are counted and timed."""

import random

from mesos_actor.actors.master_parts.term_metrics import timer_metrics
from mesos_actor.apps.daemon.master_assembly import TimedCore


def test_each_run_gives_one_sample() -> None:
    core = TimedCore()
    core.allocate(0, random.Random(0))
    core.allocate_all(0, random.Random(0))

    found = timer_metrics("t", core.run_times_ms)
    assert core.runs == 2
    assert found["t/count"] == 2
    assert found["t/max"] == max(core.run_times_ms)
