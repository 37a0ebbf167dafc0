"""Runs random client programs with valid keys against a real cluster, and checks that other users are unaffected.

    python -m tests.fuzz.client_programs [--programs 1000] [--at-once 16] [--seconds 60] [--masters 3] [--seed 1]

Each program has its own key, rate and message mix. It queries the cluster, subscribes, answers offers, and sends
masters and agents random messages with its own and others' ids, some of them corrupted. No process may exit, the leader
must not change, a master's memory must stay below 200 MB, and a well-behaved client must get replies. Otherwise the
exit status is 1.
"""

import argparse
import json
import multiprocessing
import os
import random
import sys
import time
from collections import Counter, deque
from dataclasses import dataclass, field
from multiprocessing.process import BaseProcess
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path

import msgspec
import zmq

from benchmarks.measuring import fresh_cluster, memory_mib, pids_of, quiet
from mesos_actor.protocol.errors import MesosActorError, PeerError
from mesos_actor.protocol.ids import Node
from mesos_actor.protocol.messages import MESSAGES
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.scheduler import Offers, Subscribed, Update
from mesos_actor.runtime.connection import Connection
from mesos_actor.testing import LocalCluster
from mesos_actor.transport.codec import encode_header, read_frame
from mesos_actor.transport.security import Keys, load_keys
from tests.attacks.slowdown import client_key, masters_of, percentile
from tests.fuzz.drawn_messages import DrawnMessages

AGENTS = 2
RESOURCES = "cpus:4;mem:4096;disk:4096"
PRINCIPALS = 8
MAX_MASTER_MIB = 200
MAX_FRAME_BYTES = 4 << 20
QUEUED_FRAMES = 16
"""Frames that wait in a program. With ZeroMQ's 1,000 the programs use up the memory of the cluster's host."""
USUAL = (
    "Query",
    "Subscribe",
    "Accept",
    "Decline",
    "Revive",
    "Suppress",
    "Kill",
    "Acknowledge",
    "Reconcile",
    "Heartbeat",
)
"""Messages that normal frameworks send. Without them, few other messages would refer to anything that exists."""
QUESTIONS = ("status", "agents", "frameworks", "tasks", "offers", "roles", "why")
MAILBOXES = ("master", "master", "master", "registry", "agent", "containerizer", "sandbox", "nobody")


class Program:
    """One random client with one connection."""

    def __init__(self, seed: int, places: list[str], keys: Keys) -> None:
        self.rng = random.Random(seed)
        self.drawn = DrawnMessages(self.rng)
        self.place = self.rng.choice(places)
        self.pause_s = 10 ** self.rng.uniform(-3, -0.3)
        self.usual = self.rng.random()
        self.keys = keys
        self.node = Node(f"peer:{os.urandom(8).hex()}")
        self.epoch, self.sequence, self.sent = time.time_ns() // 1_000, 0, 0
        self.names = list(MESSAGES)

    def run(self, seconds: float, cpu_share: float) -> int:
        """Run for `seconds`, using at most `cpu_share` of a processor, and return the number of messages sent."""
        over = time.monotonic() + seconds
        began_s, cpu_s = time.monotonic(), time.process_time()
        with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
            socket.linger, socket.sndtimeo, socket.sndhwm = 0, 1_000, QUEUED_FRAMES
            socket.curve_serverkey, socket.curve_publickey = self.keys.server_public, self.keys.public
            socket.curve_secretkey = self.keys.secret
            socket.connect(f"tcp://{self.place}")
            while time.monotonic() < over:
                envelopes = self._say()
                self.sequence += 1
                header = encode_header(self.node, self.epoch, self.sequence, len(envelopes))
                try:
                    socket.send(header + b"".join(envelopes))
                    self.sent += len(envelopes)
                except zmq.Again:  # the master has stopped reading from us, or refuses to reconnect
                    self._begin_anew(socket)
                while time.monotonic() < over and socket.poll(int(self.pause_s * 1_000)):
                    self._hear(socket, socket.recv())
                time.sleep(max(0.0, min(over, began_s + (time.process_time() - cpu_s) / cpu_share) - time.monotonic()))
        return self.sent

    def _begin_anew(self, socket: zmq.Socket[bytes]) -> None:
        socket.disconnect(f"tcp://{self.place}")
        socket.connect(f"tcp://{self.place}")
        self.node, self.epoch, self.sequence = Node(f"peer:{os.urandom(8).hex()}"), self.epoch + 1, 0

    def _say(self) -> list[bytes]:
        envelopes: list[bytes] = []
        size = 0
        while size < MAX_FRAME_BYTES and (not envelopes or self.rng.random() < 0.7):
            name = self.rng.choice(USUAL if self.rng.random() < self.usual else self.names)
            message = self.drawn.message(name)
            if name == "Query" and self.rng.random() < 0.9:
                message["what"] = self.rng.choice(QUESTIONS)
            to = "master" if name in USUAL else self.rng.choice(MAILBOXES)
            one = self.drawn.envelope(to, "program", message)
            repeats = self.rng.choice((1, 1, 1, 1, 2, 100)) if len(one) < 10_000 else 1
            envelopes += [one] * repeats
            size += len(one) * repeats
        return envelopes

    def _hear(self, socket: zmq.Socket[bytes], data: bytes) -> None:
        try:
            frame, _ = read_frame(data)
        except PeerError:
            return  # so long that only our own transport can reassemble it
        if frame.notice:
            self._begin_anew(socket)
        for envelope in frame.envelopes:
            self._learn(envelope.message)

    def _learn(self, message: Message) -> None:
        learn = self.drawn.learn
        match message:
            case Subscribed(framework_id=framework_id):
                learn("framework_id", framework_id)
            case Offers(offers=offers):
                for offer in offers:
                    learn("offer_id", offer.offer_id)
                    learn("agent_id", offer.agent_id)
            case Update(status=status):
                learn("task_id", status.task_id)
                learn("update_id", msgspec.to_builtins(status.update_id))
            case QueryResult(rows=rows):
                for row in map(json.loads, rows[:20]):
                    for name in ("framework_id", "task_id", "agent_id", "offer_id", "container_id", "role"):
                        if isinstance(row.get(name), str):
                            learn(name, row[name])
            case _:
                pass


