"""Measures how an attack slows a well-behaved client's `status` and `run -- true`, compared with no attack.

    python -m tests.attacks.slowdown [ATTACK ...] [--masters 3] [--seconds 10]

A cluster of real processes is measured before, during and after the attacks, in one run. The attacker has only its own
client key. Printed: the 50th and 99th percentile latency, the ratio of the latter to the baseline, the masters' memory,
and whether a master exited or the leader changed. In that case the exit status is 1. `status` and `run` are whole
commands. `query` is one status request on an open connection, which shows much shorter stalls of the master.

An attack is a function in `ATTACKS`, called in a process of its own that is killed when its time is over. That process
runs with the lowest priority: a real attacker has processors of its own, and only the cost to the masters matters.
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import os
import socket
import sys
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from subprocess import DEVNULL

from benchmarks.measuring import fresh_cluster, memory_mib, pids_of, quiet
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.config_values import master_addresses
from mesos_actor.testing import LocalCluster
from mesos_actor.transport import descriptors
from mesos_actor.transport.security import load_keys
from tests.attacks.costly_clients import COSTLY
from tests.rig.programs import flood

AGENT = "cpus:4;mem:4096;disk:4096"
ASK_EVERY_S = 0.02
SILENT, SILENT_EVERY_S = 10_000, 0.0002
BOUND = 3.0
"""Maximum ratio of 99th percentile latency to the baseline."""


@dataclass(frozen=True)
class Scene:
    """What an attacker knows: where the masters are (`host:port,...`), and the directory of its own client key."""

    masters: str
    key_dir: str

    @property
    def leader(self) -> str:
        """`host:port` of the leading master."""
        keys = load_keys(Path(self.key_dir))

        async def ask() -> str:
            async with Client(master_addresses(self.masters), keys) as client:
                return (await client.leader()).removeprefix("tcp://").partition("/")[0]

        return asyncio.run(ask())


def _flood(kind: str) -> Callable[[Scene], None]:
    def attack(scene: Scene) -> None:
        flood.main(scene.leader, scene.key_dir, kind)

    return attack


def _costly(name: str) -> Callable[[Scene], None]:
    return lambda scene: COSTLY[name](scene.leader, scene.key_dir)


def silent_strangers(scene: Scene) -> None:
    """Hold 10,000 idle connections, reopening those that the master closes. Needs no key."""
    host, _, port = scene.leader.rpartition(":")
    descriptors.raise_limit()
    connections: deque[socket.socket] = deque()
    while True:
        connection = socket.socket()
        connection.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            connection.connect((host, int(port)))
        connections.append(connection)
        if len(connections) > SILENT:
            connections.popleft().close()
        time.sleep(SILENT_EVERY_S)


ATTACKS: dict[str, Callable[[Scene], None]] = {
    **{f"flood-{kind}": _flood(kind) for kind in flood.KINDS},
    "silent-strangers": silent_strangers,
    **{name: _costly(name) for name in COSTLY},
}
"""Attacks by name. Each runs until its process is killed."""


class Waits:
    """How long a client waited, in seconds."""

    def __init__(self) -> None:
        self.query: list[float] = []
        self.status: list[float] = []
        self.run: list[float] = []
        self.unanswered = 0


def percentile(values: list[float], share: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * share))] if values else float("nan")


async def measure(cluster: LocalCluster, key_dir: str, seconds: float) -> Waits:
    """Run the commands `status` and `run -- true` in turn, and query the status beside them."""
    waits = Waits()
    over = time.monotonic() + seconds

    async def ask() -> None:
        async with Client(master_addresses(cluster.masters), load_keys(Path(key_dir)), 30.0) as client:
            while time.monotonic() < over:
                began = time.monotonic()
                try:
                    await client.query("status")
                    waits.query.append(time.monotonic() - began)
                except MesosActorError:
                    waits.unanswered += 1
                await asyncio.sleep(ASK_EVERY_S)

    async def run() -> None:
        where = ("--masters", cluster.masters, "--key-dir", key_dir)
        while time.monotonic() < over:
            for times, words in ((waits.status, ("status", *where)), (waits.run, ("run", *where, "--", "true"))):
                began = time.monotonic()
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-m", "mesos_actor", *words, stdout=DEVNULL, stderr=DEVNULL
                )
                if await process.wait() in (0, 3):  # 3: `status` has answered, with a critical problem
                    times.append(time.monotonic() - began)
                else:
                    waits.unanswered += 1

    await asyncio.gather(ask(), run())
    return waits


def client_key(cluster: LocalCluster, name: str) -> str:
    """The directory of a new client's key, authorized under that name."""
    directory = cluster.directory / f"client-{name}"
    flood.make_key(cluster.all_processes.key_dir, directory, name)
    return str(directory)


