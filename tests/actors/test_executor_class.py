"""The life of a `PythonExecutor` in the simulator: blocking work, kills, failures, new code, and its share."""

import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor import Executor, Framework, LocalError, Offer, PythonExecutor, Resources, Task, TaskState, command_task
from mesos_actor.testing import SimCluster, cluster, workload
from tests.actors.master_parts.problems.listing import rows
from tests.actors.sleepers import NewSleeper, Owner, Sleeper


def executor_of(work: Callable[[Executor, Task], Any]) -> type[Executor]:
    return type("Worker", (Executor,), {"run_task": work})


def problems(sim: SimCluster) -> list[str]:
    return [row["text"] for row in rows(sim, "problems", kind="launches-failing")]


def test_tasks_block_side_by_side_on_virtual_time() -> None:
    sim = cluster(agents=1)
    owner = sim.add_framework(Owner(Sleeper, 30, 20))

    sim.until(lambda: TaskState.FINISHED in owner.states("30"))

    assert 30 < sim.now_s < 35
    assert [status.task_id for status in owner.statuses if status.data == b"Sleeper"] == ["20", "30"]


@pytest.mark.parametrize(
    ("work", "cause"),
    [
        (lambda *_: 1 / 0, "ZeroDivisionError"),
        (lambda *_: sys.exit("no \udcff"), "SystemExit: no"),
        (lambda *_: "text", "return bytes"),
        (lambda *_: bytes(5 << 20), "write a file"),
        (lambda executor, _: executor.message(b""), "only inside callbacks"),
    ],
)
def test_a_mistake_in_the_work_is_in_the_update_and_in_status(work: Callable[..., Any], cause: str) -> None:
    sim = cluster(agents=1)
    owner = sim.add_framework(Owner(executor_of(work), 1, 2, 3))
    sim.run(5)

    assert owner.states("3") == [TaskState.RUNNING, TaskState.FAILED]
    assert cause in owner.statuses[-1].message
    assert cause in problems(sim)[0]
    assert len(sim.agents[0].running()) == 1


@pytest.mark.parametrize(("times_s", "wait_s"), [((0.1,), 5), ((500,), 5), ((), 610)])
def test_refused_launches_are_a_problem_until_a_task_runs_or_they_are_old(times_s: tuple[float], wait_s: int) -> None:
    sim = cluster(agents=1)
    owner = Owner(Sleeper)
    owner.waiting = ["a/1", "a/2", "a/3"]
    sim.spawn(owner)
    sim.run(5)
    assert "a/3" in problems(sim)[0]

    owner.waiting += map(str, times_s)
    sim.run(5 + wait_s)

    assert problems(sim) == []


def test_the_dropped_rest_of_a_queue_is_no_problem() -> None:
    class Queuer(Framework):
        def on_offers(self, offers: Sequence[Offer]) -> None:
            share = Resources.of(cpus=1, mem=32)
            tasks = [replace(command_task(f"t{n}", ["sleep", "100"], share), queued=n > 0) for n in range(5)]
            self.accept(offers[0], tasks)
            self.suppress()

    sim = cluster(agents=1)
    queuer = sim.add_framework(Queuer)
    sim.run(10)

    assert queuer.states("t4") == [TaskState.DROPPED]
    assert problems(sim) == []


@pytest.mark.parametrize("asks", [True, False])
def test_a_killed_task_ends_without_a_result_and_says_if_its_thread_runs_on(asks: bool) -> None:
    def work(executor: Executor, task: Task) -> bytes:
        for _ in range(20):
            if not (asks and executor.is_killed(task)):
                time.sleep(1)
        return b"a part"

    sim = cluster(agents=1)
    owner = sim.add_framework(Owner(executor_of(work), 1, time_limit=5))
    sim.run(30)

    _, end = owner.statuses
    assert end.state == TaskState.FAILED
    assert end.data == b""
    assert ("runs on" in end.message) != asks


def test_the_work_stops_with_its_machine() -> None:
    steps = []

    def work(_executor: Executor, _task: Task) -> None:
        for step in range(5):
            steps.append(step)
            time.sleep(10)

    sim = cluster(agents=1)
    sim.spawn(Owner(executor_of(work), 1))
    sim.faults.crash("agent-0", at_s=15, machine=True)
    sim.run(60)

    assert steps == [0, 1]


@pytest.mark.parametrize("victim", ["", "master-0", "agent-0"])
@pytest.mark.parametrize("kind", [Sleeper, NewSleeper])
def test_new_code_gets_a_new_executor_and_the_old_one_ends_when_idle(kind: type[Executor], victim: str) -> None:
    sim = cluster(agents=1)
    versions = iter([Owner(Sleeper, 50), Owner(kind, 1)])
    owner = sim.spawn(lambda: next(versions))
    sim.run(5)
    owner.crash()
    owner.start()
    if victim:
        sim.faults.crash(victim, at_s=30, restart_after_s=1)

    sim.run(65)

    new, old = (status for status in owner.statuses if status.data)
    assert new.data.decode() == kind.__name__
    assert old.data == b"Sleeper"
    assert (new.container_id == old.container_id) == (kind is Sleeper)
    assert [name for name, host in sim.executor_hosts.items() if host.up] == [new.container_id]


def test_an_update_without_any_executor_ends_the_old_one_when_idle() -> None:
    class Plain(Framework):
        failover_timeout_s = Owner.failover_timeout_s

        def on_offers(self, offers: Sequence[Offer]) -> None:
            for offer in offers:
                self.decline(offer)

    sim = cluster(agents=1)
    versions = iter([Owner(Sleeper, 50), Plain()])
    owner = sim.spawn(lambda: next(versions))
    sim.run(5)
    owner.crash()
    owner.start()

    sim.run(65)

    assert TaskState.FINISHED in owner.states("50")
    assert not sim.agents[0].running()


def test_the_demand_also_brings_offers_without_capacity_for_a_second_executor() -> None:
    sim = cluster(agents=1, resources="cpus:4;mem:100")
    owner = sim.add_framework(Owner(Sleeper, 1, 2, 3))

    sim.until(lambda: TaskState.FINISHED in owner.states("3"), within_s=15)


@pytest.mark.slow
@pytest.mark.parametrize("cpus", [1, 2])
def test_the_demand_gets_a_fair_share_beside_a_sweep(cpus: int) -> None:
    sim = cluster(agents=3, resources="cpus:4;mem:4096")
    groups = [{"name": f"t{n}", "command": ["sleep", str(n)], "instances": 200, "mem": 32} for n in (7, 11, 13)]
    sim.play([workload.RunJob(0, {"name": "sweep", "task": groups})])
    sim.run(20)
    owner = sim.spawn(Owner(Sleeper, *(9 + number / 100 for number in range(200)), cpus=cpus))
    sim.run(30)

    held_cpus = []
    for _ in range(100):
        sim.run(1)
        held_cpus.append(cpus * len(owner.tasks))

    assert sum(held_cpus) / 100 >= 0.85 * 6


def test_an_executor_that_is_no_attribute_is_refused_with_the_remedy() -> None:
    with pytest.raises(LocalError, match="in your framework's class"):
        PythonExecutor(Sleeper).task("t", Resources())
