"""Draws the samples that hog.py has saved. Needs the extra `docs`.

python -m benchmarks.containers.hog_plot benchmarks/containers/hog.json docs/hog.svg
"""

import json
import sys
from importlib import import_module
from pathlib import Path

MEASURES = ("Processors used", "Memory, MiB")
"""The values of a sample after its time."""


def main(samples: str, picture: str) -> None:
    """Draw one column for each run, and one row for each measure."""
    saved = json.loads(Path(samples).read_text())
    import_module("matplotlib").rcParams["svg.hashsalt"] = "hog"  # the same samples give the same file
    figure = import_module("matplotlib.figure").Figure(figsize=(9, 5), layout="constrained")
    grid = figure.subplots(len(MEASURES), len(saved["runs"]), sharex=True, sharey="row")
    for column, (title, containers) in zip(grid.T, saved["runs"].items(), strict=True):
        column[0].set_title(title.capitalize())
        column[-1].set_xlabel("Time, s")
        for name, points in containers.items():
            times_s, *measures = zip(*points, strict=True)
            for axes, values in zip(column, measures, strict=True):
                axes.plot(times_s, values, label=name)
                axes.grid(visible=True, alpha=0.3)
        column[-1].axhline(saved["requested_mib"], color="grey", linestyle="--", label="memory requested by each")
    for axes, measure in zip(grid[:, 0], MEASURES, strict=True):
        axes.set(ylabel=measure, ylim=(0, None))
    figure.legend(*grid[-1, 0].get_legend_handles_labels(), loc="outside lower center", ncols=4, frameon=False)
    figure.savefig(picture, metadata={"Date": None})


if __name__ == "__main__":
    main(*sys.argv[1:])
