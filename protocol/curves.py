"""A task's curve: a downsampled time series of its memory, CPU and GPU use and its output size, over its whole life."""

from msgspec import Struct
from msgspec.structs import replace

from mesos_actor.protocol.messages.values import UseSample

MAX_POINTS = 120
"""The most points in a task's curve; beyond that, neighbouring points are merged."""
MAX_QUIET_PERCENT = 1
"""The highest use of a core or a GPU, in percent, at which a task still counts as idle. A process that only waits still
wakes up now and then.
"""
MAX_QUIET_CPU_MS = 1_000
"""The most CPU time between two samples with which a task still counts as idle, however far apart they are: the average
over an agent's long absence could hide work.
"""


class Point(Struct, frozen=True, array_like=True):
    """One point of a task's usage curve. It covers the time since the point before, or since the task's start, and has
    the peaks of that time's samples.
    """

    end_ms: int
    """The end of the point's interval, counted from the task's start."""
    memory_bytes: int
    cpus_milli: int
    gpu_percent: int | None
    """The summed use of the task's GPUs; None if it has none, or they were not measured."""
    output_bytes: int
    """The bytes that the task has written to its standard output and error since its start."""


class Curve(Struct, frozen=True):
    """A time series of one task's resource use: at most MAX_POINTS points, oldest first. A read of the path `CURVE` in
    a sandbox gives this as JSON.
    """

    started_us: int
    points: tuple[Point, ...] = ()
    active_ms: int = 0
    """When a sample last found use of a CPU or a GPU, or new output; since the task's start."""
    cpu_time_ms: int = 0
    other_cpu_time_ms: int = 0
    memory_peak_bytes: int = 0
    output_bytes: int = 0
    """The size of the task's output at the last sample. The three fields before are that sample's too."""
    is_shared: bool = False
    """The curve is an executor's with all its tasks, so one task's request is no measure for it."""

    @property
    def is_output_partial(self) -> bool:
        """Whether output is out of sight, as in a closed file outside the sandbox. The task may have written more."""
        return bool(self.points) and self.output_bytes < self.points[-1].output_bytes

    @property
    def duration_ms(self) -> int:
        """The time that the points cover."""
        return self.points[-1].end_ms if self.points else 0

    @property
    def quiet_ms(self) -> int:
        """For how long before the last sample the task has neither computed nor printed."""
        return self.duration_ms - self.active_ms

    def for_task(self, launched_us: int) -> Curve:
        """Return the curve for a task with this time of launch, which cannot have been quiet before that."""
        if not self.is_shared:
            return self
        launched_ms = min((launched_us - self.started_us) // 1_000, self.duration_ms)
        return replace(self, active_ms=max(self.active_ms, launched_ms))


def add_sample(curve: Curve, sample: UseSample, output_bytes: int) -> Curve:
    """Return the curve with one more sample. A sample that is not newer than the last point changes nothing."""
    end_ms = (sample.time_us - curve.started_us) // 1_000
    elapsed_ms = end_ms - curve.duration_ms
    if elapsed_ms <= 0:
        return curve

    before = curve.points[-1] if curve.points else Point(0, 0, 0, None, 0)
    memory_bytes = before.memory_bytes if sample.memory_bytes is None else sample.memory_bytes
    if sample.memory_peak_bytes > curve.memory_peak_bytes:  # a spike between two samples
        memory_bytes = max(memory_bytes, sample.memory_peak_bytes)

    # Without cgroups, the total shrinks when a process ends. That is a sign of life, but gives no rate.
    used_ms = sample.cpu_time_ms - curve.cpu_time_ms
    changed_ms = abs(used_ms) + abs(sample.other_cpu_time_ms - curve.other_cpu_time_ms)
    has_computed = changed_ms > min(MAX_QUIET_CPU_MS, elapsed_ms * MAX_QUIET_PERCENT // 100)
    is_active = has_computed or (sample.gpu_percent or 0) > MAX_QUIET_PERCENT or output_bytes != curve.output_bytes

    # CPU time comes in ticks, so the moment between a sample and the task's end gives no true rate.
    cpus_milli = max(0, used_ms) * 1_000 // elapsed_ms if elapsed_ms >= 1_000 else before.cpus_milli
    point = Point(end_ms, memory_bytes, cpus_milli, sample.gpu_percent, max(output_bytes, before.output_bytes))
    return replace(
        curve,
        points=_within_limit((*curve.points, point)),
        active_ms=end_ms if is_active else curve.active_ms,
        cpu_time_ms=sample.cpu_time_ms,
        other_cpu_time_ms=sample.other_cpu_time_ms,
        memory_peak_bytes=max(curve.memory_peak_bytes, sample.memory_peak_bytes, memory_bytes),
        output_bytes=output_bytes,
        is_shared=sample.is_shared,
    )


def _within_limit(points: tuple[Point, ...]) -> tuple[Point, ...]:
    """Merge the two neighbours that cover the least time together, so that all points cover about the same."""
    if len(points) <= MAX_POINTS:
        return points

    ends_ms = [0, *(point.end_ms for point in points)]
    spans_ms = [end_ms - begin_ms for begin_ms, end_ms in zip(ends_ms, ends_ms[2:], strict=False)]
    at = spans_ms.index(min(spans_ms))
    return (*points[:at], merge_points(points[at], points[at + 1]), *points[at + 2 :])


def merge_points(earlier: Point, later: Point) -> Point:
    """Return one point for the times of both, with their peaks."""
    measured = [point.gpu_percent for point in (earlier, later) if point.gpu_percent is not None]
    return Point(
        later.end_ms,
        max(earlier.memory_bytes, later.memory_bytes),
        max(earlier.cpus_milli, later.cpus_milli),
        max(measured, default=None),
        later.output_bytes,
    )
