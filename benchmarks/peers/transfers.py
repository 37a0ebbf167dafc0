"""`files cp`, `exec` and `run` through a master's relay, against rsync and ssh over the same link.

    sudo python -m benchmarks.peers.transfers [far] [near] [narrow] [memory] [--rounds 3] [--large-mib 4096]

    far     time with a round trip of 30 ms, from the start of the command to its end
    near    CPU time of all processes for small files, without delay
    narrow  the bytes on a link of 3 Mbit/s, against the payload
    memory  the peak memory of the client and of the daemons for a large file, against that for 128 MiB

The link and the needs are those of `rsync_against_sshd`.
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

import psutil

from benchmarks.measuring import fresh_cluster, quiet
from benchmarks.peers.rsync_against_sshd import (
    SERVER,
    connect_laptop,
    run,
    run_again_in_namespaces,
    start_job,
    start_sshd,
)
from benchmarks.slow_link import Link
from mesos_actor.testing import LocalCluster

OURS = (sys.executable, "-m", "mesos_actor")
PARTS = ("far", "near", "narrow", "memory")


class Cost(NamedTuple):
    wall_s: float
    cpu_s: float
    peak_bytes: int


def cpu_s() -> float:
    """Return the CPU time of all processes in our namespace, without that of the link, which is this process."""
    times = [process.info["cpu_times"] for process in psutil.process_iter(["cpu_times"])]
    return float(sum(sum(used[:4]) for used in times if used)) - time.process_time()


def daemons_peak_bytes() -> int:
    statuses = (Path(f"/proc/{child.pid}/status").read_text() for child in psutil.Process().children(recursive=True))
    return sum(int(status.partition("VmHWM:")[2].split()[0]) << 10 for status in statuses if "VmHWM:" in status)


def report(what: str, ours: float, theirs: float, unit: str, goal: float) -> None:
    print(f"{what}: {ours:.2f} {unit} against {theirs:.2f}, ratio {ours / theirs:.2f} (goal: {goal})", flush=True)


class Bench:
    def __init__(self, cluster: LocalCluster, rounds: int) -> None:
        config = cluster.directory / "ssh-config"
        config.write_text(start_job(cluster) + start_sshd(cluster.directory / "ssh-key"))
        self.ssh = ("ssh", "-F", str(config))
        self.sandbox = Path(subprocess.check_output((*self.ssh, "-n", "job.mesos", "pwd"), text=True).strip())
        self._folder = cluster.directory / "laptop"
        self._env = cluster.environment() | {"MESOS_ACTOR_MASTERS": cluster.masters.replace("127.0.0.1", SERVER)}
        self._rounds = rounds

    def make_files(self, name: str, count: int, size_bytes: int) -> None:
        (self.sandbox / name).mkdir()
        for number in range(count):
            with (self.sandbox / name / str(number)).open("wb") as file:
                for offset in range(0, size_bytes, 1 << 20):
                    file.write(os.urandom(min(1 << 20, size_bytes - offset)))

    def on_laptop(self, command: tuple[str, ...], size_bytes: int) -> Cost:
        """Run a command that must fetch or print so many bytes."""
        self._folder.mkdir()
        before_s = cpu_s()
        began_s = time.perf_counter()
        with (self._folder / "output").open("wb") as output:
            line = ("nsenter", "--net=/run/netns/laptop", *command)
            process = subprocess.Popen(line, cwd=self._folder, env=self._env, stdin=subprocess.DEVNULL, stdout=output)
            _, process.returncode, usage = os.wait4(process.pid, 0)
        cost = Cost(time.perf_counter() - began_s, cpu_s() - before_s, usage.ru_maxrss << 10)

        arrived_bytes = sum(path.stat().st_size for path in self._folder.rglob("*") if path.is_file())
        if process.returncode or arrived_bytes != size_bytes:
            raise SystemExit(f"{command} has failed, with {arrived_bytes} of {size_bytes} bytes")
        shutil.rmtree(self._folder)
        return cost

    def compare(self, ours: tuple[str, ...], theirs: tuple[str, ...], size_bytes: int) -> list[Cost]:
        """Return the median costs of both commands."""
        rounds = [[self.on_laptop(command, size_bytes) for command in (ours, theirs)] for _ in range(self._rounds)]
        return [Cost(*map(statistics.median, zip(*costs, strict=True))) for costs in zip(*rounds, strict=True)]

    def compare_copies(self, count: int, size_bytes: int) -> list[Cost]:
        name = f"{count}-files"
        self.make_files(name, count, size_bytes)
        rsync = ("rsync", "-re", " ".join(self.ssh), f"sshd:{self.sandbox / name}", ".")
        return self.compare(copy_command(name), rsync, count * size_bytes)

    def compare_output(self, words: tuple[str, ...], mib: int) -> list[Cost]:
        head = ("head", "-c", f"{mib}M", "/dev/zero")
        return self.compare((*OURS, *words, "--", *head), (*self.ssh, "sshd", *head), mib << 20)


def copy_command(path: str) -> tuple[str, ...]:
    return (*OURS, "files", "cp", "job", path, ".")


def measure_far(bench: Bench, link: Link) -> None:
    link.round_trip_s = 0.03
    for what, (ours, theirs), goal in (
        ("files cp of 128 MiB", bench.compare_copies(1, 128 << 20), 1.0),
        ("files cp of 300 small files", bench.compare_copies(300, 4 << 10), 1.5),
        ("exec prints 24 MiB", bench.compare_output(("exec", "job"), 24), 2.0),
        ("run prints 48 MiB", bench.compare_output(("run", "--cpus", "0.5"), 48), 1.4),
    ):
        report(f"{what} (CPU {ours.cpu_s:.1f} s and {theirs.cpu_s:.1f} s)", ours.wall_s, theirs.wall_s, "s", goal)
    link.round_trip_s = 0


def measure_narrow(bench: Bench) -> None:
    def link_bytes() -> int:
        counters = psutil.net_io_counters(pernic=True)["near"]
        return int(counters.bytes_sent + counters.bytes_recv)

    bench.make_files("narrow", 1, 4 << 20)
    run("ip", "link", "set", "near", "mtu", "1500")
    run("tc", "qdisc", "add", "dev", "near", "root", "tbf", "rate", "3mbit", "burst", "64k", "latency", "100ms")
    before_bytes = link_bytes()
    bench.on_laptop(copy_command("narrow"), 4 << 20)
    report("on a link of 3 Mbit/s", (link_bytes() - before_bytes) / 2**20, 4, "MiB", 1.15)


def measure_memory(bench: Bench, large_mib: int) -> None:
    client_mib = []
    daemons_mib = []
    for mib in (128, large_mib):
        with (bench.sandbox / "sparse").open("wb") as file:
            file.truncate(mib << 20)
        client_mib.append(bench.on_laptop(copy_command("sparse"), mib << 20).peak_bytes / 2**20)
        daemons_mib.append(daemons_peak_bytes() / 2**20)
    for who, (small, large) in (("the client", client_mib), ("the daemons", daemons_mib)):
        report(f"memory of {who} for {large_mib} MiB", large, small, "MiB", 1.0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=PARTS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--large-mib", type=int, default=4096)
    parser.add_argument("--is-inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not set(options.parts) <= set(PARTS):
        parser.error(f"choose among {', '.join(PARTS)}")
    if not options.is_inside:
        run_again_in_namespaces()

    print(quiet())
    link = connect_laptop(0)
    with fresh_cluster(masters=0) as cluster:
        bench = Bench(cluster, options.rounds)
        if "far" in options.parts:
            measure_far(bench, link)
        if "near" in options.parts:
            ours, theirs = bench.compare_copies(5_000, 4 << 10)
            report("CPU for 5,000 small files", ours.cpu_s, theirs.cpu_s, "s", 4)
        if "memory" in options.parts:
            measure_memory(bench, options.large_mib)
        if "narrow" in options.parts:  # last, because the link stays narrow
            measure_narrow(bench)


if __name__ == "__main__":
    main()
