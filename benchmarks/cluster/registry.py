"""Benchmarks the replicated registry: commits, leader failover, replacement, and restarts.

    python -m benchmarks.cluster.registry commits [--commits 20000] [--in-flight 100] [--rounds 3]
    python -m benchmarks.cluster.registry failover [--kills 11] [--silent]
    python -m benchmarks.cluster.registry replace [--writers 4]
    python -m benchmarks.cluster.registry restart [--entries 100000]

Real processes on loopback, CURVE on, an fdatasync before anything is answered. `commits`: three replicas, commands of
200 bytes, proposed in the leader's process; compared with the raw disk in the same run. `failover`: three masters;
SIGKILL of the leader, until another reports that it leads, and until a role's weight was set through it.
`restart`: one replica opens a directory with `--entries` entries, from its log and from a
snapshot. `replace`: each of three masters is replaced by a new one, the leader first, while clients that were given
only the first three keep writing.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
lazy import select

from benchmarks.measuring import fresh_cluster, quiet
from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import Address, ClusterId, OperationId, Role, Term, local
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.registry import (
    AdmitAgent,
    Committed,
    FoundCluster,
    Leading,
    ProposalRefused,
    Propose,
    SetWeight,
)
from mesos_actor.protocol.messages.values import AgentInfo
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.raft.files import DirectoryFiles
from mesos_actor.raft.log import Journal, read_identity
from mesos_actor.raft.node import RegistryPort
from mesos_actor.raft.open_directory import open_directory
from mesos_actor.raft.pysyncobj_core import Timing
from mesos_actor.raft.replica import Replica
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, decode_proposal, encode_proposal
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.registry_client import change_masters
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.credentials import credentials
from mesos_actor.runtime.local_processes import free_ports
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.work_directory import REGISTRY_DIRECTORY
from mesos_actor.testing import LocalCluster
from mesos_actor.transport.security import create_cluster_key, load_keys
from mesos_actor.transport.transport import Deliver, LinkLost, Transport
from mesos_actor.transport.zmq import ZmqTransport

ALONE = 300
"""Number of sequential commits used to measure latency."""
SETTLE_S = 0.5
ROLES_A_WRITER = 10
WRITE_EVERY_S = 0.01
"""The pause between a writer's writes. It keeps them few enough to stay in the log, where they are counted."""


def command(number: int) -> SetWeight:
    """A command of about 200 bytes in the log."""
    return SetWeight(Role(f"team-{number % 100:02d}-" + "x" * 70), 1 + number % 1_000_000)


INFO = AgentInfo("host", Address("tcp://10.0.0.1:5051/agent"), Resources.parse("cpus:8;mem:16384;disk:100000"))


def admission(number: int) -> AdmitAgent:
    """Return a command of about 200 bytes that admits a new agent, so that the state grows with the log."""
    return AdmitAgent(INFO, f"{number:032x}", 1_700_000_000_000_000)


# -- commits ----------------------------------------------------------------------------------------------------------


class Flood(Actor):
    """Replaces the master actor. As leader it proposes commands, first one at a time, then many concurrently."""

    def __init__(self, commits: int, in_flight: int) -> None:
        self.commits = commits
        self.in_flight = in_flight
        self.term = Term(0)
        self.number = 0
        self.done = 0
        self.sent_ns: dict[OperationId, int] = {}
        self.alone_ms: list[float] = []
        self.began_ns = 0

    @handles(Leading)
    def on_leading(self, ctx: Context, sender: Address, message: Leading) -> None:
        self.term = message.term
        ctx.set_timer("begin", int(SETTLE_S * 1_000_000))

    def on_timer(self, ctx: Context, name: str) -> None:
        self._propose(ctx)

    def _propose(self, ctx: Context) -> None:
        self.number += 1
        operation_id = OperationId(f"bench{self.term}-P{self.number}")
        self.sent_ns[operation_id] = time.monotonic_ns()
        ctx.send(local("registry"), Propose(operation_id, self.term, command(self.number)))

    @handles(Committed)
    def on_committed(self, ctx: Context, sender: Address, message: Committed) -> None:
        took_ns = time.monotonic_ns() - self.sent_ns.pop(message.operation_id)
        self.done += 1
        if self.done <= ALONE:
            self.alone_ms.append(took_ns / 1e6)
            if self.done == ALONE:
                self.began_ns = time.monotonic_ns()
                for _ in range(self.in_flight):
                    self._propose(ctx)
            else:
                self._propose(ctx)
        elif self.done == ALONE + self.commits:
            took_s = (time.monotonic_ns() - self.began_ns) / 1e9
            print(json.dumps({"rate": self.commits / took_s, "alone_ms": self.alone_ms}), flush=True)
        elif self.number < ALONE + self.commits:
            self._propose(ctx)

    @handles(ProposalRefused)
    def on_refused(self, ctx: Context, sender: Address, message: ProposalRefused) -> None:
        raise AssertionError(f"{message.reason}: {message.text}")


