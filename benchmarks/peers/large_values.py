"""Compares calls that carry NumPy arrays with Ray's, and measures the memory of eight workers that read one array.

    sudo python -m benchmarks.peers.large_values [near] [apart] [--rounds 3] [--ray-python PATH]

    near   the program runs on the workers' host
    apart  the program counts as another host, so all bytes go through TCP on the loopback interface. Ours sees another
           boot id, which needs root; Ray's runs on a node without cpus. Only our bytes are encrypted.

Each round starts new clusters with two warm workers (value_work.py). Times include making the array. Prints medians.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

from benchmarks.measuring import fresh_cluster, quiet
from benchmarks.peers.calls_against_peers import HERE, IMPORTS, OURS, interpreter
from benchmarks.peers.quiet_ray import OWN_NETWORK

PLACES = ("near", "apart")
ROWS = {
    "put": "100 calls share 90 MiB, by `put`, s",
    "plain": "the same, passed plainly, s",
    "result": "a result of 256 MiB, the first, s",
    "result again": "the median of five more, s",
    "argument": "an argument of 256 MiB, the first after those, s",
    "argument again": "the median of five more, s",
    "chain": "100 MiB through five calls, s",
    "memory": "memory of eight workers that read 500 MiB, beyond idle ones, in copies of the value",
}
AS_OTHER_HOST = ("unshare", "-m", "sh", "-c", 'mount --bind boot_id /proc/sys/kernel/random/boot_id && exec "$@"', "-")


def run_work(python: str, who: str, place: str, env: dict[str, str]) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="peer-") as directory:
        Path(directory, "boot_id").write_text(f"{uuid.uuid4()}\n")
        ours = AS_OTHER_HOST if place == "apart" else ()
        prefix = OWN_NETWORK if who == "ray" else ours
        command = [*prefix, python, str(HERE / "value_work.py"), who, place, "figures.json"]
        ended = subprocess.run(command, cwd=directory, env=env | IMPORTS, capture_output=True, text=True, check=False)
        if ended.returncode:
            sys.exit(f"{who} failed with status {ended.returncode}:\n{ended.stderr}")
        return dict(json.loads(Path(directory, "figures.json").read_text()))


def measure_ours(place: str) -> dict[str, float]:
    with fresh_cluster() as cluster:
        cluster.start_agent("agent", resources="cpus:3;mem:10000;disk:20000")
        env = cluster.environment()
        return run_work(sys.executable, OURS, place, env) | run_work(sys.executable, "memory", place, env)


def format_median(figures: list[float]) -> str:
    return f"{statistics.median(figures):.2f}" if figures else "-"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("places", nargs="*", default=PLACES)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--ray-python", help="an interpreter with Ray and NumPy; by default they are installed")
    options = parser.parse_args()
    if not set(options.places) <= set(PLACES):
        parser.error(f"choose among {', '.join(PLACES)}")
    ray_python = options.ray_python or interpreter("ray")

    print(quiet(), flush=True)
    for place in options.places:
        rounds = [
            (measure_ours(place), run_work(ray_python, "ray", place, dict(os.environ))) for _ in range(options.rounds)
        ]
        print(f"\n| {place} | {OURS} | Ray | ratio |\n|---|---|---|---|")
        for row, title in ROWS.items():
            columns = (
                [ours[row] for ours, _ in rounds],
                [theirs[row] for _, theirs in rounds if row in theirs],
                [ours[row] / theirs[row] for ours, theirs in rounds if row in theirs],
            )
            print(f"| {title} | {' | '.join(map(format_median, columns))} |", flush=True)


if __name__ == "__main__":
    main()
