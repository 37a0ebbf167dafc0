"""The CPU time that clients are charged."""

import gc
import time

import pytest

from mesos_actor.features.gateway.shell.cpu_time import exclude_collections, work_ns


@pytest.mark.slow
def test_a_full_collection_is_left_out_once() -> None:
    exclude_collections()
    exclude_collections()
    garbage = [[number] for number in range(200_000)]
    before_ns, cpu_ns = work_ns(), time.thread_time_ns()
    gc.collect()

    assert garbage and 0 <= work_ns() - before_ns < (time.thread_time_ns() - cpu_ns) / 2
