"""Times our `sbatch` against Debian's Slurm, and our `squeue` against `mesos-actor status`.

    python -m benchmarks.peers.against_peers --install    # once
    python -m benchmarks.peers.slurm_commands [--tasks 1000] [--waiting 10000] [--rounds 3]

An array runs on two CPUs. Each task prints a line and writes a file. Our array is timed to the end of `sbatch --wait`.
Slurm's is timed until `squeue` is empty, because its `--wait` looks only after pauses of up to 32 s. Figures are
medians of alternating rounds. The targets: at least 5 times Slurm's rate, and at most 2 times as long as `status`.
"""

import argparse
import os
import signal
import statistics
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from benchmarks.measuring import quiet
from benchmarks.peers.against_peers import REPEATS, command_ms
from benchmarks.peers.calls_against_peers import PEERS
from benchmarks.peers.contestants import SHORT_SCRIPT, MesosActor, Slurm
from benchmarks.peers.real_slurm import find_slurm

CPUS = 2


class SlurmCommands(MesosActor):
    """Our cluster, driven by Slurm's commands."""

    def start(self, slots: int) -> None:
        super().start(slots)
        self._cli("slurm", "install", "bin")

    def _sbatch(self, count: int, *options: str) -> None:
        self._call(self.directory / "bin/sbatch", f"--array=1-{count}", *options)

    def array(self, count: int) -> None:
        self._sbatch(count, "--wait", "--wrap", SHORT_SCRIPT)

    def fill(self, waiting: int) -> None:
        """Return when all CPUs are taken, and `waiting` more tasks wait for them."""
        self._sbatch(CPUS + waiting, "--output=/dev/null", "--wrap", "sleep 3600")
        self._until(lambda: self._squeue("-h", "-r", "-t", "R").count("\n") + 1 == CPUS, 0.1)

    def _squeue(self, *options: str) -> str:
        return self._call(self.directory / "bin/squeue", *options)

    def squeue(self, *options: str) -> None:
        self._squeue(*options)


def medians_ms(commands: list[Callable[[], None]], rounds: int) -> list[float]:
    """Each command's median time, when they take turns."""
    times_ms = []
    for _ in range(rounds):
        os.sync()
        times_ms.append([command_ms(command) for command in commands])
    return [statistics.median(column) for column in zip(*times_ms, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--peers", type=Path, default=PEERS, help="their folder")
    parser.add_argument("--tasks", type=int, default=1_000)
    parser.add_argument("--waiting", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3, help="of the array")
    options = parser.parse_args()
    if (usr := find_slurm(options.peers.absolute() / "debs/usr")) is None:
        parser.error("Slurm is not installed; run python -m benchmarks.peers.against_peers --install")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are ended
    print(quiet(), flush=True)
    with (
        tempfile.TemporaryDirectory(prefix="slurm-") as directory,
        SlurmCommands(Path(directory, "ours"), Path(sys.executable).with_name("mesos-actor")) as ours,
        Slurm(Path(directory, "real"), usr) as real,
    ):
        for system in (ours, real):
            system.start(CPUS)
            system.array(CPUS)  # Slurm starts no batch job in its first three seconds
        arrays = [partial(system.array, options.tasks) for system in (ours, real)]
        rate, real_rate = (1_000 * options.tasks / took_ms for took_ms in medians_ms([*arrays], options.rounds))
        print(f"{options.tasks:,} tasks: {rate:.0f} a second, Slurm {real_rate:.1f}: {rate / real_rate:.1f} times")
        ours.fill(options.waiting)
        ours.warm_up()
        status_ms, *squeue_ms = medians_ms([ours.status, ours.squeue, partial(ours.squeue, "-r")], REPEATS)
        for name, took_ms in zip(("squeue", "squeue -r"), squeue_ms, strict=True):
            print(
                f"`{name}` with {options.waiting:,} waiting tasks: {took_ms:.0f} ms, "
                f"`mesos-actor status` {status_ms:.0f} ms: {took_ms / status_ms:.1f} times"
            )


if __name__ == "__main__":
    main()
