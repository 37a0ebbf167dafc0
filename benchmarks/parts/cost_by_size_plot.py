"""Draws cost_by_size.json, the result of cost_by_size.py, as cost_by_size.png. Needs `pip install matplotlib`."""

from __future__ import annotations

import json
from importlib import import_module
from pathlib import Path

HERE = Path(__file__).resolve().parent


def main() -> None:
    curves = json.loads((HERE / "cost_by_size.json").read_text())
    rows = (len(curves) + 1) // 2
    figure = import_module("matplotlib.figure").Figure(figsize=(10, 3 * rows), layout="constrained")
    for number, (title, points) in enumerate(curves.items(), 1):
        sizes, costs = zip(*points, strict=True)
        axes = figure.add_subplot(rows, 2, number)
        axes.semilogx(sizes, costs, "o-")
        axes.set(title=title, xlabel="size", ylim=(0, 1.3 * max(costs)))
        axes.set_xticks(sizes, [f"{size:,}" for size in sizes])
        axes.minorticks_off()
        axes.grid(alpha=0.3)
    figure.savefig(HERE / "cost_by_size.png", dpi=90)


if __name__ == "__main__":
    main()
