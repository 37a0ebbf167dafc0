"""Which short tasks of a batch wait at their agents, and that bounds and dependencies hold when they do."""

from itertools import pairwise, permutations
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.batch.output_names import name_values, output_files
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.arrays import file_of
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, Status, Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.checks.base import tasks_in
from mesos_actor.testing import Run, cluster
from tests.features.jobs.batch.batch_states import ids, offer, state, status, store
from tests.features.jobs.job_cluster import instruct, outcome, submit

TASK_US = 10_000
FAULTS = ["none", "failover", "agent", "link"]
SLOT = replace(offer("cpus:1"), max_queued=31)


class Start(NamedTuple):
    number: int
    at_us: int
    command: Command


class Bench:
    """Runs a batch on two agents of two slots, and notes what really starts there. Each mention of an instance's number
    in `failing` makes it fail once."""

    def __init__(self, groups: list[dict[str, Any]], failing: tuple[int, ...] = (), **keys: Any) -> None:
        self.failing = list(failing)
        self.starts: list[Start] = []
        self.requests: list[RunTasks] = []
        self.sim = cluster(agents=2, resources="cpus:2;mem:1024", runs=self._behave)
        self.sim.world.listen(RunTasks, self._note_request)
        self.job = submit(self.sim, "batch", {"name": "b", "task": groups, **keys})

    def _note_request(self, _host: str, request: Message) -> None:
        assert isinstance(request, RunTasks)
        self.requests.append(request)

    def _behave(self, launch: LaunchContainer) -> Run:
        number = int(launch.command.env.get("LINK", launch.command.env[INDEX]))
        self.starts.append(Start(number, self.sim.world.now_us, launch.command))
        if number not in self.failing:
            return Run(duration_us=TASK_US)
        self.failing.remove(number)
        return Run(duration_us=TASK_US, exit_status=1)

    def strike(self, fault: str, after_starts: int) -> None:
        sim = self.sim
        sim.until(lambda: len(self.starts) >= after_starts and any(host.actor.queues.waiting for host in sim.agents))
        busy = next(host for host in sim.agents if host.actor.queues.waiting)
        if fault == "link":
            sim.world.break_links(sim.master.name, busy.name)
        elif fault != "none":
            victim = busy if fault == "agent" else sim.master
            victim.crash()
            sim.run(0.05)
            victim.start()

    def finish(self) -> str:
        result = outcome(self.sim, self.job)
        self.sim.check()
        return result

    def numbers(self) -> list[int]:
        return [start.number for start in self.starts]

    def most_at_once(self, since_us: int = 0) -> int:
        times_us = [start.at_us for start in self.starts]
        return max(sum(0 <= now - then < TASK_US for then in times_us) for now in times_us if now >= since_us)

    def sent(self) -> list[Task]:
        return [task for request in self.requests for task in tasks_in(request)]


def array(instances: int, **keys: Any) -> list[dict[str, Any]]:
    return [{"name": "a", "command": ["true"], "instances": instances, **keys}]


def chain(length: int, **keys: Any) -> list[dict[str, Any]]:
    groups = [{"name": f"t{n}", "command": ["true"], "env": {"LINK": str(n)}, **keys} for n in range(length)]
    for before, group in pairwise(groups):
        group["after"] = [before["name"]]
    return groups


# -- max_running and failures ------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("keys", [{}, {"each": list(map(str, range(80)))}], ids=["array", "each"])
def test_max_running_holds_with_queues(fault: str, keys: dict[str, Any]) -> None:
    bench = Bench(array(80, max_running=3, retries=1, **keys), failing=(33, 50))
    bench.strike(fault, after_starts=30)

    assert bench.finish() == "finished"
    assert sorted(bench.numbers()) == sorted([*range(80), 33, 50])
    assert bench.most_at_once() == 3


@pytest.mark.slow
@pytest.mark.parametrize("max_running", [1, 2, 3])
@pytest.mark.parametrize("keys", [{}, {"each": list(map(str, range(40)))}], ids=["array", "each"])
def test_the_queues_of_an_unreachable_host_are_replaced_within_max_running(
    max_running: int, keys: dict[str, Any]
) -> None:
    bench = Bench(array(40, max_running=max_running, **keys))
    sim = bench.sim
    sim.until(lambda: any(host.actor.queues.waiting for host in sim.agents))
    busy = next(host for host in sim.agents if host.actor.queues.waiting)
    sim.faults.isolate(busy.name, at_s=sim.now_s, for_s=100)
    sim.run(60)

    assert bench.finish() == "finished"
    assert set(bench.numbers()) == set(range(40))


@pytest.mark.slow
@pytest.mark.parametrize(("old", "new"), [(0, 1), (3, 2), (1, 3)])
def test_a_new_max_running_holds_once_the_queues_have_ended(old: int, new: int) -> None:
    bench = Bench(array(150, max_running=old))
    bench.strike("none", after_starts=20)
    instruct(bench.sim, bench.job, "update", max_running=new)
    sent = len(bench.sent())

    assert bench.finish() == "finished"
    assert bench.most_at_once(since_us=bench.starts[sent].at_us) == new
    assert any(task.queued for task in bench.sent()[sent:])


@pytest.mark.slow
def test_tolerated_failures_drop_no_queue() -> None:
    bench = Bench(array(100, max_failures=10, max_running=3), failing=tuple(range(9, 100, 10)))

    assert bench.finish().endswith("10 instances failed")
    assert sorted(bench.numbers()) == list(range(100))
    assert bench.most_at_once() == 3
    assert len(bench.sent()) <= 100


