"""A real cluster with something of everything that the web page shows, and several things wrong.

    python -m tests.cluster.page_showcase        prints the page's address, and runs until Ctrl-C

Three masters and five agents are real. 240 further agents are emulated, so that the picture of hosts has a shape.
"""

import contextlib
import json
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from typing import Any

import mesos_actor
from benchmarks.emulated.fleet import Fleet
from benchmarks.measuring import fresh_cluster
from mesos_actor import Framework, Resources, command_task
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.runtime.connection import Connection
from mesos_actor.testing import LocalCluster

REAL, EMULATED = ["rack==lab"], ["rack!=lab"]
CHATTY = 'for i in $(seq 9999); do echo "GET /cart/$i 200"; [ $((i % 7)) = 0 ] && echo "slow query" >&2; sleep 1; done'
NEEDS_MOUNT = 'case $PWD in */lab-3/*) echo "/data/frames: Stale file handle" >&2; exit 1;; esac; sleep 4'
PROBLEMS = {"service-failing", "service-unplaced", "agent-withheld", "agent-disconnected", "master-silent"}
WAIT_S = 90


class Trainer(Framework):
    """Holds GPUs."""

    name, roles, failover_timeout_s = "speech-training", ("ml/train",), 600.0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            share = offer.resources.take(Resources.of(cpus=20, mem=40_000, gpus=4))
            if share is None or len(self.tasks) >= 22:
                self.decline(offer, 600)
            else:
                self.accept(offer, [command_task(f"shard.{len(self.tasks)}", "train", share)], refuse_s=600)


class Showcase:
    """Fills a cluster through the command line."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.environment = cluster.environment()

    def command(self, *words: str, spec: Any = None) -> None:
        line = [sys.executable, "-m", "mesos_actor", *words, "--timeout", "30"]
        subprocess.run(
            line, input=json.dumps(spec), text=True, env=self.environment, check=True, stdout=subprocess.DEVNULL
        )

    def rows(self, what: str) -> list[dict[str, Any]]:
        return Connection(self.cluster.masters, str(self.cluster.key_dir), timeout_s=30).query(what, {})

    def service(self, name: str, role: str, instances: int, cpus: float, **more: Any) -> None:
        spec = {"name": name, "role": role, "instances": instances, "cpus": cpus, "mem": round(cpus * 600)}
        self.command("service", "apply", "-", spec=spec | {"command": ["serve"], "constraints": EMULATED} | more)

    def batch(self, name: str, role: str, **task: Any) -> None:
        self.command(
            "submit", "-", spec={"name": name, "role": role, "task": [{"name": "part", "command": ["work"]} | task]}
        )

    def fill(self) -> None:
        self.command("quota", "set", "data", "--guarantee", "cpus:400,mem:400GiB", "--limit", "cpus:1200")
        self.service("shop", "web/shop", 300, 3)
        self.service("api", "web/api", 160, 2, constraints=["rack=~r0[2-5]"])
        self.service("cart", "web/shop", 2, 1, command=["sh", "-c", CHATTY], constraints=["hostname==lab-1"])
        crash = 'echo "connecting to db:5432"; echo "password authentication failed for user pay" >&2; exit 3'
        self.service("payments", "web/api", 1, 1, command=["sh", "-c", crash], constraints=["hostname==lab-2"])
        self.batch("nightly-etl", "data/etl", instances=2_000, cpus=4, mem=9_000, constraints=EMULATED)
        self.batch("builds", "ci", instances=90, cpus=5, mem=8_000, constraints=["rack=~r0[45]"])
        self.service("ranking", "ml/serve", 36, 28, constraints=["rack==r01"])  # more instances than the rack can hold
        self.batch(
            "encode",
            "media",
            instances=400,
            cpus=2,
            retries=100,
            command=["sh", "-c", NEEDS_MOUNT],
            constraints=["hostname=~lab-[1-4]"],
        )
        report = {"name": "part", "shell": "true", "constraints": REAL}
        self.command("cron", "apply", "-", spec={"name": "report", "schedule": "10 3 * * *", "task": [report]})

    def break_things(self) -> None:
        self.command("service", "scale", "shop", "320")
        self.command("cordon", "host200", "--reason", "new memory")
        self.cluster.members["lab-5"].crash()
        leader = self.cluster.master_at(self.rows("status")[0]["leader"])
        follower = "master1" if leader.name == "master0" else "master0"
        self.cluster.members[follower].crash()
        deadline_s = time.monotonic() + WAIT_S
        while missing := PROBLEMS - {row["kind"] for row in self.rows("problems")}:
            if time.monotonic() > deadline_s:
                sys.exit(f"the leader does not report {', '.join(sorted(missing))}")
            time.sleep(1)


@contextlib.contextmanager
def showcase() -> Iterator[str]:
    """Run the cluster and `mesos-actor page`, and yield the page's address."""
    with fresh_cluster(masters=3) as cluster, contextlib.ExitStack() as stack:
        print("starting agents ...", file=sys.stderr)
        stack.enter_context(contextlib.closing(Fleet(cluster))).grow(240)
        for number in range(1, 6):
            cluster.start_agent(f"lab-{number}", "--attributes", "rack:lab", resources="cpus:7;mem:8192")
        shown = Showcase(cluster)
        line = [sys.executable, "-m", "mesos_actor", "page", "--port", "0", "--timeout", "30"]
        page = stack.enter_context(subprocess.Popen(line, env=shown.environment, stdout=subprocess.PIPE, text=True))
        stack.callback(page.terminate)
        print("starting work ...", file=sys.stderr)
        options = {"masters": cluster.masters, "key_dir": cluster.key_dir}
        threading.Thread(target=mesos_actor.run, args=(Trainer(),), kwargs=options, daemon=True).start()
        shown.fill()
        shown.break_things()
        assert page.stdout is not None
        yield page.stdout.readline().strip()


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt), showcase() as address:
        print(address, flush=True)
        signal.pause()
