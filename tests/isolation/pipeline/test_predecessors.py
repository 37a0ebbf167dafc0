"""A launch waits for the containers that make room for it."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES
from mesos_actor.isolation.pipeline.isolator import Contribution, Isolation
from mesos_actor.isolation.pipeline.predecessors import PredecessorsIsolator
from mesos_actor.isolation.pipeline.preparation import NotPrepared, Preparation, Sandbox
from mesos_actor.protocol.messages.containers import LaunchContainer
from tests.isolation.cgroups.test_reclaim import Watch
from tests.isolation.devices.test_isolator import A, B, launch
from tests.isolation.network.pretended_network import PretendedNetwork
from tests.isolation.network.test_isolator import MakesContainers, agent, of_team


def test_a_launch_is_prepared_only_after_its_predecessors_end() -> None:
    async def play() -> None:
        isolator, successor = PredecessorsIsolator(), replace(launch(B), after=(A,))
        isolator.start(Watch())
        isolator.started(A, 1)
        assert (isolator.slow(launch(B)), isolator.slow(successor)) == (False, True)
        prepared = asyncio.create_task(asyncio.to_thread(isolator.prepare, successor, "/box"))
        assert not (await asyncio.wait([prepared], timeout=0.05))[0]

        isolator.ended(A)
        await asyncio.wait_for(prepared, 5)

    asyncio.run(play())


def test_a_predecessor_that_does_not_die_is_awaited_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.pipeline.predecessors.MAX_WAIT_S", 0)
    isolator, successor = PredecessorsIsolator(), replace(launch(B), after=(A,))
    isolator.started(A, 1)
    isolator.prepare(successor, "/box")

    assert not isolator.slow(successor)


def test_a_launch_that_is_killed_while_it_waits_takes_no_port(tmp_path: Path) -> None:
    host, cancelled = PretendedNetwork(tmp_path / "host"), threading.Event()

    class KilledMeanwhile(PredecessorsIsolator):
        def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
            cancelled.set()
            return Contribution()

    isolation = Isolation([KilledMeanwhile(), agent(host), MakesContainers()])
    preparation, wanted = Preparation(tmp_path, isolation, None, DEFAULT_SOURCES), of_team("x", "lab", "31000-31000")
    with pytest.raises(NotPrepared, match="cancelled"):
        preparation.slowly(wanted, Sandbox(str(tmp_path), None), cancelled)

    assert host.transactions == 0
