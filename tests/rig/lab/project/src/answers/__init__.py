"""`answer NUMBER` writes a multiple of its dependency's answer to NUMBER.txt."""

import sys
import time
from pathlib import Path

import solver

WORK_S = 20
"""Long enough for incidents to meet a task, and for the installations to take little of this machine."""


def main() -> None:
    number = int(sys.argv[1])
    time.sleep(WORK_S)
    Path(f"{number}.txt").write_text(str(number * solver.ANSWER))
