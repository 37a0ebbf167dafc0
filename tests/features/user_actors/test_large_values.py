"""Actors take large values and handles as calls do, also through faults."""

import random
from typing import Any

import pytest

from mesos_actor import Actor, InProcessCluster, Ref, Rejected
from mesos_actor.features.workers.shell.store import MemoryStore
from mesos_actor.features.workers.values import Part
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, cluster

LARGE = random.Random(0).randbytes(600_000)


class Keeper(Actor):
    def __init__(self, first: bytes = b"") -> None:
        self.seen = [first == LARGE]

    def check(self, data: bytes, _other: int = 0) -> list[bool]:
        self.seen.append(data == LARGE)
        return self.seen

    def grow(self, values: Any) -> Any:
        values[0] += values[0]
        return values

    async def pass_on(self, other: Ref[Keeper], data: bytes) -> list[bool]:
        return await other.ask(Keeper.check, data)


@pytest.fixture
def stores(monkeypatch: pytest.MonkeyPatch) -> list[MemoryStore]:
    """Gets a store each time that it has fetched LARGE."""
    filled: list[MemoryStore] = []

    def finish(store: MemoryStore, part: Part) -> None:
        if part.size_bytes >= len(LARGE):
            filled.append(store)

    monkeypatch.setattr(MemoryStore, "finish", finish)
    return filled


def test_a_plain_value_is_sent_once_and_calls_keep_their_order(stores: list[MemoryStore]) -> None:
    keeper = cluster(agents=1).actors().spawn(Keeper)

    keeper.tell(Keeper.check, LARGE, 1)
    keeper.tell(Keeper.check, b"")

    assert keeper.ask(Keeper.check, data=LARGE, _other=2).result() == [False, True, False, True]
    assert len(stores) == 1


def test_a_value_stays_as_long_as_its_handle(stores: list[MemoryStore]) -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    keeper = actors.spawn(Keeper)
    handle = actors.put(LARGE)
    keeper.tell(Keeper.check, handle)
    sim.run(130)
    assert keeper.ask(Keeper.check, handle).result() == [False, True, True]

    del handle
    sim.run(5)

    assert [store.contents for store in stores] == [{}]


def test_a_constructor_gets_its_value_again_after_a_lost_host_without_any_call(stores: list[MemoryStore]) -> None:
    sim = cluster(agents=2)
    actors = sim.actors()
    keeper = actors.spawn(Keeper, actors.put(LARGE))
    sim.run(10)

    sim.faults.crash(actors.agent_of(keeper), machine=True)
    sim.run(60)

    assert len(stores) == 2
    assert keeper.ask(Keeper.check, b"").result() == [True, False]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_values_arrive_through_lost_frames_and_a_crash(seed: int) -> None:
    chances = Chances(drop=0.03, double=0.03, delay=0.05, reorder=0.3, disk_death=0)
    actors = cluster(agents=1, seed=seed, plan=SeededPlan(seed, chances=chances)).actors()
    other = actors.spawn(Keeper, LARGE)
    keeper = actors.spawn(Keeper).options(retry=True)

    answers = [keeper.ask(Keeper.pass_on, other, data) for data in (LARGE, actors.put(LARGE)) * 2]
    answers[seed].result()
    actors.worker_of(keeper).crash()

    assert all(all(answer.result()) for answer in answers)


def test_mistakes_fail_only_their_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MemoryStore, "free_bytes", lambda *_: 1 << 20)
    with InProcessCluster() as actors:
        keeper = actors.spawn(Keeper)
        handle = actors.put([1])

        with pytest.raises(Rejected, match=r"need 2\.0 MiB.*space for 1\.0 MiB"):
            keeper.ask(Keeper.check, bytes(2 << 20)).result()
        with pytest.raises(Rejected, match="Expected `bytes`, got `list`"):
            keeper.ask(Keeper.check, handle).result()
        with pytest.raises(InvalidInput, match="ends with its program"):
            actors.spawn(Keeper, handle, name="kept", detached=True)
        with pytest.raises(InvalidInput, match="too many"):
            actors.spawn(Keeper, handle, handle)

        assert [keeper.ask(Keeper.grow, [handle]).result() for _ in range(2)] == [[[1, 1]]] * 2
        assert actors.info(keeper).restarts == 0


@pytest.mark.slow
def test_large_arrays_reach_an_actor() -> None:
    array = pytest.importorskip("numpy").arange(400_000).reshape(4, -1).T

    with InProcessCluster() as actors:
        keeper = actors.spawn(Keeper)
        doubled, same, data = keeper.ask(Keeper.grow, [array, array, LARGE]).result()

        assert (doubled == 2 * array).all() and (same == array).all() and data == LARGE
