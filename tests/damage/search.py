"""Corrupts the state files of masters, agents, launchers and schedulers at random, and checks for silent corruption.

Each trial flips a bit, truncates a file, zeroes a sector or makes an append fail, then reads the files as a new process
would. The result must be the data that was written, or an error that names a file. Otherwise the exit status is 1.
"""

import argparse
import random
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.damage.specimens import SPECIMENS, damaged, refused

WELL = ("harmless", "refused")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tries", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    count = -(-options.tries // len(SPECIMENS))
    bad = 0
    for specimen in SPECIMENS:
        rng = random.Random(f"{options.seed}/{specimen.name}")
        verdicts: Counter[str] = Counter()
        for kind, tries, share in (("damage", damaged, 0.9), ("refused write", refused, 0.1)):
            with tempfile.TemporaryDirectory(prefix="mesos-actor-damage-") as name:
                for done, verdict in tries(specimen, round(count * share), rng, Path(name)):
                    verdicts[f"{kind} {verdict if verdict in WELL else 'NOT TOLD'}"] += 1
                    if verdict not in WELL:
                        bad += 1
                        print(f"  {specimen.name}: {done}: {verdict}", flush=True)
        print(f"{specimen.name}: {', '.join(f'{what} {n}' for what, n in sorted(verdicts.items()))}", flush=True)
    print(f"{count * len(SPECIMENS)} tries, {bad} of them neither harmless nor refused with a file's name")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
