"""Counts the HTTP requests that fail through the nginx of examples/shop, while things happen to the shop.

    python -m benchmarks.cluster.service_events

Needs PostgreSQL, nginx and a user other than root. Neither the clients nor nginx retry. At the end, the database must
hold exactly the confirmed orders, all of them shipped: a worker that was killed would leave some half-done.
"""

import json
import os
import shutil
import ssl
import subprocess
import sys
import time
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.measuring import fresh_cluster, quiet
from mesos_actor.runtime.local_processes import free_ports
from mesos_actor.testing import LocalCluster

CLIENTS = 2
PAUSE_S = 0.05
MARGIN_S = 5.0
"""How long the load goes on after an event, while the last old instances stop."""
LIMIT_S = 300
HOSTS = ("h1", "h2", "h3")


class Shop:
    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster, (self.port,) = cluster, free_ports(1)
        self.folder = shutil.copytree(Path(__file__).parents[2] / "examples/shop", cluster.directory / "shop")
        self.env = cluster.environment() | {
            "MESOS_ACTOR_MASTERS": cluster.masters,
            "MESOS_ACTOR_KEY_DIR": str(cluster.key_dir),
        }
        self.env["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.event = ""
        self.edit("31999", str(self.port))

    def edit(self, old: str, new: str) -> None:
        file = self.folder / "shop.toml"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))

    def up(self) -> int:
        return subprocess.run([self.folder / "up.sh"], env=self.env, timeout=LIMIT_S, check=False).returncode

    def run(self, *arguments: str) -> str:
        return subprocess.check_output(["mesos-actor", *arguments], env=self.env, timeout=LIMIT_S, text=True)

    def rows(self, *arguments: str) -> Any:
        return json.loads(self.run(*arguments, "--json"))

    def request(self, method: str) -> str:
        request = urllib.request.Request(f"https://127.0.0.1:{self.port}/", method=method)
        trust = ssl.create_default_context(cafile=self.folder / "shop.crt")
        with urllib.request.urlopen(request, timeout=10, context=trust) as response:
            return str(response.read().decode().strip())

    def order(self) -> list[tuple[str, str]]:
        """Order until there is no event. Returns each request's event, with `ok` or its error."""
        outcomes = []
        while event := self.event:
            try:
                outcomes.append((event, "ok" if " for order " in self.request("POST") else "a wrong answer"))
            except OSError as error:
                outcomes.append((event, str(error)))
            time.sleep(PAUSE_S)
        return outcomes

    def web(self) -> Any:
        return next(row for row in self.rows("service", "list") if row["name"] == "web")

    def good_update(self) -> None:
        self.edit("Thank you", "Thanks")
        self.edit('"60s"', '"61s"')  # replaces the workers, too
        assert self.up() == 0 and self.request("GET")

    def bad_update(self) -> None:
        self.edit('"/ready"', '"/redy"')
        assert self.up() == 1
        until(lambda: self.web()["spec"]["readiness_check"]["http"] == "/ready" and not self.web()["update"]["behind"])
        self.edit('"/redy"', '"/ready"')

    def drain(self) -> None:
        db, proxy, web = ({row["hostname"] for row in self.rows("endpoints", name)} for name in ("db", "proxy", "web"))
        self.run("drain", min(web - db - proxy), "--deadline", "5m", "--watch")

    def leader_dies_in_an_update(self) -> None:
        self.edit("Thanks", "Many thanks")
        leader = self.cluster.master_at(self.rows("status")["leader"])
        with ThreadPoolExecutor(1) as thread:
            updating = thread.submit(self.up)
            until(lambda: 0 < self.web()["update"]["behind"] < 4)
            leader.crash()
            assert updating.result() == 0


def until(is_reached: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not is_reached():
        assert time.monotonic() < deadline_s
        time.sleep(0.5)


def main() -> None:
    if os.getuid() == 0:
        sys.exit("PostgreSQL refuses to run as root; run this as another user")
    print(quiet())
    outcomes: dict[str, Counter[str]] = defaultdict(Counter)
    with fresh_cluster(masters=3) as cluster, ThreadPoolExecutor(CLIENTS) as threads:
        for host in HOSTS:
            cluster.start_agent(host, resources="cpus:2;mem:1024;disk:2048")
        shop = Shop(cluster)
        assert shop.up() == 0, shop.run("logs", "db")
        shop.event = "good_update"
        clients = [threads.submit(shop.order) for _ in range(CLIENTS)]
        try:
            for happen in (shop.good_update, shop.bad_update, shop.drain, shop.leader_dies_in_an_update):
                shop.event = happen.__name__
                print(f"-- {shop.event}", flush=True)
                happen()
                time.sleep(MARGIN_S)
        finally:
            shop.event = ""
        for event, outcome in (pair for client in clients for pair in client.result()):
            outcomes[event][outcome] += 1
        time.sleep(MARGIN_S)
        stored = shop.request("GET")
    for event, counts in outcomes.items():
        print(f"{event}: {counts.total() - counts['ok']} of {counts.total()} HTTP requests failed; {dict(counts)}")
    print(f"in the database: {stored}")
    sys.exit(stored != f"shipped|{sum(map(Counter.total, outcomes.values()))}")


if __name__ == "__main__":
    main()
