"""Measures sharing on a real cluster: `python benchmarks/sharing.py [gpus|demand|gang]`.

`gpus`: two agents declare four GPUs each; no device is needed. Role `a` fills them with tasks of one GPU. Then come
`b`, whose tasks take two and so need a hold, and `c` with weight 2. The table has the mean GPUs that each role holds.

`demand`: a flood of small tasks takes every cpu that becomes free. Another role's small task, a task that needs a whole
agent, and a gang that needs both agents are then submitted in turn. The times include the start of `mesos-actor run`.

`gang`: the tasks of a gang find rank 0 by their environment, and send it their ranks.
"""

from __future__ import annotations

import json
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path

from local_cluster import LocalCluster, local_cluster, quiet
from quotas import command

from mesos_actor.runtime.connection import Connection

SETTLE_S, SAMPLES, SAMPLE_S = 3.0, 20, 0.2
PATIENCE_S = 10
"""The default of `demand_patience_ms`."""
HELD_S = 4 + PATIENCE_S + 2 + 2
"""The 20 allocations that may pass a framework over, the patience, the longest small task, and the command's start."""
RENDEZVOUS = """
import os, socket, time
rank, size, hosts, ports = (os.environ[f"MESOS_ACTOR_GANG_{name}"] for name in ("RANK", "SIZE", "HOSTS", "PORTS"))
first = hosts.split(",")[0], int(ports.split(",")[0])
if rank == "0":
    server = socket.create_server(first)
    print("rank 0 heard from", *sorted(server.accept()[0].recv(9).decode() for _ in range(1, int(size))))
else:
    while (peer := socket.socket()).connect_ex(first):
        time.sleep(0.05)
    peer.send(rank.encode())
"""


def flood(cluster: LocalCluster, role: str, **group: object) -> str:
    """Submit many tasks of about a second, which end at different times. Returns the job's id."""
    line = "sleep 1.$(($MESOS_ACTOR_INDEX * 3 % 10))"
    tasks = {"name": "t", "shell": line, "instances": 1_000, "mem": 32, **group}
    (spec := cluster.directory / f"{role}.json").write_text(json.dumps({"name": role, "role": role, "task": [tasks]}))
    return command(cluster, Path(cluster.key_dir), "submit", str(spec)).strip()


def share_gpus(cluster: LocalCluster) -> None:
    operator, sizes = partial(command, cluster, Path(cluster.key_dir)), {"a": 1, "b": 2, "c": 1}

    def show(phase: str, target: str, wait_s: float = 0) -> None:
        time.sleep(SETTLE_S + wait_s)
        held, most = Counter[str](), 0
        for _ in range(SAMPLES):
            rows = Connection(cluster.masters, str(cluster.key_dir), timeout_s=10.0).query(
                "tasks", {"state": "RUNNING"}
            )
            now = Counter(row["role"] for row in rows for _ in range(sizes[row["role"]]))
            held, most = held + now, max(most, now.total())
            time.sleep(SAMPLE_S)
        print(
            f"{phase:22}", *(f"{held[role] / SAMPLES:4.1f}" for role in sizes), f"  {target}  {most:8} of 8", flush=True
        )

    print("GPUs held by              a    b    c   target  at most")
    operator("weight", "c", "2")
    jobs = [flood(cluster, "a", gpus=1, cpus=0.1)]
    show("a alone", "8 0 0")
    jobs.append(flood(cluster, "b", gpus=2, cpus=0.1))
    show("b has come", "4 4 0", 2 * PATIENCE_S)
    jobs.append(flood(cluster, "c", gpus=1, cpus=0.1))
    show("c has come", "2 2 4")
    operator("quota", "set", "c", "--limit", "gpus:2", "--force")
    show("c is limited to 2", "4 2 2")
    for job in jobs:
        operator("teardown", job)


def serve_demand(cluster: LocalCluster) -> None:
    job = flood(cluster, "small", cpus=1)
    time.sleep(SETTLE_S)
    for what, target_s, options in (
        ("a small task", 2, "--cpus 1"),
        ("a whole agent", HELD_S, "--cpus 4"),
        ("a gang on both agents", HELD_S, "--cpus 4 --gang --instances 2"),
    ):
        began_s = time.monotonic()
        command(cluster, Path(cluster.key_dir), "run", "--role", "large", *options.split(), "--", "true")
        print(f"{what}: ran after {time.monotonic() - began_s:.1f} s (target: {target_s} s)", flush=True)
    command(cluster, Path(cluster.key_dir), "teardown", job)


def meet(cluster: LocalCluster) -> None:
    options = ("--gang", "--instances", "4", "--cpus", "2", "--ports", "1", "--", sys.executable, "-c", RENDEZVOUS)
    print(command(cluster, Path(cluster.key_dir), "run", *options).strip(), "(target: 1 2 3)")


def main() -> None:
    parts = {"gpus": share_gpus, "demand": serve_demand, "gang": meet}
    if not set(sys.argv[1:]) <= parts.keys():
        sys.exit(__doc__)
    print(quiet())
    with local_cluster() as cluster:
        for number in (1, 2):
            cluster.add_agent(f"h{number}", f"cpus:4;mem:4096;gpus:4;ports:[31{number}00-31{number}09]")
        for name in sys.argv[1:] or parts:
            parts[name](cluster)


if __name__ == "__main__":
    main()
