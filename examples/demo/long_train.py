"""A long training, which saves a checkpoint in the folder `out` after each step. It knows nothing of the cluster.

python long_train.py [PAUSE_S]   Pauses after each step, but only until it is interrupted, to keep the demo short.
"""

import json
import sys
import time
from pathlib import Path

CHECKPOINT = Path("out/checkpoint.json")
STEPS = 500
RATE = 0.001
"""So low that every step still shows in the result."""


def main(pause_s: float) -> None:
    done, slope = 0, 0.0
    if CHECKPOINT.exists():
        done, slope = json.loads(CHECKPOINT.read_text())
        pause_s = 0

    print(f"starts after step {done}", flush=True)
    for step in range(done + 1, STEPS + 1):
        slope -= RATE * 2 * (slope - 3)
        draft = CHECKPOINT.with_suffix(".new")  # a stop must not leave half a checkpoint
        draft.write_text(json.dumps([step, slope]))
        draft.replace(CHECKPOINT)
        if pause_s:
            print(f"has saved step {step}", flush=True)
            time.sleep(pause_s)
    print(f"ends after step {STEPS} with the slope {slope}")


if __name__ == "__main__":
    main(float(sys.argv[1]) if sys.argv[1:] else 0)
