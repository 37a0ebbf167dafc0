"""Tasks' usage over time in a terminal: the sparklines of `show`, and the lines of `why` about idle tasks."""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from functools import reduce

from mesos_actor.apps.terminal.cells import duration, printable, size
from mesos_actor.apps.terminal.style import Style
from mesos_actor.features.curves.shell.reading import read_curves
from mesos_actor.protocol.curves import Curve, Point, merge_points
from mesos_actor.protocol.resources.text import scalars
from mesos_actor.runtime.client import Client
lazy from mesos_actor.protocol.rows.tasks import TaskRow

COLUMNS = 30
"""The width of a sparkline, in characters."""
MIN_QUIET_MS = 60_000
"""How long a task must have done nothing to be reported as quiet."""
MAX_CHECKED = 200
"""The most tasks whose curves `why` reads, oldest first."""
MAX_NAMED = 3
"""The most quiet tasks that `why` names."""


def curve_lines(task: TaskRow, curve: Curve, style: Style) -> list[str]:
    """Return a heading and a sparkline for each use. A full block is the request, or the peak if that is larger."""
    points = _evenly_spaced(curve)
    peak = reduce(merge_points, points)
    requested = {} if curve.is_shared else scalars(task["resources"])
    mem_bytes = round(requested.get("mem", 0) * 2**20)
    cpus = requested.get("cpus", 0)
    gpus = requested.get("gpus", 0)

    def line(name: str, values: Sequence[float], full: float, text: str) -> str:
        return f"    {name:<8}{_sparkline(values, full, style)}  {text}"

    def against(used: str, request: str) -> str:
        return f"up to {used}" if curve.is_shared else f"up to {used} of {request}"

    others = " and all that shared its process," if curve.is_shared else ""
    memory = [point.memory_bytes for point in points]
    cores = [point.cpus_milli / 1_000 for point in points]
    lines = [
        printable(f"{task['task_id']} ({task['state'].lower()}){others} over {duration(curve.duration_ms / 1_000)}"),
        line("memory", memory, mem_bytes, against(size(peak.memory_bytes), size(mem_bytes))),
        line("cpus", cores, cpus, against(f"{max(cores):.2f}", f"{cpus:g}")),
    ]
    if peak.gpu_percent is not None:
        cards = [(point.gpu_percent or 0) / 100 for point in points]
        lines.append(line("gpus", cards, gpus, against(f"{max(cards):.2f}", f"{gpus:g}")))
    total = f"at least {size(peak.output_bytes)}" if curve.is_output_partial else f"{size(peak.output_bytes)} in all"
    lines.append(line("output", [point.output_bytes for point in points], 0, total))
    if task["state"] == "RUNNING" and curve.quiet_ms >= MIN_QUIET_MS:
        lines.append(f"    {_quiet_text(curve)}")
    return lines


def _evenly_spaced(curve: Curve) -> list[Point]:
    """Return a point for each of COLUMNS equal times, with the peaks of all points that overlap it."""
    ends = [point.end_ms * COLUMNS for point in curve.points]
    columns = []
    for column in range(COLUMNS):
        first = bisect_right(ends, curve.duration_ms * column)
        last = bisect_left(ends, curve.duration_ms * (column + 1))
        columns.append(reduce(merge_points, curve.points[first : last + 1]))
    return columns


def _sparkline(values: Sequence[float], full: float, style: Style) -> str:
    levels = "▁▂▃▄▅▆▇█" if style.unicode else "_.:-=+*#"
    top = max(full, *values) or 1
    return "".join(levels[round(value / top * (len(levels) - 1))] for value in values)


def _quiet_text(curve: Curve) -> str:
    uses = "CPU" if curve.points[-1].gpu_percent is None else "CPU, GPU"
    return f"no {uses} or output for {duration(curve.quiet_ms / 1_000)}"


async def describe_quiet_tasks(client: Client, running: Sequence[TaskRow]) -> list[str]:
    """Return lines about those of the running tasks that have done nothing for a minute. Needs an asyncio loop."""
    oldest = sorted(running, key=lambda task: task["launched_us"])[:MAX_CHECKED]
    lines = quiet_lines(await read_curves(client, oldest))
    if len(running) > MAX_CHECKED:
        lines.append(f"Only the {MAX_CHECKED} oldest of {len(running):,} running tasks were checked for signs of life.")
    return lines


def quiet_lines(curves: Mapping[str, Curve]) -> list[str]:
    """Name the tasks that have been quiet for longest."""
    quiet = [task_id for task_id, curve in curves.items() if curve.quiet_ms >= MIN_QUIET_MS]
    quiet.sort(key=lambda task_id: -curves[task_id].quiet_ms)
    lines = [printable(f"{task_id} runs, with {_quiet_text(curves[task_id])}.") for task_id in quiet[:MAX_NAMED]]
    if len(quiet) > MAX_NAMED:
        lines.append(f"{len(quiet) - MAX_NAMED} more have been as quiet for over a minute.")
    return lines
