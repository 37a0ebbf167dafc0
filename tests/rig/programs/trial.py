"""`trial.py KIND` is one instance of a sweep. Its output and its files follow from its kind and its index.

Like most programs, it syncs nothing.
"""

import os
import random
import sys
import time
from typing import NamedTuple


class Kind(NamedTuple):
    instances: int
    longest_s: float
    lines: int
    max_file_bytes: int


KINDS = {
    "training": Kind(instances=50, longest_s=3, lines=20, max_file_bytes=100_000),
    "silent": Kind(instances=20, longest_s=3, lines=0, max_file_bytes=100_000),
    "rotated": Kind(instances=10, longest_s=6, lines=6_000, max_file_bytes=0),
    "quick": Kind(instances=30, longest_s=0, lines=1, max_file_bytes=4_096),
    "idle": Kind(instances=10, longest_s=1, lines=0, max_file_bytes=0),
}


def make_output(name: str, index: int) -> str:
    rng = random.Random(index)
    return "".join(f"{name} {index}: step {step}, loss {rng.random()}\n" for step in range(KINDS[name].lines))


def make_files(name: str, index: int) -> dict[str, bytes]:
    """Return the content of each file in the directory `model`."""
    max_bytes = KINDS[name].max_file_bytes
    if not max_bytes:
        return {}
    rng = random.Random(index)
    return {path: rng.randbytes(rng.randint(1, max_bytes)) for path in ("weights", "checkpoints/last")}


def main(name: str, index: int) -> None:
    output = make_output(name, index)
    middle = len(output) // 2
    print(output[:middle], end="")
    time.sleep(random.uniform(0, KINDS[name].longest_s))
    print(output[middle:], end="")

    for path, content in make_files(name, index).items():
        with open("unfinished", "wb") as file:
            file.write(content)
        os.renames("unfinished", f"model/{path}")


if __name__ == "__main__":
    main(sys.argv[1], int(os.environ["MESOS_ACTOR_INDEX"]))