def masters_of(cluster: LocalCluster) -> dict[str, int]:
    return {name: pid for name, pid in pids_of(cluster).items() if name.startswith("master")}


def _attack(name: str, scene: Scene) -> None:
    # With autogroups (sched(7)), a priority counts only within a session, and the masters have their own sessions.
    os.setsid()
    with contextlib.suppress(FileNotFoundError):
        Path("/proc/self/autogroup").write_text("19")
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    ATTACKS[name](scene)


def attacked(cluster: LocalCluster, name: str, scene: Scene, alice: str, seconds: float, alone: Waits) -> bool:
    """Measure under one attack and print a line. Returns whether all masters survived and the leader is unchanged."""
    bystander = Scene(scene.masters, alice)  # the attacker's own questions may wait for long
    led_by = bystander.leader
    attacker = multiprocessing.Process(target=_attack, args=(name, scene), daemon=True)
    attacker.start()
    try:
        waits = asyncio.run(measure(cluster, alice, seconds))
    finally:
        attacker.kill()
        attacker.join()
    living = {one: pid for one, pid in masters_of(cluster).items() if _is_alive(pid)}
    ended = sorted(set(masters_of(cluster)) - set(living))
    led_by_now = bystander.leader
    tell(name, waits, alone)
    memory = max((memory_mib(pid, "Rss") for pid in living.values()), default=0.0)
    print(f"    memory of a master {memory:.0f} MiB; ended: {' '.join(ended) or 'none'}; ", end="")
    print("the same leader" if led_by == led_by_now else f"ANOTHER LEADER: {led_by} -> {led_by_now}", flush=True)
    return not ended and led_by == led_by_now


def tell(name: str, waits: Waits, alone: Waits | None = None) -> None:
    parts = []
    for what in ("status", "run", "query"):
        mine = getattr(waits, what)
        p50, p99 = percentile(mine, 0.5), percentile(mine, 0.99)
        times = "" if alone is None else f", {p99 / percentile(getattr(alone, what), 0.99):.1f} times alone"
        parts.append(f"{what} {p50 * 1e3:.1f} ms, p99 {p99 * 1e3:.1f} ms{times} (of {len(mine)})")
    print(f"{name:<22}{'; '.join(parts)}; unanswered {waits.unanswered}", flush=True)


def _is_alive(pid: int) -> bool:
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False


def main() -> int:
    parser = argparse.ArgumentParser(description="What a client notices of another's attack.")
    parser.add_argument("attacks", nargs="*", metavar="ATTACK", help=f"of {', '.join(ATTACKS)} (default: all)")
    parser.add_argument("--masters", type=int, default=3, help="how many masters (default 3)")
    parser.add_argument("--seconds", type=float, default=10.0, help="for each measurement (default 10)")
    options = parser.parse_args()
    if unknown := set(options.attacks) - set(ATTACKS):
        parser.error(f"{', '.join(sorted(unknown))}: no such attack; give some of {', '.join(ATTACKS)}")
    print(quiet())
    with fresh_cluster(options.masters) as cluster:
        cluster.start_agent("agent", resources=AGENT)
        alice, scene = client_key(cluster, "alice"), Scene(cluster.masters, client_key(cluster, "bob"))
        alone = asyncio.run(measure(cluster, alice, options.seconds))
        tell("alone", alone)
        names = options.attacks or list(ATTACKS)
        calm = [attacked(cluster, name, scene, alice, options.seconds, alone) for name in names]
        tell("alone again", asyncio.run(measure(cluster, alice, options.seconds)), alone)
    print(f"load average at the end {os.getloadavg()[0]:.2f}; at most {BOUND:g} times alone is wanted")
    return 0 if all(calm) else 1


if __name__ == "__main__":
    sys.exit(main())
