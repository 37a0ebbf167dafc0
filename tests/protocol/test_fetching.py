"""The rule for a source that is away."""

from mesos_actor.protocol.fetching import Progress
from mesos_actor.protocol.messages.containers import FetchState


def test_only_bytes_beyond_all_earlier_attempts_renew_the_patience() -> None:
    now_s = 0
    progress = Progress("downloading data", 600, lambda: now_s)
    now_s = 5_000
    progress.count(1 << 20)
    assert progress.report() == (FetchState.ADVANCING, "downloading data: 1.0 MiB")

    now_s += 599
    assert not progress.record_error("reset")
    assert progress.report() == (FetchState.STALLED, "downloading data: 1.0 MiB, no progress for 599 s: reset")

    progress.count(0)
    progress.count(1 << 20)
    now_s += 1
    assert progress.record_error("reset").startswith("reset; gave up after 600 s")
