"""The registry with its syncs in the background: under drawn faults, and with a real thread."""

import asyncio
import random
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.apps.daemon.master_assembly import SyncThread
from mesos_actor.protocol.errors import DiskFull, StorageError
from mesos_actor.protocol.ids import Address, OperationId, Role
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import WhoLeads
from mesos_actor.protocol.messages.registry import Committed, Leading, ProposalRefused, Propose, SetWeight
from mesos_actor.raft import background_sync
from mesos_actor.raft.background_sync import Action, BackgroundSyncPort
from mesos_actor.raft.files import DirectoryFiles
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.runtime.loop import Runtime
from mesos_actor.testing import Chances, InvariantViolation
from tests.raft.faults import Trial, run_seed, setting
from tests.repetitions import thorough


@pytest.fixture(autouse=True)
def every_sync_is_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_sync, "SLOW_SYNC_US", 0)


def simulate_background(patch: pytest.MonkeyPatch, sync_us: Callable[[bool], int]) -> list[BackgroundSyncPort]:
    """Make simulated masters sync in the background, for `sync_us(leads)`. Returns the list that gets their ports."""
    ports = list[BackgroundSyncPort]()

    class Simulated(BackgroundSyncPort):
        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(self._later, *arguments, **options)
            ports.append(self)

        def _later(self, work: Action, on_done: Action) -> Action:
            """The work happens when the port waits for it, so a crash before that loses the data."""

            def done() -> None:
                on_done()

            self._outlet.call_later(sync_us(self.replica.engine.leads), done)
            return work

    patch.setattr("mesos_actor.simulation.cluster.masters.RegistryPort", Simulated)
    return ports


@pytest.mark.parametrize("seed", [0, *thorough([1, 2])])
def test_histories_stay_linearizable_under_faults(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    ports = simulate_background(monkeypatch, lambda _: rng.choice((100, 3_000, 20_000, 300_000)))

    run_seed(seed)

    assert sum(port.background_syncs for port in ports) > 20


def power_fails_after_an_acknowledged_write() -> None:
    """All masters lose power just after a write was acknowledged, and the followers return first."""
    trial = Trial(0, replace(setting(0), chances=Chances(), compact_entries=1 << 30))
    sim = trial.sim
    sim.until(lambda: sum(one.role is not None and one.outcome == "ok" for one in trial.history.asked) > 3, 60)
    leader = sim.leading_host()
    for master in sim.masters:
        master.host.crash(machine=True)
    for master in sorted(sim.masters, key=lambda one: one is leader):
        master.start()
        sim.run(4)
    sim.check()


@pytest.mark.slow
def test_a_planted_bug_is_found_replies_that_leave_during_the_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    settle = BackgroundSyncPort._settle

    def settle_and_reply(self: BackgroundSyncPort) -> None:
        settle(self)
        outbox, self.replica.outbox = self.replica.outbox, []
        self._emit(outbox)

    simulate_background(monkeypatch, lambda leads: 100 if leads else 50_000)
    power_fails_after_an_acknowledged_write()  # nothing fires without the bug
    monkeypatch.setattr(BackgroundSyncPort, "_settle", settle_and_reply)

    with pytest.raises(InvariantViolation, match=r"^one-history: "):
        power_fails_after_an_acknowledged_write()


class Process(Actor):
    """A single master's process with a disk whose syncs the test holds up, and a master that only takes notes."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(background_sync, "MAX_BACKGROUND_US", 10**12)
        self.heard: list[Message] = []
        self.entered, self.gate = threading.Event(), threading.Event()
        self.errors: list[Exception] = []
        self.port = BackgroundSyncPort(self._start, lambda: DirectoryFiles(directory), "m:1", (), "initialize")
        self.runtime = Runtime(log=MemoryLog())
        self.runtime.add_port("registry", self.port)
        self.runtime.spawn("master", lambda: self)

    def _start(self, work: Action, on_done: Action) -> Action:
        def held() -> None:
            self.entered.set()
            assert self.gate.wait(120)
            if self.errors:
                raise self.errors.pop()
            work()

        return SyncThread().start(held, on_done)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        self.heard.append(message)

    async def hold_a_proposal(self) -> None:
        self.gate.set()
        await until(lambda: any(isinstance(one, Leading) for one in self.heard) and self.port._wait is None)
        self.gate.clear()
        self.entered.clear()
        self.propose("first")
        await until(self.entered.is_set)

    def propose(self, name: str) -> None:
        term = next(one.term for one in self.heard if isinstance(one, Leading))
        self.runtime.post("registry", Propose(OperationId(name), term, SetWeight(Role(name), 2_000)), sender="master")

    def committed(self) -> list[str]:
        return [one.operation_id for one in self.heard if isinstance(one, Committed)]

    def refused(self) -> list[str]:
        return [one.operation_id for one in self.heard if isinstance(one, ProposalRefused)]


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(120):
        while not condition():
            await asyncio.sleep(0.001)


@pytest.mark.parametrize("errors", [[], [DiskFull("full")]], ids=["slow", "full at first"])
def test_the_master_goes_on_and_answers_follow_the_sync_in_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, errors: list[Exception]
) -> None:
    async def scenario() -> None:
        process = Process(tmp_path, monkeypatch)
        async with process.runtime:
            await process.hold_a_proposal()
            last_index = process.port.replica.journal.last_index
            process.propose("second")
            process.runtime.post("master", WhoLeads())
            await until(lambda: WhoLeads() in process.heard)
            assert process.committed() == []
            assert process.port.replica.journal.last_index == last_index

            process.errors += errors
            process.gate.set()
            await until(lambda: len(process.committed() + process.refused()) == 2)
        assert process.committed() == (["first"] if errors else ["first", "second"])
        assert process.refused() == (["second"] if errors else [])  # a full disk takes no new work

    asyncio.run(scenario())


def test_a_failed_sync_ends_the_process_and_is_not_answered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        process = Process(tmp_path, monkeypatch)
        async with process.runtime:
            await process.hold_a_proposal()
            process.errors.append(StorageError("input/output error"))
            process.gate.set()
            with pytest.raises(StorageError, match="input/output"):
                await process.runtime.wait()
        assert not process.committed()

    asyncio.run(scenario())


def test_a_sync_that_takes_too_long_is_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        process = Process(tmp_path, monkeypatch)
        monkeypatch.setattr(background_sync, "MAX_BACKGROUND_US", 1_000)
        process.port._background = lambda work, _on_done: work  # never reports its end
        async with process.runtime:
            await until(lambda: any(isinstance(one, Leading) for one in process.heard))
        assert process.port.background_syncs

    asyncio.run(scenario())
