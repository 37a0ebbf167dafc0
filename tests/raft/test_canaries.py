"""Stock pysyncobj 0.3.17 still loses acknowledged writes. The day one of these fails, upstream has mended it: read its
changes, and think again about what raft/ must override.

A small simulation of its own: unmodified `SyncObj`s in one process, links that keep order and lose nothing but by being
cut, a clock that is only moved. (raft/pysyncobj_core.py works on a private copy of the module; this is the stock one.)
"""

import heapq
import logging
import random
import zlib
from collections.abc import Callable, Iterator
from typing import Any

import msgpack
import pysyncobj.syncobj as stock
import pytest
from pysyncobj import SyncObj, SyncObjConf, replicated
from pysyncobj.node import Node
from pysyncobj.transport import Transport

TICK_S = 0.01
LOOK_S = 2e-5
"""What each look at the clock takes: without, stock pysyncobj spins for ever on a clock that stands still."""


class Name(Node):  # type: ignore[misc]
    def __hash__(self) -> int:
        return zlib.crc32(self.id.encode())


class Wire(Transport):  # type: ignore[misc]
    def __init__(self, world: World, name: str) -> None:
        super().__init__(None, None, None)
        self.world, self.name = world, name

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        self.world.send(self.name, node.id, bytes(msgpack.packb(message) or b""))
        return True

    def destroy(self) -> None:
        """Nothing to close."""


class Register(SyncObj):  # type: ignore[misc]
    def __init__(self, name: str, others: list[str], conf: Any, wire: Wire) -> None:
        peers = [Name(other) for other in others]
        super().__init__(Name(name), peers, conf, nodeClass=Name, transport=wire)  # pyright: ignore[reportArgumentType]
        self.items: list[str] = []

    @replicated  # type: ignore[untyped-decorator]
    def append(self, value: str) -> None:
        self.items.append(value)


class World:
    """Three stock replicas, all connected."""

    def __init__(self, seed: int, clock: list[float], **conf: Any) -> None:
        random.seed(seed)
        self.clock, self.rng = clock, random.Random(seed)
        self.heap: list[tuple[float, int, Callable[[], None]]] = []
        self.serial = 0
        self.wires: dict[str, Wire] = {}
        self.up: dict[str, Register] = {}
        self.linked: set[tuple[str, str]] = set()
        self.arrives: dict[tuple[str, str], float] = {}
        self.acknowledged: list[str] = []
        self.names = ["a", "b", "c"]
        settings = SyncObjConf(
            autoTick=False, raftMinTimeout=0.4, raftMaxTimeout=0.8, leaderFallbackTimeout=2.0, useFork=False, **conf
        )
        for name in self.names:
            self.wires[name] = Wire(self, name)
            others = [other for other in self.names if other != name]
            self.up[name] = Register(name, others, settings, self.wires[name])
            self.at(self.clock[0], lambda name=name: self._tick(name))  # type: ignore[misc]
        for one, other in (("a", "b"), ("a", "c"), ("b", "c")):
            self.connect(one, other)

    def at(self, time_s: float, call: Callable[[], None]) -> None:
        self.serial += 1
        heapq.heappush(self.heap, (time_s, self.serial, call))

    def _tick(self, name: str) -> None:
        if name in self.up:
            self.up[name].doTick(0)
            self.at(self.clock[0] + TICK_S, lambda: self._tick(name))

    def send(self, source: str, destination: str, data: bytes) -> None:
        link = (source, destination)
        if link in self.linked:
            self.arrives[link] = max(self.arrives.get(link, 0), self.clock[0] + self.rng.uniform(0.0005, 0.02))
            self.at(self.arrives[link], lambda: self._deliver(source, destination, data))

    def _deliver(self, source: str, destination: str, data: bytes) -> None:
        if (source, destination) in self.linked and destination in self.up:
            self.wires[destination]._onMessageReceived(Name(source), msgpack.unpackb(data))

    def connect(self, one: str, other: str) -> None:
        for me, peer in ((one, other), (other, one)):
            self.linked.add((me, peer))
            self.wires[me]._onNodeConnected(Name(peer))

    def disconnect(self, one: str, other: str) -> None:
        for me, peer in ((one, other), (other, one)):
            self.linked.discard((me, peer))
            self.wires[me]._onNodeDisconnected(Name(peer))

    def run(self, seconds: float, reached: Callable[[], bool] = lambda: False) -> bool:
        end_s = self.clock[0] + seconds
        while self.heap and self.heap[0][0] <= end_s:
            time_s, _, call = heapq.heappop(self.heap)
            self.clock[0] = max(self.clock[0], time_s)
            call()
            if reached():
                return True
        self.clock[0] = max(self.clock[0], end_s)
        return False

    def leader(self) -> str:
        leading = [name for name in self.up if self.up[name]._isLeader()]
        return max(leading, key=lambda name: int(self.up[name].raftCurrentTerm))

    def write(self, name: str, value: str) -> None:
        def answered(_: object, error: int) -> None:
            if error == 0:
                self.acknowledged.append(value)

        self.up[name].append(value, callback=answered)  # pyright: ignore[reportCallIssue]


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[float]]:
    """For the stock module; looking at it takes a little time."""
    now = [1_000.0]

    def look() -> float:
        now[0] += LOOK_S
        return now[0]

    monkeypatch.setattr(stock, "monotonicTime", look)
    state = random.getstate()
    logging.disable(logging.CRITICAL)
    yield now
    logging.disable(logging.NOTSET)
    random.setstate(state)


