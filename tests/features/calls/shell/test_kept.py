"""Kept values in a simulated cluster. call_workers.py checks each value that a call reads, and each worker's exit."""

import gc

import pytest

from mesos_actor.features.calls import kept, workers
from mesos_actor.features.calls.shell.framework import Closing
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.cluster.interfaces.call_workers import RANDOM, SimWorker
from tests.simulation.cluster.drain_scene import drain
from tests.simulation.lane_world import LaneWorld

pytestmark = pytest.mark.slow
SECOND_US = 1_000_000


class World(LaneWorld):
    def keep(self, *inputs: int, function: bytes = b"f") -> int:
        number = self.submit_with(inputs, keeps=True, function=function)
        self.finish()
        return number

    def use(self, *inputs: int, within_s: float = 60) -> str:
        """Return the error of a call that reads these values."""
        number = self.submit_with(inputs, keeps=False)
        self.finish(within_s)
        return self.errors[number]

    def chain(self, length: int) -> int:
        """Return the last of so many values, each made of the one before, which is then dropped."""
        last = self.keep()
        for _ in range(length - 1):
            before, last = last, self.keep(last)
            del self.handles[before]
        return last

    def living(self) -> list[SimWorker]:
        return [worker for worker in self.workers.values() if worker.host.up and not worker.run_has_ended]

    def holders(self) -> list[SimWorker]:
        return [worker for worker in self.living() if worker.values.store.contents]

    def count_files(self) -> int:
        return sum(len(worker.values.store.contents) for worker in self.living())

    def kill_holders(self) -> None:
        for worker in self.holders():
            worker.host.crash()
        self.sim.run(1)


def test_a_chain_stays_on_one_host_and_leaves_one_value() -> None:
    world = World(agents=3)

    last = world.chain(8)
    world.sim.run(0.1)

    assert len(world.workers) == world.count_files() == 1
    del world.handles[last]
    world.sim.run(0.1)
    assert world.count_files() == 0


def test_a_call_does_not_wait_for_the_busy_host_that_has_its_data() -> None:
    world = World()
    value = world.keep()
    world.submit_with([value], keeps=False, took_us=100 * SECOND_US)

    quick = world.submit_with([value], keeps=False)

    world.sim.until(lambda: quick in world.errors, within_s=2)
    assert not world.errors[quick]


def test_idle_workers_exit_except_for_one_with_each_value() -> None:
    world = World(agents=3)
    value = world.keep()
    for _ in range(3):
        world.submit_with([value], keeps=False, took_us=SECOND_US)
    world.finish()
    assert len(world.holders()) == 3

    world.sim.run(400)

    assert len(world.living()) == 1
    assert not world.use(value)


def test_a_drain_moves_the_values_although_all_other_cpus_are_busy() -> None:
    world = World()
    values = [world.keep()]
    values.append(world.keep(*values))
    (holder,) = world.holders()
    drain(world.sim, world.sim.agents.index(holder.agent))
    world.sim.until(lambda: bool(world.sim.leader.cluster.vacating))
    world.submit(1, took_us=30 * SECOND_US)

    world.sim.run(10)

    assert world.sim.leader.cluster.agents[holder.agent.agent_id].drained
    assert not world.use(*values)


def test_a_drain_that_finds_no_other_host_ends_when_the_values_are_dropped() -> None:
    world = World(agents=1)
    value = world.keep()
    (holder,) = world.holders()
    drain(world.sim, 0)
    world.sim.run(100)
    host = world.sim.leader.cluster.agents[holder.agent.agent_id]
    assert not host.drained

    del world.handles[value]

    world.sim.until(lambda: host.drained, within_s=kept.COPY_AGAIN_S + 10)


@pytest.mark.parametrize("loss", ["worker", "power"])
@pytest.mark.parametrize(
    ("retries", "function", "said"), [(1, b"f", ""), (1, RANDOM, "another value"), (0, b"f", "with retries=")]
)
def test_a_lost_value_comes_back_the_same_or_not_at_all(loss: str, retries: int, function: bytes, said: str) -> None:
    world = World(retries=retries)
    first = world.keep(function=function)
    last = world.keep(first)
    del world.handles[first]
    if loss == "worker":
        world.kill_holders()
    else:
        world.holders()[0].agent.crash(machine=True)

    error = world.use(last, within_s=400)

    assert bool(error) == bool(said)
    assert said in error


def test_a_value_is_computed_again_only_as_often_as_retries_allows() -> None:
    world = World(retries=1)
    value = world.chain(3)
    world.kill_holders()
    assert not world.use(value)

    world.kill_holders()

    assert "as often as `retries` allows" in world.use(value)


def test_without_retries_a_call_waits_for_a_holder_that_is_cut_off() -> None:
    world = World()
    value = world.keep()
    world.submit_with([value], keeps=False, took_us=200 * SECOND_US)
    world.sim.run(1)
    world.sim.faults.cut(world.sim.agents[0], world.sim.agents[1], for_s=40)

    number = world.submit_with([value], keeps=False)

    world.sim.until(lambda: number in world.errors, within_s=70)
    assert not world.errors[number]
    assert world.sim.now_s > 40


def test_the_lineage_of_a_loop_is_bounded_and_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept, "MAX_LINEAGE_CALLS", 4)
    gc.collect()
    before = sum(isinstance(found, kept._Lineage) for found in gc.get_objects())
    world = World(retries=1)

    last = world.chain(23)

    assert sum(isinstance(found, kept._Lineage) for found in gc.get_objects()) - before <= 5
    world.kill_holders()
    assert "a chain of more than 4 calls" in world.use(last)


@pytest.mark.parametrize("closing", [Closing(drop=False), Closing(drop=True), Closing(drop=True, grace_s=0)])
def test_a_shutdown_settles_the_calls_that_wait_for_a_lost_value(closing: Closing) -> None:
    world = World(retries=1)
    value = world.chain(3)
    world.kill_holders()
    number = world.submit_with([value], keeps=False)

    world.post(closing)

    world.sim.until(lambda: world.framework.run_has_ended)
    assert bool(world.errors[number]) == closing.drop


@pytest.mark.parametrize("is_terminated", [False, True])
def test_nothing_waits_for_a_lost_value_that_no_call_wants_any_more(is_terminated: bool) -> None:
    world = World(retries=1)
    value = world.submit_with([], keeps=True, took_us=50 * SECOND_US)
    world.finish()
    world.kill_holders()
    number = world.submit_with([value], keeps=False)
    world.sim.until(lambda: number in world.framework.values.blocked)

    if is_terminated:
        world.terminate(number)
    else:
        world.cancel(number)
    world.post(Closing(drop=False))

    world.sim.until(lambda: world.framework.run_has_ended, within_s=20)
    assert world.errors[number]


def test_a_copy_that_fits_on_no_host_holds_up_no_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "COPY_SHARE", Resources.of(disk=1_000_000))
    world = World()
    world.keep()
    (holder,) = world.holders()
    drain(world.sim, world.sim.agents.index(holder.agent))
    world.sim.until(lambda: bool(world.framework.waiting), within_s=10)

    assert not world.use(within_s=20)
    assert holder in world.holders()
