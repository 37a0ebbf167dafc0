"""Compares this checkout with other commits, measured in alternating order.

    python -m benchmarks.compare COMMIT [COMMIT ...] [--rounds 5] [--only status,idle]

By default it times what users type, on a one-host cluster of each commit. --only also takes benchmarks of parts, of
which each commit runs its own version. All use this Python and its packages. Printed for each figure: both medians, and
the median and range of the ratios of the rounds. A ratio above 1 means that this checkout is better.
A change is called `better` or `worse` only if it exceeds 3 % and all of at least five rounds agree on its direction.
"""

import argparse
import re
import site
import statistics
import subprocess
import sys
import tempfile
import venv
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from timeit import timeit
from typing import NamedTuple

from benchmarks.measuring import quiet
from benchmarks.peers.contestants import SHORT_TASK, MesosActor

ROOT = Path(__file__).resolve().parents[1]
TOLERANCE, MIN_ROUNDS = 0.03, 5
NUMBER = r"([\d,.]+)"


class Figure(NamedTuple):
    """A number in a benchmark's output."""

    name: str
    pattern: str = ""
    """A regular expression whose group is the number."""
    is_rate: bool = False
    """Whether more is better."""


TYPED = {
    "status": Figure("status, s"),
    "run": Figure("run -- true, s"),
    "run-array": Figure("array by run, tasks/s", is_rate=True),
    "submit-array": Figure("array by submit, tasks/s", is_rate=True),
    "calls": Figure("small calls/s", is_rate=True),
}
"""What users type."""
REPEATS = {"status": 7, "run": 7}
"""Of a short command, a round takes the median of so many."""
SLOTS = 2
ARRAY_TASKS = 1_000
SMALL_CALLS = """
import time
from mesos_actor import ClusterExecutor

with ClusterExecutor() as pool:
    list(pool.map(abs, range(2_000)))  # starts the workers
    began_s = time.monotonic()
    assert list(pool.map(abs, range(20_000))) == list(range(20_000))
    print(20_000 / (time.monotonic() - began_s))
"""

BENCHMARKS: dict[str, tuple[str, tuple[Figure, ...]]] = {
    "tasks": (
        "tasks --tasks 1000 --rounds 1 --latency 0",
        (
            Figure("true tasks/s", rf"median: {NUMBER}/s", is_rate=True),
            Figure("CPU ms a task", rf"{NUMBER} ms of our CPU"),
        ),
    ),
    "slots": (
        "tasks --tasks 400 --slots 2 --rounds 1 --latency 0",
        (Figure("true tasks/s, 2 slots", rf"median: {NUMBER}/s", is_rate=True),),
    ),
    "latency": (
        "tasks --tasks 100 --rounds 1 --latency 100",
        (Figure("one true task, ms", rf"offer in hand: median {NUMBER} ms"),),
    ),
    "actors": (
        "actors --seconds 0.2 --repeats 1",
        (
            Figure("messages/s in a process", rf"aim\n.{{36}} +{NUMBER}", is_rate=True),
            Figure("simulator events/s", rf"\nsimul.{{31}} +{NUMBER}", is_rate=True),
        ),
    ),
    "idle": ("idle --seconds 1", (Figure("idle agent, MiB", rf"and launcher: PSS {NUMBER}"),)),
}
"""Name -> a benchmark's module with its arguments, and the figures."""


def unpack(commit: str, directory: Path) -> Path:
    """Unpack `commit` into the new `directory`, and return the directory. Raises CalledProcessError."""
    directory.mkdir()
    archive = subprocess.check_output(["git", "-C", str(ROOT), "archive", "--end-of-options", commit])
    subprocess.run(["tar", "-x", "-C", str(directory)], input=archive, check=True)
    return directory


