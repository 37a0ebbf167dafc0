"""The built-in schedulers in a simulated cluster that loses agents."""

import json
from typing import Any

import pytest

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec, batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.workload import RunJob, Transfer, sleepers
from mesos_actor.testing import Run, SimCluster, cluster
from tests.simulation.cluster.builtin_jobs import SERVICE, instruct

BATCH = {
    "name": "counting",
    "task": [
        {"name": "map", "command": ["sleep", "6"], "instances": 30, "cpus": 1, "mem": 64, "retries": 3},
        {"name": "reduce", "command": ["sleep", "1"], "after": ["map"], "cpus": 1, "mem": 64},
    ],
}


@pytest.mark.parametrize("how", ["killed", "power", "killed for good", "power for good"])
def test_a_batch_ends_well_although_an_agent_is_lost(how: str) -> None:
    sim = cluster(agents=3)
    mine = sim.add_framework(lambda: Batch(batch_spec(BATCH)))
    sim.run(4)
    victim = next(agent for agent in sim.agents if agent.running())

    victim.crash(machine="power" in how)
    if "for good" not in how:
        sim.run(3)
        victim.start()
    elif "power" not in how:
        victim.host.retired = True

    sim.until(lambda: mine.ended, 1_500)
    assert mine.failure is None
    assert mine.framework.state.outcome == "finished"
    sim.check()


def test_a_batch_whose_scheduler_dies_goes_on_where_it_was() -> None:
    sim = cluster(agents=3)
    mine = sim.add_framework(lambda: Batch(batch_spec(BATCH)))
    sim.run(8)
    before = sum(agent.survivors.launches for agent in sim.agents)
    assert before >= 12

    mine.crash()
    sim.run(20)
    mine.start()

    sim.until(lambda: mine.ended, 300)
    assert mine.framework.state.outcome == "finished"
    assert sum(agent.survivors.launches for agent in sim.agents) == 31  # nothing was run a second time
    sim.settle()


@pytest.mark.parametrize(
    ("exit_status", "condition"), [(0, ""), (0, ":failed"), (1, ""), (1, ":failed"), (1, ":ended")]
)
def test_a_batch_comes_after_another_whoever_leads_meanwhile(exit_status: int, condition: str) -> None:
    """Its own scheduler dies, too, between the end of the other and the word of it."""
    sim = cluster(agents=2, masters=3, runs=lambda launch: Run(duration_us=5_000_000, exit_status=exit_status))
    task = TaskSpec(name="t", command=("x",))
    first = sim.add_framework(lambda: Batch(BatchSpec(name="first", task=(task,))))
    sim.until(lambda: bool(first.framework_id), 30)
    after = (f"{first.framework_id}{condition}",)
    second = sim.add_framework(lambda: Batch(BatchSpec(name="second", task=(task,), after=after)))
    sim.run(2)
    leader = sim.leading_host()
    assert leader is not None
    leader.crash()
    sim.until(lambda: first.ended, 60)
    second.crash()
    sim.run(1)
    second.start()

    sim.until(lambda: second.ended, 60)

    runs = condition == ":ended" or (exit_status != 0) == (condition == ":failed")
    assert bool(second.statuses) == runs
    if not runs and exit_status:
        assert second.framework.state.outcome == (
            "failed: it was to run after the success of job 0, which ended as: failed: t.0: "
            "Command exited with status 1"
        )
    elif not exit_status:
        assert second.framework.state.outcome.split(":")[0] == ("skipped" if condition == ":failed" else "finished")


def test_an_instance_is_ended_for_good_by_its_operator() -> None:
    sim = cluster(agents=2)
    mine = sim.add_framework(lambda: Batch(batch_spec(BATCH)))
    sim.until(lambda: mine.states("map.3") == [TaskState.RUNNING], 30)

    answer = instruct(sim, mine.framework_id, do="cancel", task="map.3")

    assert json.loads(answer.data) == {"instance": "map.3", "state": "cancelling"}
    assert not instruct(sim, mine.framework_id, do="cancel", task="mop.3").ok
    sim.until(lambda: mine.ended, 200)
    assert mine.framework.state.outcome == "cancelled: 1 of its instances"
    assert mine.states("map.3")[-1] is TaskState.KILLED and mine.states("map.3.1") == []
    sim.settle()


def instances(sim: SimCluster) -> list[int]:
    return [len(agent.running()) for agent in sim.agents if agent.up]


