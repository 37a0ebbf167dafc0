"""Measures relayed connections against direct ones, on separate hosts (network namespaces). Needs root.

    python -m tests.cluster.relay_speed [--rounds 3] [--mib 1024] [--calls 20000] [--forward]

One laptop reaches the agent, and one only the master. Each round measures both, in alternating order: the output of
`mesos-actor run -- head -c N /dev/zero`, and small calls by `ClusterExecutor.map` on a warm worker. Another user on a
third laptop runs `mesos-actor status` again and again: first on the idle cluster, then during each transfer.

With --forward, it compares that output with as many bytes through `mesos-actor forward`, down and up, on each route.
"""

import argparse
import shutil
import statistics
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import tomli_w

from mesos_actor.transport.security import create_client_key, create_cluster_key
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until, why_impossible

IDLE_QUESTIONS = 15
CALLS = """
import sys, time, mesos_actor
with mesos_actor.ClusterExecutor(max_workers=1) as pool:
    list(pool.map(abs, range(2_000)))
    began_s, count = time.perf_counter(), int(sys.argv[1])
    assert sum(pool.map(abs, range(count))) == sum(range(count))
    print(count / (time.perf_counter() - began_s))
"""
SERVER = """
import os, socket
server = socket.create_server(("", int(os.environ["PORT0"])))
block = bytes(1 << 20)
while True:
    with server.accept()[0] as connection, connection.makefile("rb") as source:
        for _ in range(int(source.readline() or 0)):
            connection.sendall(block)
        connection.sendall(b"%20d" % sum(map(len, iter(lambda: source.read1(1 << 20), b""))))
"""
TRANSFER = """
import socket, subprocess, sys
down_mib, up_mib = map(int, sys.argv[1:])
forward = subprocess.Popen(["mesos-actor", "forward", socket.gethostname()], stdout=subprocess.PIPE)
try:
    connection = socket.create_connection(("127.0.0.1", int(forward.stdout.readline().split(b":")[-1])))
    connection.sendall(b"%d\\n" % down_mib)
    for _ in range(up_mib):
        connection.sendall(bytes(1 << 20))
    connection.shutdown(socket.SHUT_WR)
    source = connection.makefile("rb")
    assert sum(len(source.read(1 << 20)) for _ in range(down_mib)) == down_mib << 20
    assert int(source.read()) == up_mib << 20
finally:
    forward.terminate()
"""


def start_cluster(network: Network) -> dict[str, Host]:
    """Start a master and an agent, and return the laptops `direct`, `relayed` and `other`."""
    master, agent = network.add("master", 1), network.add("agent", 11)
    laptops = {name: network.add(name, 100 + at) for at, name in enumerate(("direct", "relayed", "other"))}
    laptops["relayed"].cut_from(agent)
    create_cluster_key(keys := master.disk / "keys")
    for name, laptop in laptops.items():
        (keys / "authorized" / f"{name}.pub").write_text(create_client_key(laptop.disk / "keys"))
        shutil.copy(keys / "cluster.pub", laptop.disk / "keys")
    shutil.copytree(keys, agent.disk / "keys")
    network.variables = {"MESOS_ACTOR_KEY_DIR": f"{master.home}/keys", "MESOS_ACTOR_MASTERS": f"{master.ip}:5050"}
    master.spawn(*MESOS_ACTOR, "start", "--as", "master", "--work-dir", "work", "--initialize")
    agent.spawn(*MESOS_ACTOR, "start", "--as", "agent", "--work-dir", "work", "--isolation", "process")
    wait_until(lambda: "agent_registered" in master.log.read_text(), "the agent has joined")
    return laptops


def status_ms(laptop: Host) -> float:
    began_s = time.perf_counter()
    laptop.cli("status")
    return 1_000 * (time.perf_counter() - began_s)


def output_mib_per_s(laptop: Host, mib: int) -> float:
    run = f"mesos-actor run --output-limit {mib + 1}MiB:1 -- head -c {mib}M /dev/zero | wc -c"
    began_s = time.perf_counter()
    if (count := int(laptop.run("sh", "-c", run, limit_s=600))) != mib << 20:
        raise SystemExit(f"{laptop.name} got {count} bytes of {mib << 20}")
    return mib / (time.perf_counter() - began_s)


def forward_mib_per_s(laptop: Host, down_mib: int, up_mib: int) -> float:
    """As with `run`, the time includes the command's start."""
    began_s = time.perf_counter()
    laptop.run(sys.executable, "-c", TRANSFER, str(down_mib), str(up_mib), limit_s=600)
    return (down_mib + up_mib) / (time.perf_counter() - began_s)


def compare_forward(laptop: Host, mib: int, rounds: int) -> None:
    service = {"name": laptop.name, "command": [sys.executable, "-c", SERVER], "cpus": 0.1, "ports": 1}
    laptop.write("server.toml", tomli_w.dumps(service | {"readiness_check": {"tcp": True}}))
    laptop.cli("service", "apply", "server.toml", "--wait")

    rates: dict[str, list[float]] = defaultdict(list)
    for _ in range(rounds):
        rates["forward, down"].append(forward_mib_per_s(laptop, mib, 0))
        rates["output"].append(output_mib_per_s(laptop, mib))
        rates["forward, up"].append(forward_mib_per_s(laptop, 0, mib))
    for what, found in rates.items():
        ratio = statistics.median(rate / output for rate, output in zip(found, rates["output"], strict=True))
        print(f"{laptop.name}, {what}: {statistics.median(found):.0f} MiB a second, ratio {ratio:.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in (("--rounds", 3), ("--mib", 1_024), ("--calls", 20_000)):
        parser.add_argument(name, type=int, default=default)
    parser.add_argument("--forward", action="store_true")
    options = parser.parse_args()
    if why := why_impossible():
        raise SystemExit(why)
    if not options.forward:
        compare_routes(options)
        return

    with Network() as network:
        laptops = start_cluster(network)
        for way in ("direct", "relayed"):
            compare_forward(laptops[way], options.mib, options.rounds)


def compare_routes(options: argparse.Namespace) -> None:
    rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with Network() as network, ThreadPoolExecutor(1) as pool:
        laptops = start_cluster(network)
        waits_ms = {"idle": [status_ms(laptops["other"]) for _ in range(IDLE_QUESTIONS * options.rounds)]}
        for number in range(options.rounds):
            for way in ("direct", "relayed")[:: -1 if number % 2 else 1]:
                print(f"round {number + 1} of {options.rounds}: {way}", file=sys.stderr)
                transfer = pool.submit(output_mib_per_s, laptops[way], options.mib)
                while not transfer.done():
                    waits_ms.setdefault(way, []).append(status_ms(laptops["other"]))
                rates["output, MiB a second"][way].append(transfer.result())
                calls = laptops[way].run(sys.executable, "-c", CALLS, str(options.calls), limit_s=600)
                rates["small calls a second"][way].append(float(calls))
    for what, found in rates.items():
        ratio = statistics.median(one / other for one, other in zip(found["relayed"], found["direct"], strict=True))
        print(
            f"{what}:",
            *(f"{way} {statistics.median(values):,.0f}," for way, values in found.items()),
            f"ratio {ratio:.2f}",
        )
    p99_ms = {way: statistics.quantiles(values, n=100, method="inclusive")[-1] for way, values in waits_ms.items()}
    for way, values in waits_ms.items():
        figures = f"median {statistics.median(values):.0f} ms, p99 {p99_ms[way]:.0f} ms of {len(values)}"
        print(f"status, {way}: {figures}; p99 against idle {p99_ms[way] / p99_ms['idle']:.2f}")


if __name__ == "__main__":
    main()
