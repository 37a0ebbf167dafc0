"""Counts the HTTP requests that fail while one host of a service is drained.

    python -m benchmarks.cluster.drain [--hosts 10] [--copies 200] [--shutdown-delay 3s]

Each copy is `python -m http.server`, which dies at once on SIGTERM, with a readiness check. The clients take their
addresses from `mesos-actor endpoints --watch` and never retry. `--shutdown-delay 0s` shows that failures are detected.
"""

from __future__ import annotations

import argparse
import http.client
import json
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from benchmarks.measuring import fresh_cluster, quiet
from mesos_actor.testing import LocalCluster

CLIENTS = 4
PAUSE_S = 0.005
MARGIN_S = 3.0
"""How long the load runs before and after the drain."""
LIMIT_S = 400
COMMAND = (sys.executable, "-m", "mesos_actor")


class Load:
    """Sends requests to random endpoints until `over` is set."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.fewest = len(addresses)
        self.over = threading.Event()

    def follow(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.addresses = line.split()
            self.fewest = min(self.fewest, len(self.addresses))

    def request(self) -> Counter[str]:
        """Return the number of each status and error."""
        outcomes: Counter[str] = Counter()
        while not self.over.wait(PAUSE_S):
            try:
                with closing(http.client.HTTPConnection(random.choice(self.addresses), timeout=10)) as connection:
                    connection.request("GET", "/")
                    response = connection.getresponse()
                    response.read()
                outcomes[str(response.status)] += 1
            except (OSError, http.client.HTTPException) as error:
                outcomes[type(error).__name__] += 1
        return outcomes


def measure(cluster: LocalCluster, copies: int, shutdown_delay: str) -> int:
    """Start the service, drain a host under load, and print the figures. Returns the number of failed requests."""
    env = cluster.environment() | {"MESOS_ACTOR_MASTERS": cluster.masters, "MESOS_ACTOR_KEY_DIR": str(cluster.key_dir)}

    def run(*arguments: str) -> bytes:
        return subprocess.check_output([*COMMAND, *arguments, "--timeout", "60"], env=env, timeout=LIMIT_S)

    spec = {"name": "web", "instances": copies, "cpus": 0.1, "mem": 32, "ports": 1, "shutdown_delay": shutdown_delay}
    spec["shell"] = f"exec {sys.executable} -S -m http.server --bind 127.0.0.1 $PORT0"
    spec["readiness_check"] = {"http": "/", "interval": "2s", "timeout": "10s"}
    path = cluster.directory / "web.json"
    path.write_text(json.dumps(spec))
    run("service", "apply", str(path), "--wait")
    ((host, moved),) = Counter(row["hostname"] for row in json.loads(run("endpoints", "web", "--json"))).most_common(1)
    watch = subprocess.Popen([*COMMAND, "endpoints", "web", "--watch"], env=env, stdout=subprocess.PIPE, text=True)
    with watch, ThreadPoolExecutor(CLIENTS + 1) as threads:
        assert watch.stdout is not None
        load = Load(watch.stdout.readline().split())
        threads.submit(load.follow, watch.stdout)
        clients = [threads.submit(load.request) for _ in range(CLIENTS)]
        try:
            time.sleep(MARGIN_S)
            start_s = time.monotonic()
            run("drain", host, "--watch")
            took_s = time.monotonic() - start_s
            time.sleep(MARGIN_S)
        finally:
            load.over.set()
            watch.terminate()
    outcomes = sum((client.result() for client in clients), Counter[str]())
    failed = outcomes.total() - outcomes["200"]
    print(f"{moved} of {copies} copies moved in {took_s:.1f} s; never fewer than {load.fewest} endpoints")
    print(f"{failed} of {outcomes.total()} requests failed: {dict(outcomes)}")
    return failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=10)
    parser.add_argument("--copies", type=int, default=200)
    parser.add_argument("--shutdown-delay", default="3s")
    options = parser.parse_args()
    print(quiet())
    with fresh_cluster() as cluster:
        for number in range(options.hosts):
            port = 12_000 + 100 * number
            cluster.start_agent(f"host{number}", resources=f"cpus:4;mem:4096;ports:[{port}-{port + 99}]")
        sys.exit(bool(measure(cluster, options.copies, options.shutdown_delay)))


if __name__ == "__main__":
    main()
