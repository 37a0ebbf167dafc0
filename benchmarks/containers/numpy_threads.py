"""Compares the CPU time of numpy's solves in `sbatch -c1` with that under `taskset` to one core.

    python -m benchmarks.containers.numpy_threads [--solves 30] [--rounds 5]

Told of every core, OpenBLAS starts a thread for each, and they spin while they wait for each other. The last line shows
that, outside any job. Figures are medians of alternating rounds. The target: at most 1.3 times `taskset`.
"""

import argparse
import os
import shlex
import statistics
import sys
import tempfile
from pathlib import Path

from benchmarks.measuring import quiet
from benchmarks.peers.slurm_commands import SlurmCommands

SOLVES = """
import sys, time, numpy
matrix = numpy.random.default_rng(0).random((300, 300))
start_s = time.process_time()
for _ in range(int(sys.argv[1])):
    numpy.linalg.solve(matrix, matrix)
print(time.process_time() - start_s)
"""


class Solver(SlurmCommands):
    """Runs a command that prints its CPU time."""

    def cpu_times_s(self, command: list[str]) -> tuple[float, float, float]:
        """Return that time under `taskset`, in a job, and with all cores."""
        held = self._call("taskset", "-c", str(min(os.sched_getaffinity(0))), *command)
        output = self.directory / "out"
        self._call(self.directory / "bin/sbatch", "--wait", "-c1", "-o", str(output), "--wrap", shlex.join(command))
        return float(held), float(output.read_text()), float(self._call(*command))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--solves", type=int, default=30)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    if any(name.endswith("_NUM_THREADS") for name in os.environ):
        parser.error("a variable *_NUM_THREADS would hide the difference; unset it")

    print(quiet(), flush=True)
    command = [sys.executable, "-c", SOLVES, str(options.solves)]
    with (
        tempfile.TemporaryDirectory(prefix="numpy-") as directory,
        Solver(Path(directory, "ours"), Path(sys.executable).with_name("mesos-actor")) as solver,
    ):
        solver.start(len(os.sched_getaffinity(0)))
        rounds = [solver.cpu_times_s(command) for _ in range(options.rounds)]

    medians_s = [statistics.median(column) for column in zip(*rounds, strict=True)]
    for name, median_s in zip(("taskset", "sbatch -c1", "all cores"), medians_s, strict=True):
        print(f"{name}: {median_s:.3f} s of CPU, {median_s / medians_s[0]:.2f} times")


if __name__ == "__main__":
    main()
