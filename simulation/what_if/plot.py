"""Draws the replay of a job log as SVG: utilization, queue length and each job's wait over one time axis, coloured by
the jobs' widths.

The SVG is written directly, because a plain installation has no plotting library.
"""

import math
from collections.abc import Sequence
from html import escape
from typing import NamedTuple

from mesos_actor.simulation.what_if.replay import JobOutcome, Period
from mesos_actor.simulation.what_if.report import WIDTH_NAMES, ReplayReport, width_class_of, width_of

COLOURS = ("#56b4e9", "#009e73", "#e69f00", "#b8336a")
"""The colour of each class of job width, from narrow to wide."""
LEFT = 56
"""The left margin of the charts, in pixels."""
TOP = 84
"""The top margin of the first chart, in pixels."""
PANEL_WIDTH = 880
"""The width of a chart, in pixels."""
PANEL_HEIGHT = 150
"""The height of a chart, in pixels."""
PANEL_PITCH = 200
"""The vertical distance from one chart to the next, in pixels."""
BINS = 440
"""The number of equal intervals into which the time axis is divided."""
MAX_TICKS = 5
"""The most ticks on a vertical axis. The time axis has up to three times as many."""

type Layers = dict[str, list[float]]
"""Class of width -> a mean value for each interval of time."""


class Unit(NamedTuple):
    """A unit of time for a chart's axis, with its name and its length in seconds."""

    name: str
    seconds: int


UNITS = (Unit("days", 86_400), Unit("hours", 3_600), Unit("minutes", 60), Unit("seconds", 1))
"""The units of time for an axis, the longest first."""


def _choose_unit(longest_s: float) -> Unit:
    return next((unit for unit in UNITS if longest_s >= 4 * unit.seconds), UNITS[-1])


def _find_span_s(report: ReplayReport) -> float:
    return max(report["makespan_s"], report["measured_s"], 1)


def sample_use(report: ReplayReport, outcomes: Sequence[JobOutcome], bins: int) -> Layers:
    """The cpus or GPUs in use, in `bins` equal intervals of the replay."""
    resource = report["resource"]
    layers = {name: [0.0] * bins for name in WIDTH_NAMES[resource]}
    for outcome in outcomes:
        layer = layers[width_class_of(outcome.job, resource)]
        for period in outcome.periods:
            _add_period(layer, period, width_of(outcome.job, resource), _find_span_s(report))
    return layers


def sample_queue(report: ReplayReport, outcomes: Sequence[JobOutcome], bins: int) -> Layers:
    """Like `sample_use`, for the number of waiting jobs."""
    resource = report["resource"]
    span_s = _find_span_s(report)
    layers = {name: [0.0] * bins for name in WIDTH_NAMES[resource]}
    for outcome in outcomes:
        if outcome.framework_id:
            waited = Period(outcome.job.submit_s, span_s if outcome.start_s is None else outcome.start_s)
            _add_period(layers[width_class_of(outcome.job, resource)], waited, 1, span_s)
    return layers


def sum_layers(layers: Layers) -> list[float]:
    """The total of each interval."""
    return [sum(values) for values in zip(*layers.values(), strict=True)]


def _add_period(layer: list[float], period: Period, amount: float, span_s: float) -> None:
    start = period.start_s / span_s * len(layer)
    end = min(1, period.end_s / span_s) * len(layer)
    for index in range(int(start), math.ceil(end)):
        layer[index] += amount * (min(end, index + 1) - max(start, index))


def _choose_ticks(highest: float, most: int) -> list[float]:
    power = 10.0 ** math.floor(math.log10(highest / most))
    step = next(power * factor for factor in (1, 2, 5, 10, 20) if power * factor * most >= highest)
    return [step * index for index in range(int(highest / step) + 1)]


