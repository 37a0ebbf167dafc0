"""Compares the main figures of this checkout with those of other commits, measured in alternating order.

    python benchmarks/compare.py COMMIT [COMMIT ...] [--rounds 5] [--only tasks,idle]

Each commit is unpacked into a temporary directory, and runs its own benchmarks on this Python. Printed for each figure:
both medians, and the median and range of the ratios of the rounds. A ratio above 1 means that this checkout is better.
A change is called `better` or `worse` only if it exceeds 3 % and all of at least five rounds agree on its direction.
"""

from __future__ import annotations

import argparse
import os
import re
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from local_cluster import local_cluster, quiet

ROOT = Path(__file__).resolve().parents[1]
TOLERANCE, MIN_ROUNDS = 0.03, 5
NUMBER = r"([\d,.]+)"


class Figure(NamedTuple):
    """A number in a benchmark's output."""

    name: str
    pattern: str = ""
    """A regular expression whose group is the number; empty: the CPU time of the command, in seconds."""
    is_rate: bool = False
    """Whether more is better."""


STATUS_TIME = Figure("status, start to end, s")
"""Elapsed time instead of CPU time."""

BENCHMARKS: dict[str, tuple[str, tuple[Figure, ...]]] = {
    "tasks": (
        "benchmarks/tasks.py --tasks 1000 --rounds 1 --latency 0",
        (Figure("true tasks/s", rf"median: {NUMBER}/s", True), Figure("CPU ms a task", rf"{NUMBER} ms of our CPU")),
    ),
    "slots": (
        "benchmarks/tasks.py --tasks 400 --slots 2 --rounds 1 --latency 0",
        (Figure("true tasks/s, 2 slots", rf"median: {NUMBER}/s", True),),
    ),
    "latency": (
        "benchmarks/tasks.py --tasks 100 --rounds 1 --latency 100",
        (Figure("one true task, ms", rf"offer in hand: median {NUMBER} ms"),),
    ),
    "register": (
        "benchmarks/control_plane.py register",
        (Figure("10,000 agents, CPU s", rf"master's CPU {NUMBER} s"),),
    ),
    "control": (
        "benchmarks/control_plane.py tasks --tasks 10000 --rounds 1",
        (
            Figure("control plane, tasks/s", rf"median: {NUMBER}/s", True),
            Figure("master's CPU ms a task", rf"master's CPU {NUMBER} ms"),
        ),
    ),
    "actors": (
        "benchmarks/actors.py --seconds 0.2 --repeats 1",
        (
            Figure("messages/s in a process", rf"aim\n.{{36}} +{NUMBER}", True),
            Figure("simulator events/s", rf"\nsimul.{{31}} +{NUMBER}", True),
        ),
    ),
    "idle": ("benchmarks/idle.py --seconds 1", (Figure("idle agent, MiB", rf"and launcher: PSS {NUMBER}"),)),
    "version": ("-m mesos_actor --version", (Figure("--version, CPU s"),)),
    "status": ("-m mesos_actor status", (Figure("status, CPU s"), STATUS_TIME)),
}
"""Name -> Python's arguments, and the figures."""


def unpack(commit: str, directory: Path) -> Path:
    """Unpack `commit` into the new `directory`, and return the directory. Raises CalledProcessError."""
    directory.mkdir()
    archive = subprocess.check_output(["git", "-C", str(ROOT), "archive", "--end-of-options", commit])
    subprocess.run(["tar", "-x", "-C", str(directory)], input=archive, check=True)
    return directory


def measure(tree: Path, benchmark: str, env: dict[str, str]) -> dict[Figure, float]:
    """Run one benchmark of `tree`, and return its figures. Exits if one of them is not in the output."""
    arguments, figures = BENCHMARKS[benchmark]
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    command, began_s = [sys.executable, *arguments.split()], time.monotonic()
    output = subprocess.check_output(command, cwd=tree, env=env | {"PYTHONPATH": str(tree)}, text=True)
    values = dict.fromkeys(figures, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s)
    for figure in figures:
        if figure is STATUS_TIME:
            values[figure] = time.monotonic() - began_s
        elif figure.pattern:
            found = re.search(figure.pattern, output) or sys.exit(f"{arguments} printed no {figure.name}:\n{output}")
            values[figure] = float(found[1].replace(",", ""))
    return values


def row(figure: Figure, theirs: list[float], ours: list[float]) -> str:
    """The line of the table for one figure; the lists have a value for each round."""
    ratios = [new / old if figure.is_rate else old / new for old, new in zip(theirs, ours, strict=True)]
    ratio, least, most = statistics.median(ratios), min(ratios), max(ratios)
    verdict = "within the noise"
    if len(ratios) >= MIN_ROUNDS and abs(ratio - 1) > TOLERANCE and not least <= 1 <= most:
        verdict = "better" if ratio > 1 else "worse"
    medians = f"{statistics.median(theirs):>10.6g} {statistics.median(ours):>10.6g}"
    return f"{figure.name:26} {medians}  {ratio:.2f} ({least:.2f} to {most:.2f})  {verdict}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commits", nargs="+", metavar="COMMIT")
    parser.add_argument("--rounds", type=int, default=MIN_ROUNDS)
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(BENCHMARKS))
    options = parser.parse_args()
    if unknown := set(options.only) - set(BENCHMARKS):
        parser.error(f"--only: {', '.join(sorted(unknown))}: no such benchmark; give some of {', '.join(BENCHMARKS)}")
    print(quiet(), flush=True)
    values: dict[Figure, dict[Path, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory() as directory, local_cluster() as cluster:
        others = [unpack(commit, Path(directory, str(at))) for at, commit in enumerate(options.commits)]
        trees = [*others, ROOT]
        for tree in trees:
            sources = [*(tree / "mesos_actor").iterdir(), tree / "benchmarks"]
            subprocess.run([sys.executable, "-m", "compileall", "-q", *sources], check=True)
        reach = {"MESOS_ACTOR_MASTERS": cluster.masters, "MESOS_ACTOR_KEY_DIR": str(cluster.key_dir)}
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
            for benchmark in options.only:
                for tree in trees[::-1] if number % 2 else trees:
                    env = os.environ | (reach if benchmark == "status" else {})
                    for figure, value in measure(tree, benchmark, env).items():
                        values[figure][tree].append(value)
    for commit, tree in zip(options.commits, others, strict=True):
        print(f"\n{'':26} {commit[:10]:>10} {'here':>10}  ratio")
        for figure, found in values.items():
            print(row(figure, found[tree], found[ROOT]))


if __name__ == "__main__":
    main()
