"""`estimate.py home|cluster` prints estimates that depend on what the script has set up in its own process."""

import decimal
import os
import random
import sys
from concurrent.futures import ProcessPoolExecutor

from mesos_actor import ClusterExecutor

decimal.getcontext().prec = 7
SEED = int(os.environ["SEED"])
SETTINGS = {"draws": 1_000}


def estimate(part: int) -> str:
    draws = random.Random(SEED + part)
    hits = sum(draws.random() ** 2 + draws.random() ** 2 < 1 for _ in range(SETTINGS["draws"]))
    return str(decimal.Decimal(4 * hits) / SETTINGS["draws"] / 3)


if __name__ == "__main__":
    with ProcessPoolExecutor(2) if sys.argv[1] == "home" else ClusterExecutor(2, retries=2) as executor:
        print(*executor.map(estimate, range(6)))
