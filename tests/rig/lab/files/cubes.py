"""`cubes.py NAME COUNT` prints the cubes of the first numbers, each from a call of its own."""

import sys
import time

from mesos_actor import ClusterExecutor


def cube(number: int) -> int:
    time.sleep(2)
    return number**3


if __name__ == "__main__":
    with ClusterExecutor(4, name=sys.argv[1], retries=2) as executor:
        print(list(executor.map(cube, range(int(sys.argv[2])))))
