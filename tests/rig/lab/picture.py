"""Draws who held the cpus during the day, and how long each job took."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from tests.rig.lab.shares import Sample
from tests.rig.premises import Mark
from tests.rig.work.routines import Outcome


class Diary(NamedTuple):
    samples: list[Sample]
    jobs: list[Outcome]
    marks: list[Mark]


class Layer(NamedTuple):
    member: str
    kind: str
    label: str
    colour: str


LAYERS = (
    Layer("finn", "orders", "bio: database and web", "#003F63"),
    Layer("eve", "calls", "bio: Python calls and a gang", "#0072B2"),
    Layer("gil", "sweep", "bio: sweeps of PyTorch trainings", "#009E73"),
    Layer("dee", "array", "bio: arrays", "#8FCDF0"),
    Layer("cy", "spark", "ads: Spark and ssh", "#7A3500"),
    Layer("ben", "mpi", "ads: MPI by sbatch", "#D55E00"),
    Layer("ada", "files", "ads: arrays", "#F5C767"),
)


def draw(diary: Diary, path: Path) -> None:
    figure = Figure(figsize=(11, 6), layout="constrained")
    above, below = figure.subplots(2, sharex=True, height_ratios=(5, 2))
    _draw_cpus(above, diary)
    _draw_jobs(below, diary)

    for axes in (above, below):
        axes.spines[["top", "right"]].set_visible(False)
        for mark in diary.marks:
            axes.axvline(mark.at_s / 60, color="black", linewidth=0.8, linestyle=":")

    figure.legend(loc="outside lower center", ncols=4, frameon=False)
    figure.savefig(path, dpi=100)


def _draw_cpus(axes: Axes, diary: Diary) -> None:
    minutes = [sample.at_s / 60 for sample in diary.samples]
    cpus = [[sample.count_cpus([layer.member]) for sample in diary.samples] for layer in LAYERS]
    labels = [layer.label for layer in LAYERS]
    axes.stackplot(minutes, cpus, labels=labels, colors=[layer.colour for layer in LAYERS], step="post")

    totals = [sample.total_cpus for sample in diary.samples]
    axes.step(minutes, totals, where="post", color="black", linewidth=1, label="all hosts, with the pool's")
    axes.set(ylabel="cpus", xmargin=0)
    for mark in diary.marks:
        title = mark.name.replace("-", " ")
        top = axes.get_xaxis_transform()
        axes.text(mark.at_s / 60, 1.02, title, rotation=40, rotation_mode="anchor", fontsize=8, transform=top)


def _draw_jobs(axes: Axes, diary: Diary) -> None:
    colours = {layer.kind: layer.colour for layer in LAYERS}
    for job in (job for job in diary.jobs if job.kind in colours):
        axes.plot(job.submitted_s / 60, job.took_s, "X" if job.error else ".", color=colours[job.kind])
    axes.set(xlabel="minutes", ylabel="from submission\nto result, s", xmargin=0)
