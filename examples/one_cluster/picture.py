"""Draws who used what over time, from the rows of `mesos-actor history --json`."""

from pathlib import Path
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure

Row = dict[str, Any]
ROLES = {
    "shop/storage": ("storage: Redis", "#009E73"),
    "shop/flow": ("flow: Prefect, dask", "#CC79A7"),
    "shop/stream": ("stream: FastStream", "#0072B2"),
    "shop/batch": ("batch: forecasts", "#E69F00"),
}
"""The label and colour of each role, from the bottom of the stack. The colours are Okabe and Ito's."""
MIN_LABELLED_SHARE = 0.09
"""A task is labelled if it is at least this part of the picture's width."""


def draw(tasks: list[Row], cluster_cpus: float, path: Path) -> None:
    """Save a picture of ended tasks: their cpus by role, and below that each task on its host."""
    first_us = min(task["launched_us"] for task in tasks)
    tasks = [
        task | {"from_s": (task["launched_us"] - first_us) / 1e6, "to_s": (task["ended_us"] - first_us) / 1e6}
        for task in sorted(tasks, key=lambda task: task["launched_us"])
    ]
    figure = Figure(figsize=(10, 6), layout="constrained")
    roles, hosts = figure.subplots(2, sharex=True)
    _draw_roles(roles, tasks, cluster_cpus)
    _draw_hosts(hosts, tasks)
    for axes in (roles, hosts):
        axes.spines[["top", "right"]].set_visible(False)
        axes.margins(x=0)
    figure.legend(loc="outside upper center", ncols=len(ROLES), frameon=False)
    figure.savefig(path, dpi=110)


def _draw_roles(axes: Axes, tasks: list[Row], cluster_cpus: float) -> None:
    times_s = sorted(task[end] for task in tasks for end in ("from_s", "to_s"))
    cpus = [
        [
            sum(t["cpus_milli"] for t in tasks if t["role"] == role and t["from_s"] <= now < t["to_s"]) / 1000
            for now in times_s
        ]
        for role in ROLES
    ]
    labels, colours = zip(*ROLES.values(), strict=True)
    axes.stackplot(times_s, cpus, labels=labels, colors=colours, step="post", linewidth=0, snap=False)
    axes.axhline(cluster_cpus, color="black", linewidth=0.8, linestyle="--")
    axes.annotate("the whole cluster", (0, cluster_cpus), xytext=(4, 3), textcoords="offset points", fontsize=9)
    axes.set(ylabel="allocated cpus", ylim=(0, cluster_cpus * 1.1))
    axes.set_title("By role", loc="left")


def _draw_hosts(axes: Axes, tasks: list[Row]) -> None:
    top, width_s = 0.0, max(task["to_s"] for task in tasks)
    middles = {}
    for host in sorted({task["hostname"] for task in tasks}):
        busy_until_s: list[float] = []
        for task in (task for task in tasks if task["hostname"] == host):
            line = next((line for line, end_s in enumerate(busy_until_s) if end_s <= task["from_s"]), len(busy_until_s))
            busy_until_s[line : line + 1] = [task["to_s"]]
            length_s = task["to_s"] - task["from_s"]
            axes.barh(top + line, length_s, 0.9, task["from_s"], color=ROLES[task["role"]][1], edgecolor="white")
            if length_s >= MIN_LABELLED_SHARE * width_s and task["role"] != "shop/batch":
                middle_s = task["from_s"] + length_s / 2
                label = task["name"].partition("/")[0]  # a batch's task is named BATCH/GROUP
                axes.text(middle_s, top + line, label, ha="center", va="center", color="white", fontsize=9)
        middles[host] = top + (len(busy_until_s) - 1) / 2
        top += len(busy_until_s) + 0.5
    axes.set_yticks(list(middles.values()), list(middles))
    axes.invert_yaxis()
    axes.set_xlabel("seconds")
    axes.set_title("By host: one bar for each task", loc="left")
