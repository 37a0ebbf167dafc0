"""One training of the sweep: fit a line to points by gradient descent, and leave the line in `model.json`.

python train.py RATE   With too high a learning rate the training diverges, unless BACKTRACKS is set.
"""

import json
import math
import sys
from pathlib import Path
from statistics import fmean

BACKTRACKS = False
"""Whether a step that makes the loss worse is taken back, and the rate halved."""
STEPS = 500
POINTS = [(x, 3 * x + 1) for x in (-2, -1, 0, 1, 2)]


def measure_loss(slope: float, offset: float) -> float:
    errors = [slope * x + offset - y for x, y in POINTS]
    return sum(error * error for error in errors) / len(errors)


def train(rate: float) -> dict[str, float]:
    """Return the line's slope and offset. Raises ValueError if the training diverges."""
    slope = offset = 0.0
    for _ in range(STEPS):
        next_slope = slope - rate * fmean(2 * (slope * x + offset - y) * x for x, y in POINTS)
        next_offset = offset - rate * fmean(2 * (slope * x + offset - y) for x, y in POINTS)

        loss = measure_loss(next_slope, next_offset)
        if math.isinf(loss):
            raise ValueError("the loss is infinite")
        if BACKTRACKS and loss > measure_loss(slope, offset):
            rate /= 2
        else:
            slope, offset = next_slope, next_offset
    return {"slope": round(slope, 3), "offset": round(offset, 3)}


if __name__ == "__main__":
    model = train(float(sys.argv[1]))
    Path("model.json").write_text(json.dumps(model) + "\n")
