"""Times pipelines of calls that a laptop drives over a slow link, beside Ray and dask.

    sudo python -m benchmarks.peers.pipeline [--rounds 3] [--delay-ms 20] [--mbits 400]

Two warm workers run on one server. The laptop has a network namespace and a boot id of its own. Only our bytes are
encrypted. Ray's program needs a node of Ray on the laptop, which has no cpus. Each round starts new clusters, and the
work is that of value_work.py. Needs iproute2. Prints medians.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Generator
from pathlib import Path

from benchmarks.measuring import fresh_cluster, quiet
from benchmarks.peers.calls_against_peers import HERE, IMPORTS, OURS, interpreter
from benchmarks.peers.large_values import AS_OTHER_HOST
from benchmarks.peers.rsync_against_sshd import LAPTOP, SERVER, connect_laptop, run, run_again_in_namespaces
from benchmarks.peers.value_work import WORKERS

ROWS = {"chain": "100 MiB through five calls", "tree": "four arrays of 50 MiB, added in pairs"}
ON_LAPTOP = ("nsenter", "--net=/run/netns/laptop")


def run_work(python: str, system: str, env: dict[str, str]) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="peer-") as directory:
        Path(directory, "boot_id").write_text(f"{uuid.uuid4()}\n")
        command = [*ON_LAPTOP, *AS_OTHER_HOST, python, str(HERE / "value_work.py"), system, "laptop", "figures.json"]
        subprocess.run(command, cwd=directory, env=env | IMPORTS, check=True)
        return dict(json.loads(Path(directory, "figures.json").read_text()))


@contextlib.contextmanager
def running(*command: str, env: dict[str, str]) -> Generator[None]:
    with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def measure_ours() -> dict[str, float]:
    with fresh_cluster(masters=0) as cluster:
        reachable = {"MESOS_ACTOR_BIND": "0.0.0.0", "MESOS_ACTOR_ADVERTISE": SERVER}
        cluster.start_master(env=reachable)
        cluster.start_agent("agent", resources=f"cpus:{WORKERS};mem:10000;disk:20000", env=reachable)
        env = cluster.environment() | {"MESOS_ACTOR_MASTERS": cluster.masters.replace("127.0.0.1", SERVER)}
        return run_work(sys.executable, OURS, env)


def measure_ray(python: str) -> dict[str, float]:
    env = os.environ | IMPORTS | {"RAY_TMPDIR": "/run", "PEER_ADDRESS": f"{SERVER}:6379", "OWN_IP": LAPTOP}
    ray = (python, "-m", "benchmarks.peers.quiet_ray")
    start = (*ray, "start", "--object-store-memory", str(1_500 << 20), "--node-ip-address")
    head = (*start, SERVER, "--num-cpus", str(WORKERS), "--head", "--include-dashboard", "false")
    try:
        subprocess.check_output(head, env=env)
        subprocess.check_output(
            (*ON_LAPTOP, *start, LAPTOP, "--num-cpus", "0", "--address", env["PEER_ADDRESS"]), env=env
        )
        return run_work(python, "ray", env)
    finally:
        subprocess.check_output((*ray, "stop", "--force"), env=env)  # it sees only the processes of our namespace


def measure_dask(python: str) -> dict[str, float]:
    env = os.environ | {"PEER_ADDRESS": f"tcp://{SERVER}:8786"}
    dask = str(Path(python).with_name("dask"))
    workers = ("--nworkers", str(WORKERS), "--nthreads", "1", "--memory-limit", "4GiB", "--no-dashboard")
    with (
        running(dask, "scheduler", "--host", SERVER, "--no-dashboard", env=env),
        running(dask, "worker", env["PEER_ADDRESS"], *workers, env=env),
    ):
        return run_work(python, "dask", env)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--delay-ms", type=float, default=20, help="the link's round trip")
    parser.add_argument("--mbits", type=int, default=400, help="the link's rate in each direction")
    parser.add_argument("--is-inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    ray_python = interpreter("ray", installs=not options.is_inside)
    dask_python = interpreter("dask", installs=not options.is_inside)
    if not options.is_inside:
        run_again_in_namespaces()

    print(quiet(), flush=True)
    connect_laptop(options.delay_ms / 1_000)
    limit = ("root", "tbf", "rate", f"{options.mbits}mbit", "burst", "1m", "latency", "100ms")
    run("tc", "qdisc", "add", "dev", "near", *limit)
    run(*ON_LAPTOP, "tc", "qdisc", "add", "dev", "far", *limit)

    rounds = [(measure_ours(), measure_ray(ray_python), measure_dask(dask_python)) for _ in range(options.rounds)]
    print(f"| seconds for | {OURS} | Ray | dask |\n|---|---|---|---|")
    for row, title in ROWS.items():
        medians = (statistics.median(figures[row] for figures in system) for system in zip(*rounds, strict=True))
        print(f"| {title} | {' | '.join(f'{median:.2f}' for median in medians)} |")


if __name__ == "__main__":
    main()
