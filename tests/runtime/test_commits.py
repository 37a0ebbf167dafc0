"""Group commit on a thread: the loop continues during a sync, and no Send overtakes a record or an earlier Send."""

import asyncio
import contextlib
import random
import sqlite3
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.runtime import commits
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.runtime.loop import Runtime, RuntimeSettings
from mesos_actor.runtime.store import SqliteStore, Transaction
from mesos_actor.runtime.supervisor import Supervisor
from tests.runtime.wire import PEER, Wire, ping


class Writer(Actor):
    """Does what the cause of a Ping names: `persist`, `send`, both, or `raise`."""

    def __init__(self, name: str, bench: Bench) -> None:
        self.name, self.bench = name, bench

    def on_start(self, ctx: Context) -> None:
        self.bench.recovered = set(ctx.recovered)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        assert isinstance(message, Ping)
        self.bench.handled = message.term
        if "raise" in ctx.cause:
            raise RuntimeError("asked to")
        if "persist" in ctx.cause:
            ctx.persist(str(message.term), UserRecord(b""))
            self.bench.persisted.add((self.name, str(message.term)))
        if "send" in ctx.cause:
            ctx.send(PEER, message)


class Bench(Wire):
    """Two writers on a real store whose syncs the test holds up or fails. Also their transport."""

    def __init__(self, path: Path, monkeypatch: pytest.MonkeyPatch, max_held: int = 1_000, thread: bool = True) -> None:
        super().__init__()
        self.gate = threading.Event()
        self.error = ""
        self.handled = self.syncs = 0
        self.persisted: set[tuple[str, str]] = set()
        self.durable: set[tuple[str, str]] = set()
        self.recovered: set[str] = set()
        self.sent: dict[str, list[int]] = {"a": [], "b": []}
        self._really = Transaction.sync
        monkeypatch.setattr(Transaction, "sync", lambda transaction: self._sync(transaction))
        monkeypatch.setattr(commits, "SPACE_RETRY_S", 0.001)
        monkeypatch.setattr(commits, "QUICK_SYNC_S", 0)
        self.threads: list[threading.Thread] = []
        self.runtime = Runtime(
            transport=self,
            store=SqliteStore(path / "state.db"),
            log=MemoryLog(),
            supervisor=Supervisor(),
            settings=RuntimeSettings(commit_thread=thread, max_held=max_held),
        )
        self.runtime.spawn("a", lambda: Writer("a", self), durable=True)
        self.runtime.spawn("b", lambda: Writer("b", self), durable=True)

    def _sync(self, transaction: Transaction) -> None:
        assert self.gate.wait(120)
        self.threads.append(threading.current_thread())
        if name := self.error:
            transaction.error = sqlite3.OperationalError(name)
            transaction.error.sqlite_errorname = name
        else:
            self._really(transaction)
            self.durable.update(transaction.writes)
        self.syncs += 1

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        assert isinstance(message, Ping)
        early = any(actor == sender and int(key) <= message.term for actor, key in self.persisted - self.durable)
        self.sent[sender].append(-message.term if early else message.term)

    async def do(self, actor: str, what: str) -> int:
        number = self.handled + 1
        self.runtime.post(actor, ping(number), cause=what)
        while self.handled < number:
            await asyncio.sleep(0)
        return number

    async def until_sent(self, count: int) -> None:
        while sum(map(len, self.sent.values())) < count:
            await asyncio.sleep(0.001)

    async def until_synced(self, count: int) -> None:
        while self.syncs < count:
            await asyncio.sleep(0.001)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with asyncio.timeout(120), self.runtime:
            try:
                yield
            finally:
                self.gate.set()


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Bench:
    return Bench(tmp_path, monkeypatch)


def test_a_stalled_sync_holds_only_dependent_sends_and_the_rest_share_one_commit(bench: Bench) -> None:
    async def scenario() -> None:
        async with bench.running():
            for what in ("persist send", "send", "persist send", "persist send"):
                await bench.do("a", what)
            await bench.do("b", "send")
            assert bench.sent == {"a": [], "b": [5]}
            bench.gate.set()
            await bench.until_sent(5)
            assert bench.sent["a"] == [1, 2, 3, 4]
            assert bench.syncs == 2

    asyncio.run(scenario())