def install(tree: Path, environment: Path) -> Path:
    """Make a virtual environment with `tree` and this Python's packages, and return its `mesos-actor`.

    PYTHONPATH would not do: tasks do not inherit it, so the workers of all commits would run the same code.
    """
    venv.create(environment, symlinks=True)
    (packages,) = environment.glob("lib/*/site-packages")
    (packages / "compared.pth").write_text("\n".join([str(tree), *site.getsitepackages()]))
    subprocess.run([sys.executable, "-m", "compileall", "-q", *(tree / "mesos_actor").iterdir()], check=True)

    program = environment / "bin/mesos-actor"
    program.write_text(f'#!/bin/sh\nexec "{environment}/bin/python" -m mesos_actor "$@"\n')
    program.chmod(0o755)
    return program


class Version(MesosActor):
    """One commit, installed in `directory`, where its cluster runs too."""

    def __init__(self, tree: Path, directory: Path) -> None:
        super().__init__(directory, install(tree, directory / "venv"))
        self.tree = tree
        self.python = self.program.with_name("python")
        self.env.pop("PYTHONPATH", None)
        self.values: dict[Figure, list[float]] = defaultdict(list)
        """The value of each round."""

    def measure(self, benchmark: str) -> dict[Figure, float]:
        """Run a benchmark once, and return its figures."""
        if benchmark in TYPED:
            return {TYPED[benchmark]: self._measure_typed(benchmark)}
        return self._measure_part(benchmark)

    def _measure_typed(self, benchmark: str) -> float:
        match benchmark:
            case "status":
                return timeit(self.status, number=1)
            case "run":
                return timeit(self.run, number=1)
            case "run-array":
                arguments = ("run", "--instances", ARRAY_TASKS, "--", *SHORT_TASK)
                return ARRAY_TASKS / timeit(lambda: self._cli(*arguments), number=1)
            case "submit-array":
                return ARRAY_TASKS / timeit(lambda: self.array(ARRAY_TASKS), number=1)
            case _:
                return float(self._call(self.python, "-c", SMALL_CALLS))

    def _measure_part(self, benchmark: str) -> dict[Figure, float]:
        command, figures = BENCHMARKS[benchmark]
        module, *arguments = command.split()
        (script,) = self.tree.glob(f"benchmarks/**/{module}.py")  # its folder differs between commits
        output = self._call(self.python, script, *arguments)

        values = {}
        for figure in figures:
            found = re.search(figure.pattern, output)
            if found is None:
                sys.exit(f"{command} printed no {figure.name}:\n{output}")
            values[figure] = float(found[1].replace(",", ""))
        return values


def play_round(versions: list[Version], benchmark: str) -> None:
    """Measure the versions in turn, and add a value to each one's figures."""
    samples: dict[tuple[Version, Figure], list[float]] = defaultdict(list)
    for _ in range(REPEATS.get(benchmark, 1)):
        for version in versions:
            for figure, value in version.measure(benchmark).items():
                samples[version, figure].append(value)

    for (version, figure), values in samples.items():
        version.values[figure].append(statistics.median(values))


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
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(TYPED))
    options = parser.parse_args()
    known = [*TYPED, *BENCHMARKS]
    if unknown := set(options.only) - set(known):
        parser.error(f"--only: {', '.join(sorted(unknown))}: no such benchmark; give some of {', '.join(known)}")
    print(quiet(), flush=True)

    with tempfile.TemporaryDirectory() as directory, ExitStack() as clusters:
        trees = [unpack(commit, Path(directory, f"tree{number}")) for number, commit in enumerate(options.commits)]
        versions = [Version(tree, Path(directory, str(number))) for number, tree in enumerate([*trees, ROOT])]
        for version in versions:
            clusters.enter_context(version)
            version.start(SLOTS)
            version.array(SLOTS)  # the first job starts the schedulers' process
            version.warm_up()

        order = list(versions)
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
            for benchmark in options.only:
                play_round(order, benchmark)
            order.reverse()

    *others, here = versions
    for commit, other in zip(options.commits, others, strict=True):
        print(f"\n{'':26} {commit[:10]:>10} {'here':>10}  ratio")
        for figure, values in here.values.items():
            print(row(figure, other.values[figure], values))


if __name__ == "__main__":
    main()
