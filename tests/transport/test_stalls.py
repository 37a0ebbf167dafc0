"""The pauses of a team that stalls a process."""

from __future__ import annotations

from mesos_actor.transport.stalls import MAX_PAUSE_US, Stalls


def test_one_large_request_is_free_and_a_stream_gets_a_small_share() -> None:
    stalls, now_us, pauses = Stalls(), 0, []
    for _ in range(100):
        now_us += 50_000
        stalls.charge("@lab", 50_000_000, now_us)
        pauses.append(stalls.pause_us("@lab", now_us))
        now_us += pauses[-1]

    assert (pauses[0], stalls.pause_us("@ads", now_us)) == (0, 0)
    assert 0.04 < 100 * 50_000 / now_us < 0.06


def test_a_suspended_host_causes_only_a_bounded_pause() -> None:
    stalls = Stalls()
    stalls.charge("@lab", 10**12, 0)

    assert stalls.pause_us("@lab", 0) == MAX_PAUSE_US