SEEDS = range(1, 12)
"""Whether a tick falls between two messages decides it; some of these are unlucky."""


def test_r1_stock_commits_a_deposed_leaders_own_entries_when_it_is_sent_a_snapshot(clock: list[float]) -> None:
    assert any(_r1(seed, clock) for seed in SEEDS), "no seed loses anything: has upstream mended it?"


def _r1(seed: int, clock: list[float]) -> set[str]:
    """What was acknowledged and is lost."""
    clock[0] = 1_000.0
    world = World(seed, clock, logCompactionMinEntries=10**6, logCompactionBatchSize=64)
    world.run(3)
    old = world.leader()
    others = [name for name in world.names if name != old]
    for number in range(5):
        world.write(old, f"before {number}")
        world.run(0.2)
    assert len(world.acknowledged) == 5
    for other in others:
        world.disconnect(old, other)
    mine = [f"lost {number}" for number in range(3)]
    for value in mine:
        world.write(old, value)
    world.run(5)
    assert not set(mine) & set(world.acknowledged)
    new = world.leader()
    assert new != old
    for number in range(30):
        world.write(new, f"after {number}")
        world.run(0.12)
    world.up[new].forceLogCompaction()
    world.run(0.5)
    for other in others:
        world.connect(old, other)
    world.run(4)
    return set(world.acknowledged) - set(world.up[new].items)


def test_r3_stock_cuts_off_what_the_majority_has_acknowledged(clock: list[float]) -> None:
    assert any(_r3(seed, clock) for seed in SEEDS), "no seed loses anything: has upstream mended it?"


def _r3(seed: int, clock: list[float]) -> set[str]:
    clock[0] = 1_000.0
    world = World(
        seed, clock, appendEntriesUseBatch=False, logCompactionMinEntries=10**9, appendEntriesBatchSizeBytes=2**16
    )
    world.run(3)
    first = world.leader()
    near, far = (name for name in world.names if name != first)
    world.disconnect(far, first)
    world.disconnect(far, near)
    world.run(0.2)

    def is_cut_off() -> bool:
        end = world.up[near].__dict__["_SyncObj__raftLog"][-1][1]
        return bool(world.acknowledged) and end < world.up[first].raftCommitIndex

    for burst in range(20):
        for number in range(60):
            world.write(first, f"{burst} {number} " + "x" * 2_000)
        if world.run(0.01, is_cut_off):
            break
    else:
        return set()
    acknowledged = set(world.acknowledged)
    for other in (near, far):
        world.disconnect(first, other)
    del world.up[first]
    world.connect(near, far)
    world.run(8)
    return acknowledged - set(world.up[world.leader()].items)