@pytest.mark.parametrize("max_failures", [0, 3])
def test_a_queue_stops_at_the_failure_that_aborts_its_batch(max_failures: int) -> None:
    bench = Bench(array(200, max_failures=max_failures, max_running=1), failing=tuple(range(20, 200)))

    assert bench.finish().startswith("failed")
    assert len(bench.starts) == 21 + max_failures < len(bench.sent())


# -- output files ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("pattern", ["/o/%a", "/%4a%a", "/o%%/%x/./%j//%t.%%a", "/o/{}/%04a"])
def test_an_agent_derives_the_files_that_the_scheduler_would_name(pattern: str) -> None:
    templates = output_files(pattern, "/e/%a", "m", name_values("g", 1, "f", "g.1", None), for_array=True)
    expected = output_files(pattern, "/e/%a", "m", name_values("g", 23, "f", "g.23", None))

    assert tuple(file_of(template, 23) for template in templates) == expected


@pytest.mark.parametrize("repeats", [1, 9])
def test_output_files_travel_in_arrays_if_the_agent_can_name_them(repeats: int) -> None:
    bench = Bench(array(40, stdout="/out/" + "%a" * repeats), output_marker=".mesos-actor-0123456789abcdef")

    assert bench.finish() == "finished"
    assert all(start.command.output_files[0].name == str(start.number) * repeats for start in bench.starts)
    assert any(task.queued for task in bench.sent())
    assert any(request.queued_indexes for request in bench.requests) is (repeats == 1)


# -- chains ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("fault", FAULTS)
def test_a_chain_runs_in_order(fault: str) -> None:
    bench = Bench(chain(30, retries=1), failing=(17,))
    bench.strike(fault, after_starts=15)

    assert bench.finish() == "finished"
    assert bench.numbers() == sorted([*range(30), 17])
    assert bench.most_at_once() == 1


@pytest.mark.parametrize("how", ["failed", "cancelled"])
def test_a_chain_ends_at_a_task_that_does_not_finish(how: str) -> None:
    bench = Bench(chain(30, max_failures=1), failing=(25,))
    if how == "cancelled":
        bench.sim.until(lambda: len(bench.starts) >= 17)
        instruct(bench.sim, bench.job, "cancel", task="t25.0")

    assert bench.finish().startswith(how)
    assert bench.numbers() == list(range(26 if how == "failed" else 25))
    assert "t26.0" in ids(bench.sent())


@pytest.mark.parametrize("groups", [chain(200), array(999, max_running=1)], ids=["chain", "max_running"])
def test_a_job_that_needs_the_whole_host_waits_for_one_queue_at_most(groups: list[dict[str, Any]]) -> None:
    sim = cluster(agents=1, resources="cpus:2;mem:1024", runs=lambda _: Run(duration_us=TASK_US))
    first = sim.spawn(Batch(batch_spec({"name": "short", "task": groups})))
    sim.until(lambda: len(first.state.running) > 20)
    large = sim.spawn(Batch(batch_spec({"name": "large", "task": array(1, cpus=2)})), principal="bob")

    sim.until(lambda: large.state.outcome == "finished", 1)
    assert not first.state.outcome
    sim.check()


def first_queue(groups: list[dict[str, Any]]) -> tuple[BatchState, list[Task]]:
    """Finish the first six tasks of a chain, which proves them short, and launch what follows."""
    batch = state(*groups)
    for _ in range(6):
        (task,) = batch.place(SLOT)
        batch.apply_status(replace(status(task, TaskState.FINISHED), timestamp_us=1))
    return batch, batch.place(SLOT)


@pytest.mark.parametrize(
    "change",
    [
        {"cpus": 0.5},
        {"time_limit": 60},
        {"kill_grace": 600},
        {"exclusive": True},
        {"instances": 2},
        {"after": ["t7:failed"]},
        {"after": ["t7", "t0"]},
    ],
    ids=str,
)
def test_a_task_that_needs_anything_else_gets_an_offer_of_its_own(change: dict[str, Any]) -> None:
    groups = chain(9)
    groups[8] |= change

    assert ids(first_queue(groups)[1]) == ["t6.0", "t7.0"]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("ends", "expected"),
    [
        ("FINISHED FINISHED FINISHED", ["t9.0"]),
        ("FINISHED DROPPED DROPPED", ["t7.0.1"]),
        ("UNREACHABLE UNREACHABLE UNREACHABLE", ["t6.0.1"]),
        ("UNREACHABLE FINISHED FINISHED", ["t6.0.1"]),
        ("DROPPED ERROR DROPPED", ["t6.0.1"]),
        ("FAILED DROPPED DROPPED", []),
        ("FINISHED FAILED DROPPED", []),
    ],
)
def test_the_ends_of_a_chain_may_arrive_in_any_order(ends: str, expected: list[str], restarts: bool) -> None:
    groups = chain(10)
    groups[9]["cpus"] = 2
    for order in permutations(range(3)):
        batch, tasks = first_queue(groups)
        kept: dict[str, bytes] = {}
        away: list[Status] = []
        for position in order:
            if restarts:
                batch = BatchState(batch.spec, store(batch, kept))
                for answer in away:  # to its reconciliation
                    batch.apply_status(answer)
            update = status(tasks[position], TaskState(ends.split()[position]))
            batch.apply_status(update)
            if update.state is TaskState.UNREACHABLE:
                away.append(update)

        assert ids(batch.place(offer())) == expected
        assert bool(batch.outcome) is (not expected)