def _text(x: float, y: float, text: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {style}>{escape(text)}</text>'


class _Panel:
    """One chart with its axes. `elements` are its SVG."""

    def __init__(self, row: int, title: str, highest: float, span_s: float) -> None:
        self._bottom = TOP + row * PANEL_PITCH + PANEL_HEIGHT
        self._highest = max(highest, 1)
        self._span_s = span_s
        self.elements = [_text(LEFT, self._bottom - PANEL_HEIGHT - 10, title, 'font-weight="bold"')]

        for tick in _choose_ticks(self._highest, MAX_TICKS):
            self.elements.append(f'<path d="M{LEFT} {self._y(tick)}h{PANEL_WIDTH}" stroke="#ddd"/>')
            self.elements.append(_text(LEFT - 6, self._y(tick) + 4, f"{tick:g}", 'text-anchor="end"'))

        unit = _choose_unit(span_s)
        for tick in _choose_ticks(span_s / unit.seconds, 3 * MAX_TICKS):
            x = self._x(tick * unit.seconds)
            self.elements.append(_text(x, self._bottom + 16, f"{tick:g}", 'text-anchor="middle"'))

    def _x(self, time_s: float) -> int:
        return round(LEFT + PANEL_WIDTH * time_s / self._span_s)

    def _y(self, value: float) -> int:
        return round(self._bottom - PANEL_HEIGHT * value / self._highest)

    def draw_stack(self, layers: Layers) -> None:
        """Each layer is drawn from the axis up, and the lower ones then cover it."""
        heights = sum_layers(layers)
        for colour, layer in zip(reversed(COLOURS), reversed(layers.values()), strict=True):
            steps = "".join(f"V{self._y(height)}h{PANEL_WIDTH // BINS}" for height in heights)
            self.elements.append(f'<path d="M{LEFT} {self._bottom}{steps}V{self._bottom}z" fill="{colour}"/>')
            heights = [height - value for height, value in zip(heights, layer, strict=True)]

    def draw_dots(self, points: Sequence[tuple[float, float]], colour: str) -> None:
        """Dots on the same pixel are drawn once, which bounds the file's size."""
        pixels = sorted({(self._x(time_s), self._y(value)) for time_s, value in points})
        dots = "".join(f"M{x} {y}h.1" for x, y in pixels)
        self.elements.append(f'<path d="{dots}" stroke="{colour}" stroke-width="4" stroke-linecap="round"/>')


def draw_svg(title: str, report: ReplayReport, outcomes: Sequence[JobOutcome]) -> str:
    """Return the picture."""
    resource = report["resource"]
    span_s = _find_span_s(report)

    use = _Panel(0, f"{resource} in use, of {report['capacity']:g}", report["capacity"], span_s)
    use.draw_stack(sample_use(report, outcomes, BINS))

    waiting = sample_queue(report, outcomes, BINS)
    queue = _Panel(1, "waiting jobs", max(sum_layers(waiting)), span_s)
    queue.draw_stack(waiting)

    longest_s = report["max_wait_s"] or 0
    unit = _choose_unit(longest_s)
    waits = _Panel(2, f"each job's wait in {unit.name}, at its submission", longest_s / unit.seconds, span_s)
    started = [outcome for outcome in outcomes if outcome.start_s is not None]

    labels = [_text(LEFT, 26, title, 'font-size="16"'), _text(LEFT, 50, f"{resource} of a job:")]
    for index, name in enumerate(WIDTH_NAMES[resource]):
        own = (outcome for outcome in started if width_class_of(outcome.job, resource) == name)
        waits.draw_dots([(outcome.job.submit_s, outcome.wait_s / unit.seconds) for outcome in own], COLOURS[index])

        x = LEFT + 100 + 64 * index
        labels.append(f'<rect x="{x}" y="40" width="12" height="12" fill="{COLOURS[index]}"/>')
        labels.append(_text(x + 17, 50, name))

    width = LEFT + PANEL_WIDTH + 24
    height = TOP + 3 * PANEL_PITCH
    axis = f"{_choose_unit(span_s).name} since the first submission"
    labels.append(_text(LEFT + PANEL_WIDTH / 2, height - 12, axis, 'text-anchor="middle"'))

    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" '
        'font-family="sans-serif" font-size="12" fill="#222"><rect width="100%" height="100%" fill="white"/>'
    )
    return "\n".join([opening, *labels, *use.elements, *queue.elements, *waits.elements, "</svg>\n"])
