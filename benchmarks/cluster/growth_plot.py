"""Draws growth.json, the result of growth.py, as growth.png. Needs `pip install matplotlib`."""

from __future__ import annotations

import json
from importlib import import_module
from pathlib import Path

HERE = Path(__file__).resolve().parent
LOADED = "with 10 tasks an agent (100,000 at most)"
PANELS = (
    ("CPU time to add one, µs", {"agent_us": "agent", "task_us": "running task", "framework_us": "framework"}),
    ("Memory for one, KiB", {"agent_kib": "agent", "task_kib": "running task", "framework_kib": "framework"}),
    ("Load at rest, % of a core", {"empty_percent": "agents only", "loaded_percent": LOADED}),
    ("Resident memory, MiB", {"empty_mib": "agents only", "loaded_mib": LOADED}),
)


def main() -> None:
    saved = json.loads((HERE / "growth.json").read_text())
    agents = [point["agents"] for point in saved["points"]]
    figure = import_module("matplotlib.figure").Figure(figsize=(10, 7), layout="constrained")
    figure.suptitle(f"One master's costs by cluster size ({saved['host']})")
    for axes, (title, curves) in zip(figure.subplots(2, 2).flat, PANELS, strict=True):
        for name, label in curves.items():
            axes.loglog(agents, [point[name] for point in saved["points"]], "o-", label=label, nonpositive="mask")
        axes.set(title=title, xlabel="agents")
        axes.set_xticks(agents, [f"{count:,}" for count in agents])
        axes.yaxis.get_major_locator().set_params(subs=(1, 2, 5))
        axes.yaxis.set_major_formatter("{x:,g}")
        axes.minorticks_off()
        axes.grid(alpha=0.3)
        axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.2), ncols=3, frameon=False, fontsize=9)
    figure.savefig(HERE / "growth.png", dpi=90)


if __name__ == "__main__":
    main()