@pytest.mark.parametrize("seed", range(8))
def test_sends_follow_their_records_in_order_on_a_disk_that_stalls_and_fills(bench: Bench, seed: int) -> None:
    async def scenario() -> None:
        rng = random.Random(seed)
        expected: dict[str, list[int]] = {"a": [], "b": []}
        async with bench.running():
            for _ in range(80):
                actor, what = rng.choice("ab"), rng.choice(("persist", "send", "persist send"))
                number = await bench.do(actor, what)
                expected[actor] += [number] * ("send" in what)
                if rng.random() < 0.3:
                    bench.error = rng.choice(("", "", "SQLITE_FULL"))
                    bench.gate.set()
                    if bench.runtime._sync is not None:
                        bench.runtime._sync[1].exception(120)
                    bench.gate.clear()
            bench.error = ""
            bench.gate.set()
            await bench.until_sent(sum(map(len, expected.values())))
        assert bench.sent == expected

    asyncio.run(scenario())


def test_an_idle_loop_outlasts_a_disk_that_hangs_after_quick_syncs(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        monkeypatch.setattr(commits, "QUICK_SYNC_S", 1e9)
        async with bench.running():
            await bench.do("a", "persist send")
            await bench.do("b", "send")
            assert bench.sent == {"a": [], "b": [2]}
            bench.gate.set()
            await bench.until_sent(2)
        assert threading.current_thread() not in bench.threads

    asyncio.run(scenario())


def test_without_lingering_a_record_is_committed_in_its_turn(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commits, "LINGER_S", 1e9)
    bench.runtime.settings = RuntimeSettings(commit_thread=True, commit_lingers=False)

    async def scenario() -> None:
        async with bench.running():
            bench.gate.set()
            await bench.do("a", "persist")
            await bench.until_synced(1)
            assert bench.durable == bench.persisted

    asyncio.run(scenario())


def test_a_record_without_a_send_becomes_durable(bench: Bench) -> None:
    async def scenario() -> None:
        async with bench.running():
            bench.gate.set()
            await bench.do("a", "persist")
            await bench.until_synced(1)
            assert bench.durable == {("a", "1")}

    asyncio.run(scenario())


@pytest.mark.parametrize("restart", [False, True])
def test_a_restart_or_a_stop_during_a_sync_loses_nothing(bench: Bench, restart: bool) -> None:
    async def scenario() -> None:
        async with bench.running():
            await bench.do("a", "persist send")
            await bench.do("a", "persist")
            if restart:
                bench.gate.set()
                await bench.do("a", "raise")
                assert bench.recovered == {"1", "2"}
            bench.gate.set()
            await bench.runtime.stop(drain_s=0)
        assert bench.sent["a"] == [1]
        assert bench.durable == {("a", "1"), ("a", "2")}

    asyncio.run(scenario())


@pytest.mark.parametrize("error", ["SQLITE_IOERR_FSYNC", "SQLITE_FULL"])
def test_a_broken_disk_or_too_many_held_sends_end_the_process_and_nothing_leaves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: str
) -> None:
    bench = Bench(tmp_path, monkeypatch, max_held=2 if error == "SQLITE_FULL" else 100)

    async def scenario() -> None:
        async with bench.running():
            await bench.do("a", "persist send")
            await bench.do("a", "persist send")
            bench.runtime.post("a", ping(3), cause="send")
            bench.error = error
            bench.gate.set()
            with pytest.raises(StorageError, match="the disk"):
                await bench.runtime.wait()
        assert not bench.sent["a"]

    asyncio.run(scenario())


def test_without_a_thread_the_loop_also_makes_slow_syncs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench(tmp_path, monkeypatch, thread=False)
    bench.gate.set()

    async def scenario() -> None:
        async with bench.running():
            await bench.do("a", "persist send")

    asyncio.run(scenario())
    assert bench.sent["a"] == [1]
    assert bench.threads == [threading.current_thread()]


def test_the_loop_waits_for_the_sync_once_both_groups_together_hold_too_much(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench = Bench(tmp_path, monkeypatch, max_held=3)
    complete = bench.runtime._complete

    def wait_for_sync() -> None:
        bench.gate.set()
        complete()

    async def scenario() -> None:
        async with bench.running():
            monkeypatch.setattr(bench.runtime, "_complete", wait_for_sync)
            for actor, what in (("a", "persist send"), ("a", "send"), ("b", "persist send")):
                await bench.do(actor, what)
            assert bench.sent["a"] == []
            await bench.do("b", "send")
            assert bench.sent["a"] == [1, 2]

    asyncio.run(scenario())