def replica(options: argparse.Namespace) -> None:
    """One of the three processes."""
    keys = load_keys(Path(options.directory) / "keys")
    members = tuple(options.members.split(","))

    def transport(deliver: Deliver, lost: LinkLost) -> Transport:
        return ZmqTransport(security=keys, on_deliver=deliver, on_link_lost=lost, listen=f"tcp://{options.me}")

    async def run() -> None:
        runtime = Runtime(transport=transport, log=Log(level="error"))
        where = Path(options.directory) / options.me.replace(":", "-")
        runtime.add_port("registry", RegistryPort(lambda: DirectoryFiles(where), options.me, members, "initialize"))
        runtime.spawn("master", lambda: Flood(options.commits, options.in_flight))
        async with runtime:
            await asyncio.to_thread(sys.stdin.read)

    asyncio.run(run())


def disk_rate(directory: Path) -> tuple[float, float]:
    """Measure raw 200-byte appends, each with an fdatasync. Returns (appends per second, median in ms)."""
    took = []
    descriptor = os.open(directory / "probe", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    for _ in range(300):
        began = time.monotonic()
        os.write(descriptor, b"x" * 200)
        os.fdatasync(descriptor)
        took.append(time.monotonic() - began)
    os.close(descriptor)
    return 300 / sum(took), 1000 * statistics.median(took)


def commits(options: argparse.Namespace) -> None:
    rates, medians = [], []
    for _ in range(options.rounds):
        with tempfile.TemporaryDirectory(prefix="mesos-actor-bench-") as name:
            directory = Path(name)
            create_cluster_key(directory / "keys")
            members = ",".join(f"127.0.0.1:{port}" for port in free_ports(3))
            fixed = ["--members", members, "--commits", str(options.commits), "--in-flight", str(options.in_flight)]
            processes = [
                subprocess.Popen(
                    [
                        sys.executable,
                        "-m",
                        "benchmarks.cluster.registry",
                        "replica",
                        "--directory",
                        name,
                        "--me",
                        me,
                        *fixed,
                    ],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
                for me in members.split(",")
            ]
            found = json.loads(_first_line(processes))
            for process in processes:
                process.communicate("")
            alone = sorted(found["alone_ms"])
            rates.append(found["rate"])
            medians.append(alone[len(alone) // 2])
            per_s, sync_ms = disk_rate(directory)
            size = len(encode_proposal(Proposal(OperationId("bench1-P12345"), Term(1), command(12345))))
            print(
                f"  3 replicas, {size} B: {rates[-1]:.0f}/s with {options.in_flight} in flight; alone median "
                f"{medians[-1]:.2f} ms, p95 {alone[len(alone) * 95 // 100]:.2f} ms; the disk alone {per_s:.0f} "
                "syncs/s, "
                f"median {sync_ms:.2f} ms",
                flush=True,
            )
    print(f"median: {statistics.median(rates):.0f} commits/s; alone {statistics.median(medians):.2f} ms")


def _first_line(processes: list[subprocess.Popen[str]]) -> str:
    streams = [process.stdout for process in processes if process.stdout is not None]
    ready, _, _ = select.select(streams, [], [], 120)
    if not ready:
        sys.exit("no replica finished within two minutes")
    return str(ready[0].readline())


# -- a new leader -----------------------------------------------------------------------------------------------------


async def _weight(client: Client, value: int) -> None:
    await client.request(SetRoleWeight(new_id(), Role("bench"), value))


def failover(options: argparse.Namespace) -> None:
    leads, writes = [], []
    with fresh_cluster(3) as cluster:
        for number in range(options.kills):
            time.sleep(SETTLE_S + random.random() * 0.1)
            led_s, wrote_s = asyncio.run(_one_failover(cluster, number + 1, is_silent=options.silent))
            leads.append(led_s)
            writes.append(wrote_s)
            print(f"  kill {number + 1}: another leads after {led_s:.3f} s, first write {wrote_s:.3f} s", flush=True)
    print(
        f"{options.kills} kills, median: a new leader after {statistics.median(leads):.3f} s (max {max(leads):.3f}), "
        "first "
        f"durable write {statistics.median(writes):.3f} s (max {max(writes):.3f}) (Apache Mesos with ZooKeeper: 8 to "
        "10 s)"
    )


async def _one_failover(cluster: LocalCluster, value: int, *, is_silent: bool) -> tuple[float, float]:
    """Seconds from the kill until another leads, and until a write is acknowledged; the dead one is started again."""
    addresses, keys = credentials(cluster.masters, cluster.key_dir, False)
    async with Client(addresses, keys, timeout_s=30) as client:
        leader = cluster.master_at(await client.leader())
        dead = f"tcp://{leader.address()}/master"
        left = ",".join(address for address in cluster.masters.split(",") if address != leader.address())
        addresses, keys = credentials(left, cluster.key_dir, False)
        async with Client(addresses, keys, timeout_s=30) as other:
            await other.leader()
            leader.signal(signal.SIGSTOP if is_silent else signal.SIGKILL)
            began = time.monotonic()
            while (await other.leader()) in ("", dead):
                await asyncio.sleep(0.002)
            led_s = time.monotonic() - began
            await _weight(other, value)
            wrote_s = time.monotonic() - began
    if is_silent:
        leader.signal(signal.SIGKILL)
    leader.ended()
    leader.start()
    return led_s, wrote_s


# -- other masters ----------------------------------------------------------------------------------------------------


class Writers:
    """Each client sets new weights, one after another, and retries with the same operation id."""

    def __init__(self) -> None:
        self.acknowledged: list[str] = []
        self.longest_pause_s = 0.0
        self.is_over = False

    async def write(self, client: Client, name: str) -> None:
        last_s = time.monotonic()
        for number in itertools.count(1):
            role = f"{name}-{number % ROLES_A_WRITER}"
            request = SetRoleWeight(new_id(), Role(role), number)
            while True:
                try:
                    await client.request(request)
                    break
                except Unavailable:
                    await asyncio.sleep(0.01)
            self.acknowledged.append(f"{role}={number}")
            self.longest_pause_s, last_s = max(self.longest_pause_s, time.monotonic() - last_s), time.monotonic()
            if self.is_over:
                return
            await asyncio.sleep(WRITE_EVERY_S)


def _applied_writes(directory: Path) -> Counter[str]:
    """Replay the log of a stopped master, and count how often each write changed the registry."""
    counts: Counter[str] = Counter()
    with contextlib.closing(DirectoryFiles(directory)) as files:
        identity = read_identity(files)
        assert identity is not None
        journal, machine = Journal.open(files, identity), RegistryStateMachine()
        if journal.first_index > 1:
            sys.exit("the log was compacted, so that the writes cannot be counted; use fewer --writers")
        for data, _, term in journal.entries(2, 1 << 62):
            before, proposal = dict(machine.state.weights), decode_proposal(data)
            machine.apply(term, data)
            if proposal is not None and isinstance(write := proposal.command, SetWeight):
                counts[f"{write.role}={write.weight_milli}"] += machine.state.weights[write.role] is not before.get(
                    write.role
                )
    return counts


async def _replace(cluster: LocalCluster, count: int) -> Writers:
    writers, connection = Writers(), Connection(cluster.masters, cluster.key_dir, timeout_s=30)
    new = [f"127.0.0.1:{port}" for port in free_ports(3)]
    for number, name in enumerate(new):
        port = name.rpartition(":")[2]
        cluster.start(f"new{number}", "--as", "master", "--join", "--port", port, "--work-dir", f"new{number}")
    async with contextlib.AsyncExitStack() as stack:
        operator, *clients = [await stack.enter_async_context(connection.client()) for _ in range(count + 1)]
        old = cluster.masters.split(",")
        await operator.leader()
        tasks = [asyncio.create_task(writers.write(one, f"writer{at}")) for at, one in enumerate(clients)]
        for name in new:
            await change_masters(operator, name, True, lambda _step: None)
            leader = name_of(await operator.leader())
            old.remove(leaving := leader if leader in old else old[0])
            await change_masters(operator, leaving, False, lambda _step: None)
            print(f"  {name} replaces {leaving}{', which led' * (leaving == leader)}", flush=True)
        await asyncio.sleep(3 * SETTLE_S)  # until the last one has exited
        writers.is_over = True
        await asyncio.gather(*tasks)
        await asyncio.sleep(SETTLE_S)
    return writers


def replace(options: argparse.Namespace) -> None:
    with fresh_cluster(3) as cluster:
        writers = asyncio.run(_replace(cluster, options.writers))
    counts = _applied_writes(cluster.directory / "new2" / "master" / REGISTRY_DIRECTORY)
    lost, doubled = sum(not counts[one] for one in writers.acknowledged), sum(n > 1 for n in counts.values())
    print(
        f"{len(writers.acknowledged)} writes; the longest pause of a writer {writers.longest_pause_s:.3f} s (target: "
        f"at most 1 s); {lost} lost, {doubled} doubled"
    )
    if lost or doubled:
        sys.exit(1)


# -- restarts ---------------------------------------------------------------------------------------------------------


def restart(options: argparse.Namespace) -> None:
    rng = random.Random(1)
    with tempfile.TemporaryDirectory(prefix="mesos-actor-bench-") as name:
        files = DirectoryFiles(Path(name))
        opened = open_directory(files, "m", ("m",), "initialize", 8 << 20, rng)
        found = FoundCluster(ClusterId("c"), (), "", 0)
        opened.journal.setCurrentTerm(1, None)
        opened.journal.add(encode_proposal(Proposal(OperationId("found"), Term(1), found)), 2, 1)
        for number in range(options.entries):
            data = encode_proposal(Proposal(OperationId(f"b-P{number}"), Term(1), admission(number)))
            opened.journal.add(data, number + 3, 1)
            if number % 5_000 == 0:
                opened.journal.sync()
        opened.journal.sync()
        files.close()
        took_s = _open(Path(name), rng, snapshot=True)
        print(f"{options.entries} entries: {took_s:.2f} s from the log, until all are applied")
        took_s = _open(Path(name), rng)
        print(f"{options.entries} entries: {took_s:.2f} s from a snapshot")


def _open(directory: Path, rng: random.Random, snapshot: bool = False) -> float:
    """Seconds until everything is applied; with `snapshot`, one is taken then."""
    began = time.monotonic()
    files = DirectoryFiles(directory)
    opened = open_directory(files, "m", ("m",), "open", 8 << 20, rng)
    one = Replica(opened.identity, opened.journal, opened.snapshots, RegistryStateMachine(), Timing(), rng, 1.0, 5_000)
    last = one.journal.last_index
    while one.engine.applied_index < last:
        one.journal.sync()
        one.tick(2.0)
        one.journal.sync()
        one.apply_some(10_000)
    took_s = time.monotonic() - began
    if snapshot:
        one.take_snapshot(0)
    files.close()
    return took_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    kinds = parser.add_subparsers(required=True)
    one = kinds.add_parser("commits")
    one.add_argument("--commits", type=int, default=20_000)
    one.add_argument("--in-flight", type=int, default=100)
    one.add_argument("--rounds", type=int, default=3)
    one.set_defaults(run=commits)
    two = kinds.add_parser("failover")
    two.add_argument("--kills", type=int, default=11)
    two.add_argument("--silent", action="store_true", help="freeze the leader, so that its connections stay open")
    two.set_defaults(run=failover)
    four = kinds.add_parser("replace")
    four.add_argument("--writers", type=int, default=4)
    four.set_defaults(run=replace)
    three = kinds.add_parser("restart")
    three.add_argument("--entries", type=int, default=100_000)
    three.set_defaults(run=restart)
    inner = kinds.add_parser("replica", help="one process of `commits`")
    inner.add_argument("--directory")
    inner.add_argument("--me")
    inner.add_argument("--members")
    inner.add_argument("--commits", type=int)
    inner.add_argument("--in-flight", type=int)
    inner.set_defaults(run=replica)
    options = parser.parse_args()
    if options.run is not replica:
        print(quiet())
    options.run(options)


if __name__ == "__main__":
    main()