@pytest.mark.parametrize("kind", ["batch", "service"])
@pytest.mark.parametrize(("placement", "expected"), [("spread", [1, 1, 1]), ("pack", [0, 0, 3])])
def test_tasks_spread_over_the_agents_or_are_packed(kind: str, placement: str, expected: list[int]) -> None:
    sim = cluster(agents=3)
    sim.run(2)
    task = {"name": "t", "command": ["sleep", "1000"], "cpus": 1, "mem": 64, "instances": 3, "placement": placement}
    sim.add_framework(lambda: Service(service_spec(task)) if kind == "service" else batch_of(task))

    sim.until(lambda: sum(instances(sim)) == 3, 30)

    assert sorted(instances(sim)) == expected


def batch_of(task: dict[str, Any]) -> Batch:
    return Batch(batch_spec({"name": "b", "task": [task]}))


def test_a_service_replaces_the_instances_of_a_lost_agent() -> None:
    sim = cluster(agents=3)
    mine = sim.add_framework(lambda: Service(service_spec(SERVICE)))
    sim.until(lambda: sum(instances(sim)) == 6, 30)

    max(sim.agents, key=lambda agent: len(agent.running())).crash(machine=True)
    assert sum(instances(sim)) < 6

    sim.until(lambda: sum(instances(sim)) == 6, 120)
    sim.run(30)
    assert sum(instances(sim)) == 6
    assert mine.framework.show(sim.world.now_us)["running"] == 6
    sim.check()


@pytest.mark.slow
def test_a_service_looks_at_all_its_instances_a_few_times_and_not_for_every_update() -> None:
    """Thousands of instances that start or end together would keep its scheduler busy for minutes."""
    looks = 0

    class Watched(Service):
        def _advance(self) -> None:
            nonlocal looks
            looks += 1
            super()._advance()

    sim = cluster(agents=3)
    mine = sim.add_framework(lambda: Watched(service_spec({**SERVICE, "instances": 100, "cpus": 0.01, "mem": 1})))
    sim.until(lambda: sum(instances(sim)) == 100, 30)
    sim.run(10)
    started = looks
    instruct(sim, mine.framework.framework_id, do="scale", instances=10)
    sim.until(lambda: sum(instances(sim)) == 10, 60)
    sim.run(10)

    assert started < 10
    assert looks - started < 20


def test_instances_that_come_back_with_their_agent_are_ended_when_they_were_replaced() -> None:
    sim = cluster(agents=3)
    sim.add_framework(lambda: Service(service_spec(SERVICE)))
    sim.until(lambda: sum(instances(sim)) == 6, 30)
    lost = max(sim.agents, key=lambda agent: len(agent.running()))
    sim.world.cut("master", lost.name)
    sim.until(lambda: sum(instances(sim)) == 6 + len(lost.running()) > 6, 120)

    sim.world.heal()

    sim.until(lambda: sum(instances(sim)) == 6, 300)
    sim.run(60)
    assert sum(instances(sim)) == 6
    sim.check()


def test_a_service_obeys_its_operator_and_ends_when_removed() -> None:
    sim = cluster(agents=2)
    mine = sim.add_framework(lambda: Service(service_spec(SERVICE)))
    sim.until(lambda: sum(instances(sim)) == 6, 30)
    framework_id = mine.framework.framework_id

    answer = instruct(sim, framework_id, do="scale", instances=2)
    assert answer.ok is True
    assert json.loads(answer.data)["instances"] == 2
    sim.until(lambda: sum(instances(sim)) == 2, 60)
    assert not instruct(sim, framework_id, do="dance").ok
    assert instruct(sim, framework_id, do="remove").ok

    sim.until(lambda: mine.ended, 60)
    assert {status.state for status in mine.statuses} <= {TaskState.RUNNING, TaskState.KILLING, TaskState.KILLED}
    sim.settle()


@pytest.mark.slow
@pytest.mark.parametrize("first", range(3))
def test_a_batch_outlives_two_transfers_of_the_lead(first: int) -> None:
    sim = cluster(agents=3, masters=3, seed=first)
    sim.play([RunJob(0, sleepers(24, 1), attached=True), Transfer(3_000_000), Transfer(7_000_000)])
    sim.run(12)
    leader = sim.leading_host()
    assert leader is not None
    terms = {master.replica.engine.term for master in sim.masters}

    sim.until(lambda: sim.frameworks[0].ended, 120)

    assert min(terms) >= 3
    sim.check()
