"""A launch waits for the containers that make room for it."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.pipeline.predecessors import PredecessorsIsolator
from tests.isolation.cgroups.test_reclaim import Watch
from tests.isolation.devices.test_isolator import A, B, launch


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
