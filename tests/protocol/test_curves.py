"""A curve stays small, keeps its peaks, and knows when its task last did anything."""

from itertools import pairwise
from typing import Any

import pytest

from mesos_actor.apps.cli.views.curve_view import quiet_lines
from mesos_actor.protocol.curves import MAX_POINTS, Curve, add_sample
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.values import UseSample


def sample(time_s: int, **fields: Any) -> UseSample:
    fields = {"cpu_time_ms": 0, "memory_bytes": 1} | fields
    return UseSample(
        framework_id=FrameworkId("f"), container_id=ContainerId("c"), started_us=0, time_us=time_s * 10**6, **fields
    )


@pytest.mark.parametrize("spike_s", [1, 777, 2_000])
def test_a_long_life_fits_into_even_points_that_keep_a_spike(spike_s: int) -> None:
    curve = Curve(0)
    for time_s in range(1, 2_001):
        is_past = time_s >= spike_s
        use = {
            "cpu_time_ms": 4_000 * is_past,
            "memory_peak_bytes": 900 * is_past,
            "gpu_percent": 80 * (time_s == spike_s),
        }
        curve = add_sample(curve, sample(time_s, **use), output_bytes=time_s)

    longest_ms = max(later.end_ms - earlier.end_ms for earlier, later in pairwise(curve.points))
    assert len(curve.points) == MAX_POINTS
    assert curve.duration_ms == 2_000_000
    assert longest_ms <= 2 * curve.duration_ms / MAX_POINTS

    (spike,) = (point for point in curve.points if point.memory_bytes > 1)
    assert spike.memory_bytes == 900
    assert spike.cpus_milli == 4_000
    assert spike.gpu_percent == 80
    assert 0 <= spike.end_ms - spike_s * 1_000 < longest_ms


@pytest.mark.parametrize(
    ("use", "output_bytes", "is_quiet"),
    [
        ({"cpu_time_ms": 5_100}, 7, True),
        ({"cpu_time_ms": 9_000}, 7, False),
        ({"cpu_time_ms": 0}, 7, False),
        ({"other_cpu_time_ms": 4_000}, 7, False),
        ({"gpu_percent": 50}, 7, False),
        ({}, 8, False),
    ],
)
def test_a_task_is_quiet_only_without_any_sign_of_life(use: dict[str, int], output_bytes: int, is_quiet: bool) -> None:
    curve = add_sample(Curve(0), sample(10, cpu_time_ms=5_000), output_bytes=7)
    curve = add_sample(curve, sample(10 + 9 * 3_600, **{"cpu_time_ms": 5_000} | use), output_bytes)

    assert quiet_lines({"train.0": curve}) == ["train.0 runs, with no CPU or output for 9h0m."] * is_quiet


@pytest.mark.parametrize(("launched_s", "quiet_s"), [(-5, 300), (290, 10), (310, 0)])
def test_a_new_task_of_a_quiet_executor_is_quiet_only_since_its_launch(launched_s: int, quiet_s: int) -> None:
    curve = add_sample(Curve(0), sample(300, is_shared=True), output_bytes=0)

    assert curve.for_task(launched_s * 10**6).quiet_ms == quiet_s * 1_000


def test_a_sample_from_before_the_last_changes_nothing() -> None:
    curve = add_sample(Curve(0), sample(10), 0)

    assert add_sample(curve, sample(9, memory_bytes=5), 0) == curve


@pytest.mark.parametrize("in_sandbox_bytes", [0, 43])
def test_output_does_not_shrink_when_a_file_outside_the_sandbox_is_closed(in_sandbox_bytes: int) -> None:
    curve = add_sample(Curve(0), sample(2), output_bytes=5_000)
    assert not curve.is_output_partial

    curve = add_sample(curve, sample(4), output_bytes=in_sandbox_bytes)
    assert [point.output_bytes for point in curve.points] == [5_000, 5_000]
    assert curve.is_output_partial

    curve = add_sample(curve, sample(100), output_bytes=in_sandbox_bytes + 1)
    assert curve.quiet_ms == 0, "output to a smaller file is a sign of life"