def _run(seed: int, places: list[str], key_dir: str, seconds: float, cpu_share: float, sent: Synchronized[int]) -> None:
    os.nice(19)  # a real attacker has its own CPUs; only the cost to the cluster matters
    count = Program(seed, places, load_keys(Path(key_dir))).run(seconds, cpu_share)
    with sent.get_lock():
        sent.value += count


@dataclass
class Watch:
    """What a well-behaved client sees meanwhile."""

    cluster: LocalCluster
    key_dir: str
    led: Counter[str] = field(default_factory=Counter)
    waits_s: list[float] = field(default_factory=list)
    unanswered: int = 0
    most_mib: float = 0.0
    ended: set[str] = field(default_factory=set)

    def look(self) -> None:
        began = time.monotonic()
        try:
            status = Connection(self.cluster.masters, self.key_dir, timeout_s=10.0).query("status", {})[0]
            self.waits_s.append(time.monotonic() - began)
            self.led[f"{status['leader']} in term {status['term']}"] += 1
        except MesosActorError as error:
            self.unanswered += 1
            print(f"    not answered: {error}", flush=True)
        for name, pid in pids_of(self.cluster).items():
            try:
                resident_mib = memory_mib(pid, "Rss")
            except OSError, StopIteration:
                if name not in self.ended:
                    print(f"    {name} HAS ENDED: {self.cluster.directory / name}.log", flush=True)
                self.ended.add(name)
                continue
            if name in masters_of(self.cluster):
                self.most_mib = max(self.most_mib, resident_mib)

    @property
    def calm(self) -> bool:
        return not self.ended and len(self.led) == 1 and self.most_mib < MAX_MASTER_MIB and not self.unanswered

    def __str__(self) -> str:
        p50, p99 = percentile(self.waits_s, 0.5), percentile(self.waits_s, 0.99)
        return (
            f"status p50 {p50 * 1e3:.0f} ms, p99 {p99 * 1e3:.0f} ms, unanswered {self.unanswered}; a master's memory at"
            f" most {self.most_mib:.0f} MiB; ended: {' '.join(sorted(self.ended)) or 'none'}; led by"
            f" {'; '.join(self.led)}"
        )


def main() -> int:
    parser = argparse.ArgumentParser(description="Random client programs against a real cluster.")
    parser.add_argument("--programs", type=int, default=1_000, help="how many (default 1,000)")
    parser.add_argument("--at-once", type=int, default=16, help="how many run at the same time (default 16)")
    parser.add_argument("--seconds", type=float, default=60.0, help="for each program (default 60)")
    parser.add_argument("--cpu-share", type=float, default=1.0, help="of a processor, for each program (default 1)")
    parser.add_argument("--masters", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1, help="of the first program; the others' follow")
    options = parser.parse_args()
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["attacks", "drawn_messages"])
    sent = context.Value("q", 0)
    print(quiet(), flush=True)
    with fresh_cluster(options.masters) as cluster:
        places = cluster.masters.split(",") * 2
        places += [cluster.start_agent(f"agent{number}", resources=RESOURCES).address() for number in range(AGENTS)]
        keys = [client_key(cluster, f"client{number}") for number in range(PRINCIPALS)]
        watch = Watch(cluster, client_key(cluster, "alice"))
        seeds = deque(range(options.seed, options.seed + options.programs))
        running: list[BaseProcess] = []
        told_s = time.monotonic()
        while seeds or running:
            running = [process for process in running if process.is_alive()]
            while seeds and len(running) < options.at_once:
                seed = seeds.popleft()
                arguments = (seed, places, keys[seed % PRINCIPALS], options.seconds, options.cpu_share, sent)
                running.append(context.Process(target=_run, args=arguments, daemon=True))
                running[-1].start()
            watch.look()
            if time.monotonic() - told_s > 60:
                told_s = time.monotonic()
                print(
                    f"{options.programs - len(seeds) - len(running)} programs, {sent.value} messages; {watch}",
                    flush=True,
                )
            time.sleep(0.5)
        print(f"all {options.programs} programs, {sent.value} messages; {watch}; {quiet()}")
    return 0 if watch.calm else 1


if __name__ == "__main__":
    sys.exit(main())
