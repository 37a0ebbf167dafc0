"""Pacing: a process pauses only while pauses collect many messages."""

from __future__ import annotations

import pytest

from mesos_actor.runtime.pacing import Pacer

MS_NS = 1_000_000


def paused_shares(*phases: tuple[int, int]) -> list[float]:
    """Return the share of each 10 s phase that is spent in pauses. A phase has messages per ms and per 8 ms pause."""
    pacer, now_ms, handled = Pacer(15), 0, 0
    shares = []
    for per_ms, per_pause in phases:
        end_ms, paused_ms = now_ms + 10_000, 0
        while now_ms < end_ms:
            if pacer.wants_pause(now_ms * MS_NS, handled):
                pacer.paused(handled)
                now_ms, handled, paused_ms = now_ms + 8, handled + per_pause, paused_ms + 8
            else:
                now_ms, handled = now_ms + 1, handled + per_ms
        shares.append(paused_ms / 10_000)
    return shares


def test_a_quiet_process_never_pauses() -> None:
    assert paused_shares((1, 8)) == [0]


@pytest.mark.parametrize("in_flight", [1, 4, 8])
def test_pauses_end_when_peers_wait_and_resume_when_they_have_more_work(in_flight: int) -> None:
    deep, shallow, deep_again = paused_shares((5, 40), (5, in_flight), (5, 40))
    assert min(deep, deep_again) > 0.9
    assert shallow < 0.03
