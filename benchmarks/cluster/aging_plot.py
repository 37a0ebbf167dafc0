"""Draws aging.json, the result of aging.py, as aging.png. Needs `pip install matplotlib`."""

from __future__ import annotations

import json
import re
from importlib import import_module
from pathlib import Path

HERE = Path(__file__).resolve().parent


def main() -> None:
    saved = json.loads((HERE / "aging.json").read_text())
    minutes = saved["minutes"]
    figure = import_module("matplotlib.figure").Figure(figsize=(10, 7), layout="constrained")
    figure.suptitle(f"Three masters and two agents during {saved['tasks']:,} tasks; the second half is shaded")
    for axes, (title, curves) in zip(figure.subplots(2, 2).flat, saved["curves"].items(), strict=True):
        colours: dict[str, str] = {}
        for name, values in curves.items():
            kind = re.sub(r" ?\d+", "", name)
            label = None if kind in colours else kind
            axes.plot(minutes, values, colours.setdefault(kind, f"C{len(colours)}"), label=label, linewidth=1)
        axes.axvspan(minutes[len(minutes) // 2], minutes[-1], color="0.93", zorder=0)
        axes.set(title=title, xlabel="minutes", xlim=(0, minutes[-1]), ylim=0)
        axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.2), ncols=4, frameon=False, fontsize=8)
    figure.savefig(HERE / "aging.png", dpi=90)


if __name__ == "__main__":
    main()
