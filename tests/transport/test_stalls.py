"""The pauses of a team that stalls a process."""

from __future__ import annotations

import gc
import time

import pytest

from mesos_actor.transport.clock import FULL_COLLECTIONS, work_ns
from mesos_actor.transport.stalls import ALONE_US, MAX_GAP_US, MAX_PAUSE_US, Stalls


def test_one_large_request_is_free_and_a_stream_gets_a_small_share() -> None:
    stalls, now_us, pauses = Stalls(), 0, []
    for _ in range(100):
        stalls.charge("@ads", 1, 1, now_us)
        now_us += 50_000
        stalls.charge("@lab", 50_000_000, 50_000_000, now_us)
        pauses.append(stalls.pause_us("@lab", now_us))
        now_us += pauses[-1]

    assert (pauses[0], stalls.pause_us("@ads", now_us)) == (0, 0)
    assert 0.04 < 100 * 50_000 / now_us < 0.06


def test_a_very_long_step_causes_only_a_bounded_pause() -> None:
    stalls = Stalls()
    stalls.charge("@ads", 1, 1, 0)
    stalls.charge("@lab", 10**12, 10**12, 0)

    assert stalls.pause_us("@lab", 0) == MAX_PAUSE_US


def test_a_team_that_is_alone_only_leaves_gaps_until_another_is_active() -> None:
    stalls, pauses = Stalls(), []
    stalls.charge("@ads", 1, 1, 0)
    for now_us in range(ALONE_US, 2 * ALONE_US, 10_000):
        stalls.charge("@lab", 5_000_000, 5_000_000, now_us)
        pauses.append(stalls.pause_us("@lab", now_us))
    assert set(pauses) == {2_000}

    stalls.charge("@lab", 10**9, 10**9, now_us := 2 * ALONE_US)
    assert stalls.pause_us("@lab", now_us) == MAX_GAP_US
    stalls.charge("@ads", 1, 1, now_us)
    stalls.charge("@lab", 10**9, 10**9, now_us)
    assert stalls.pause_us("@lab", now_us) == MAX_PAUSE_US


@pytest.mark.parametrize(("others_every", "share"), [(10, 0.26), (10**9, 1.0)], ids=["beside another", "alone"])
def test_short_steps_are_paused_only_while_another_team_is_active(others_every: int, share: float) -> None:
    stalls, now_us = Stalls(), 0
    for step in range(10_000):
        if step % others_every == 0:
            stalls.charge("@ads", 100_000, 100_000, now_us)
        now_us += 1_000
        stalls.charge("@lab", 200_000, 1_000_000, now_us)
        now_us += stalls.pause_us("@lab", now_us)

    assert 10_000 * 1_000 / now_us == pytest.approx(share, abs=0.01)
    assert stalls.pause_us("@ads", now_us) == 0


def test_a_step_that_has_waited_for_the_host_pauses_nobody() -> None:
    stalls = Stalls()
    stalls.charge("@ads", 1_000, 1_000, 0)
    stalls.charge("@lab", 1_000, 10**12, 0)

    assert stalls.pause_us("@lab", 0) == 0


def test_a_full_collection_is_no_teams_work() -> None:
    gc.callbacks.append(FULL_COLLECTIONS)
    try:
        before_ns, cpu_ns = work_ns(), time.thread_time_ns()
        gc.collect()
        assert work_ns() - before_ns < (time.thread_time_ns() - cpu_ns) / 2
    finally:
        gc.callbacks.remove(FULL_COLLECTIONS)
