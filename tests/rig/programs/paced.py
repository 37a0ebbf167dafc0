"""Runs `example.py`, a training, slowly enough for faults to hit it, until a file `hurry` appears. The weights are the
same at any pace."""

import importlib
import itertools
import runpy
import time
from pathlib import Path

QUICK_STEPS = 12
"""More than lie between two checkpoints."""
PAUSE_S = 2

steps = itertools.count(1)


def pace(*_: object) -> None:
    step = next(steps)
    if step == QUICK_STEPS:
        print("is under way", flush=True)
    if step >= QUICK_STEPS and not Path("hurry").exists():
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    # Only the trainers' environment has PyTorch.
    importlib.import_module("torch.optim.optimizer").register_optimizer_step_post_hook(pace)
    runpy.run_path("example.py", run_name="__main__")
