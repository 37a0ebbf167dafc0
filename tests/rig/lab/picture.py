"""Draws which frameworks held the cpus during the day, and how long each job took.

To draw a finished day again, in the day's environment: python -m tests.rig.lab.picture build/rig/day/diary.json day.png
"""

import sys
from pathlib import Path
from typing import NamedTuple

import msgspec
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch

from tests.rig.lab.diary import Diary, Holding, Usage
from tests.rig.lab.layout import TEAMS


class Layer(NamedTuple):
    team: str
    label: str
    colour: str
    kinds: tuple[str, ...] = ()
    """How the names of its jobs, subroles and routines begin. The layer without any has all other jobs of its team."""


LAYERS = (
    Layer("bio", "PostgreSQL, Redis, web", "#12355B", ("db", "cache", "web", "orders")),
    Layer("bio", "PyTorch trainings", "#009E73", ("sweep", "resumed")),
    Layer("bio", "Python calls", "#2F7ED8", ("calls",)),
    Layer("bio", "Slurm arrays", "#A6D854", ("scan",)),
    Layer("bio", "MapReduce", "#5B2C9F", ("word-count",)),
    Layer("bio", "plain batches, a gang", "#C6E2F5"),
    Layer("ads", "etcd", "#5A2D0C", ("etcd",)),
    Layer("ads", "the data platform", "#7F7F7F", ("platform",)),
    Layer("ads", "Spark", "#F28E1C", ("spark", "executors")),
    Layer("ads", "MPI by sbatch", "#C1272D", ("mpi",)),
    Layer("ads", "pymesos (Mesos' API)", "#F08CC0", ("pymesos",)),
    Layer("ads", "a uv project", "#A88A00", ("uv",)),
    Layer("ads", "plain batches, ssh", "#FBE8B8"),
)
"""From the bottom up. One team has the cool colours, and the other the warm ones."""


def _find_layer(holding: Holding) -> Layer:
    team, _, subrole = holding.role.partition("/")
    layers = [layer for layer in LAYERS if layer.team == team]
    return next(layer for layer in layers if not layer.kinds or (subrole or holding.job_name).startswith(layer.kinds))


def _count_cpus(usage: Usage, layer: Layer) -> float:
    return sum(holding.cpus for holding in usage.holdings if _find_layer(holding) == layer)


def draw(diary: Diary, path: Path) -> None:
    figure = Figure(figsize=(12, 6), layout="constrained")
    above, below = figure.subplots(2, sharex=True, height_ratios=(4, 1))
    _draw_cpus(above, diary)
    _draw_jobs(below, diary)
    _draw_legend(above)

    for axes in (above, below):
        axes.spines[["top", "right"]].set_visible(False)
        for mark in diary.marks:
            axes.axvline(mark.at_s / 60, color="black", linewidth=0.8, linestyle=":")
    figure.savefig(path, dpi=100)


def _draw_cpus(axes: Axes, diary: Diary) -> None:
    # A new leader lists no tasks until the hosts have found it, although the tasks run on.
    usages = [usage for usage in diary.usages if usage.holdings]
    minutes = [usage.at_s / 60 for usage in usages]
    cpus = [[_count_cpus(usage, layer) for usage in usages] for layer in LAYERS]
    axes.stackplot(minutes, cpus, colors=[layer.colour for layer in LAYERS], step="post", linewidth=0)

    totals = [usage.total_cpus for usage in usages]
    axes.step(minutes, totals, where="post", color="black", linewidth=1)
    axes.set(ylabel="cpus", xmargin=0)
    for mark in diary.marks:
        title = mark.name.replace("-", " ")
        top = axes.get_xaxis_transform()
        axes.text(mark.at_s / 60, 1.02, title, rotation=40, rotation_mode="anchor", fontsize=9, transform=top)


def _draw_legend(axes: Axes) -> None:
    """List the layers in the order in which they lie, under their teams' names."""
    handles: list[Line2D | Patch] = [Line2D([], [], color="black", linewidth=1, label="all hosts, with rented ones")]
    for team in TEAMS:
        handles.append(Patch(visible=False, label=f"team {team.name}"))
        layers = (layer for layer in reversed(LAYERS) if layer.team == team.name)
        handles += (Patch(color=layer.colour, label=layer.label) for layer in layers)

    legend = axes.legend(handles=handles, loc="upper left", bbox_to_anchor=(1, 1), frameon=False, fontsize=11)
    for text in legend.get_texts():
        if text.get_text().startswith("team "):
            text.set_fontweight("bold")


def _draw_jobs(axes: Axes, diary: Diary) -> None:
    colours = {kind: layer.colour for layer in LAYERS for kind in layer.kinds}
    for job in (job for job in diary.jobs if job.kind in colours):
        axes.plot(job.submitted_s / 60, job.took_s, "X" if job.error else ".", color=colours[job.kind])
    axes.set(xlabel="minutes", ylabel="seconds to\nthe result", xmargin=0)


if __name__ == "__main__":
    diary_path, picture_path = map(Path, sys.argv[1:])
    draw(msgspec.json.decode(diary_path.read_bytes(), type=Diary), picture_path)
