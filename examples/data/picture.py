"""Draws each framework's share of the cluster over time, from the rows of `mesos-actor history --json`."""

import itertools
import math
from pathlib import Path
from typing import NamedTuple

from hosts import AGENTS
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import PercentFormatter
from teams import Row

CLUSTER_CPUS = sum(agent.cpus for agent in AGENTS)
LAYERS = (
    ("web/store", "web: S3 store", "#009E73"),
    ("web/flink", "web: Flink", "#0072B2"),
    ("web/batch", "web: batch", "#56B4E9"),
    ("ads/spark", "ads: Spark", "#E69F00"),
)
"""Role, label and colour, from the bottom."""


class Mark(NamedTuple):
    at_s: float
    text: str


class Panel(NamedTuple):
    title: str
    tasks: list[Row]
    end_s: float
    marks: list[Mark]


def _end_s(task: Row) -> float:
    return float(task["ended_us"] or math.inf) / 1e6


def count_cpus(tasks: list[Row], at_s: float) -> float:
    """Return what the tasks held at this Unix time."""
    return math.fsum(task["cpus_milli"] for task in tasks if task["launched_us"] / 1e6 <= at_s < _end_s(task)) / 1000


def draw(panels: list[Panel], path: Path) -> None:
    figure = Figure(figsize=(10, 1.6 + 2.4 * len(panels)), layout="constrained")
    column = figure.subplots(len(panels), sharex=True, squeeze=False)[:, 0]
    for axes, panel in zip(column, panels, strict=True):
        _draw_panel(axes, panel)

    column[-1].set_xlabel("seconds")
    figure.legend(*column[0].get_legend_handles_labels(), loc="outside lower center", ncols=len(LAYERS), frameon=False)
    figure.savefig(path, dpi=100)


def _draw_panel(axes: Axes, panel: Panel) -> None:
    start_s = min(task["launched_us"] for task in panel.tasks) / 1e6
    seconds = [step / 2 for step in range(1, int(2 * (panel.end_s - start_s)))]
    bottom = [0.0] * len(seconds)
    for role, label, colour in LAYERS:
        if tasks := [task for task in panel.tasks if task["role"] == role]:
            cpus = [count_cpus(tasks, start_s + second) for second in seconds]
            top = [below + held / CLUSTER_CPUS for below, held in zip(bottom, cpus, strict=True)]
            axes.fill_between(seconds, bottom, top, step="post", label=label, color=colour, linewidth=0)
            bottom = top

    # They come in close pairs, whose labels point away from each other.
    for mark, side in zip(panel.marks, itertools.cycle(("right", "left"))):
        axes.axvline(mark.at_s - start_s, color="black", linewidth=0.8, linestyle=":")
        axes.text(mark.at_s - start_s, 1.02, mark.text, ha=side, va="bottom", fontsize=9)

    axes.set(ylabel=f"share of {CLUSTER_CPUS:g} cpus", ylim=(0, 1), xmargin=0)
    axes.yaxis.set_major_formatter(PercentFormatter(1))
    axes.set_title(panel.title, loc="left")
    axes.spines[["top", "right"]].set_visible(False)
