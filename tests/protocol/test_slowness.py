"""Who is slow, compared with the others."""

import pytest

from mesos_actor.protocol.messages.timings import Timings
from mesos_actor.protocol.slowness import TimingWindow, find_slow


@pytest.mark.parametrize(
    ("ranges", "were_slow", "slow"),
    [
        ({"a": (350, 400), "b": (2, 30), "c": (2, 5)}, "", "a"),
        ({"a": (350, 400), "b": (0, 5)}, "", "a"),
        ({"a": (350, 400)}, "", ""),
        ({"a": (90, 95), "b": (1, 2)}, "", ""),
        ({"a": (2, 9_000), "b": (1, 2)}, "", ""),
        ({"a": (350, 400), "b": (2, 350), "c": (2, 350)}, "", ""),
        ({"a": (350, 400), "b": (350, 400), "c": (2, 5)}, "", ""),
        ({"a": (2, 400), "b": (2, 90)}, "a", "a"),
        ({"a": (2, 90), "b": (2, 5)}, "a", ""),
        ({"a": (350, 400), "b": (300, 400)}, "a", ""),
        ({"a": (350, 900), "b": (300, 800)}, "a", ""),
        ({"a": (350, 400), "b": (2, 9_000)}, "a", "a"),
        ({"a": (350, 900)}, "a", ""),
        ({"a": (0, 900)}, "a", ""),
    ],
)
def test_only_a_host_that_is_always_much_slower_becomes_slow(
    ranges: dict[str, tuple[int, int]], were_slow: str, slow: str
) -> None:
    timings = {name: Timings(*pair) for name, pair in ranges.items()}
    assert find_slow(timings, set(were_slow), limit_us=100) == list(slow)


def test_a_window_claims_no_least_time_before_it_is_full() -> None:
    window = TimingWindow(3)
    seen = []
    for sample_us in (9, 5, 7, 6):
        window.add(sample_us)
        seen.append(window.timings)
    assert seen == [Timings(0, 9), Timings(0, 9), Timings(5, 9), Timings(5, 7)]
