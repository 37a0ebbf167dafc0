"""The move of a checkpoint to another host, against rsync over ssh with a sync; and what is copied on the same host.

    sudo python -m benchmarks.peers.checkpoints [--mib 2048] [--rounds 3]

Needs Debian's openssh-server, rsync and iproute2. Both agents and sshd use the loopback device and one disk. A move is
timed from the end of one attempt to the start of the next, so it includes the scheduling.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.measuring import fresh_cluster, quiet
from benchmarks.peers.rsync_against_sshd import SERVER, run, run_again_in_namespaces, start_sshd
from mesos_actor.testing import LocalCluster

FILES = 4
TRAINING = """
for part in $(seq {files}); do test -e out/$part || head -c {file_mib}M /dev/urandom >out/$part; done
started=$(date +%s.%N); sync -f out/
echo $started $(realpath out) $(stat -c %i out/*) >>{notes}/starts
until rm {notes}/stop 2>/dev/null; do sleep 0.05; done
date +%s.%N >{notes}/end; exit 75
"""


class Start(NamedTuple):
    """What an attempt has found."""

    time_s: float
    folder: Path
    inodes: list[str]


class Training:
    """A job whose attempts end when they are told to."""

    def __init__(self, cluster: LocalCluster, mib: int) -> None:
        self._cluster = cluster
        self._notes = cluster.directory / "notes"
        self._notes.mkdir()
        (self._notes / "starts").touch()
        script = TRAINING.format(files=FILES, file_mib=mib // FILES, notes=self._notes)
        self.command("submit", "--checkpoint", "out", "--requeues", "100", "--shell", "--", script)
        cluster.until(lambda: bool(self.starts()), 300)

    def command(self, *words: str) -> None:
        subprocess.check_output((sys.executable, "-m", "mesos_actor", *words), env=self._cluster.environment())

    def starts(self) -> list[Start]:
        lines = map(str.split, (self._notes / "starts").read_text().splitlines())
        return [Start(float(time_s), Path(folder), inodes) for time_s, folder, *inodes in lines]

    def restart(self) -> float:
        """Return the seconds between the end of this attempt and the start of the next."""
        count = len(self.starts())
        (self._notes / "stop").touch()
        self._cluster.until(lambda: len(self.starts()) > count, 300)
        return self.starts()[-1].time_s - float((self._notes / "end").read_text())

    def move(self) -> float:
        """Like `restart`, on the other host."""
        old = self.starts()[-1].folder
        host = old.relative_to(self._cluster.directory).parts[0]
        self.command("cordon", host)
        took_s = self.restart()
        self.command("uncordon", host)
        self._cluster.until(lambda: not old.exists())
        return took_s


def time_rsync(folder: Path, config: Path) -> float:
    target = config.with_name("copy")
    began_s = time.perf_counter()
    run("rsync", "-a", "-e", f"ssh -F {config}", f"sshd:{folder}/", target)
    run("sync", "-f", target)
    took_s = time.perf_counter() - began_s
    shutil.rmtree(target)
    return took_s


def measure(cluster: LocalCluster, mib: int, rounds: int) -> None:
    config = cluster.directory / "ssh-config"
    config.write_text(start_sshd(cluster.directory / "ssh-key"))
    cluster.start_agent("one")
    cluster.start_agent("two")
    training = Training(cluster, mib)

    at_home_s = training.restart()
    before, after = training.starts()
    copied_mib = sum(old != new for old, new in zip(before.inodes, after.inodes, strict=True)) * mib // FILES
    print(f"on the same host: {copied_mib} MiB copied (goal: 0), and the next attempt starts after {at_home_s:.1f} s")

    ratios = []
    for _ in range(rounds):
        os.sync()
        ours_s = training.move()
        os.sync()
        theirs_s = time_rsync(training.starts()[-1].folder, config)
        ratios.append(ours_s / theirs_s)
        print(f"{mib} MiB to another host: {ours_s:.1f} s against {theirs_s:.1f} s", flush=True)
    print(f"median ratio {statistics.median(ratios):.2f} (goal: 1.2); {quiet()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=2_048)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--is-inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.is_inside:
        run_again_in_namespaces()

    print(quiet())
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", f"{SERVER}/32", "dev", "lo")
    with fresh_cluster() as cluster:
        measure(cluster, options.mib, options.rounds)


if __name__ == "__main__":
    main()
