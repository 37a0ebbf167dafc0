"""Preemption takes batch tasks, then spare instances, and only for a guarantee the instances within a minimum."""

from typing import Any

import pytest

from mesos_actor.actors.master_parts.scheduling.preemption import search
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, rows, submit

pytestmark = pytest.mark.slow
WORK = {"command": ["sleep", "9999"], "cpus": 1, "mem": 32}
STATED = {"min_instances": 2}
STORE = {"volume": {"name": "data", "size": 64}}


def hosts(count: int, cpus: int) -> SimCluster:
    return cluster(count, resources=f"cpus:{cpus};mem:2048;disk:1024;ports:[100-199]")


def serve(sim: SimCluster, name: str, instances: int, **keys: Any) -> Any:
    file = WORK | {"name": name, "role": "shop", "instances": instances, "constraints": ["hostname:UNIQUE"], **keys}
    job = submit(sim, "service", file)
    sim.run(10)
    return job


def run(sim: SimCluster, name: str, count: int, role: str = "shop", priority: int = 0, **keys: Any) -> Any:
    task = WORK | {"name": name, "instances": count, **keys}
    return submit(sim, "batch", {"name": name, "role": role, "priority": priority, "task": [task]})


def running(sim: SimCluster, name: str) -> int:
    return sum(row["task_id"].startswith(name) for row in rows(sim, "tasks", state="RUNNING"))


def urge(sim: SimCluster, form: str, count: int) -> None:
    for _ in range(count if form == "jobs" else 1):
        run(sim, "urgent", 1 if form == "jobs" else count, priority=1, gang=form == "gang")
    sim.run(20)


def guarantee(sim: SimCluster, cpus: int) -> None:
    quota = Quota(Role("lab"), guarantees={"cpus": cpus * 1_000})
    sim.clients.ask(lambda operation_id: UpdateQuotas(operation_id, (quota,)))


def kinds(sim: SimCluster) -> list[str]:
    return [row["kind"] for row in rows(sim, "problems")]


@pytest.mark.parametrize("form", ["jobs", "batch", "gang"])
@pytest.mark.parametrize("keys", [{}, STATED, STORE])
def test_older_batch_tasks_go_before_any_instance(form: str, keys: dict[str, Any]) -> None:
    sim = hosts(3, cpus=2)
    run(sim, "old", 3, constraints=["hostname:UNIQUE"])
    sim.run(10)
    serve(sim, "db", 3, **keys)
    urge(sim, form, 3)

    assert running(sim, "urgent") == 3
    assert running(sim, "db") == 3
    assert running(sim, "old") == 0


def test_jobs_take_turns_at_the_one_host_of_many_that_has_batch_tasks() -> None:
    sim = hosts(30, cpus=3)
    serve(sim, "web", 29, cpus=3)
    run(sim, "old", 3)
    sim.run(5)
    urge(sim, "jobs", 3)

    assert running(sim, "urgent") == 3
    assert running(sim, "web") == 29


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("batch_hosts", [(), (11,), (0, 1, 11)])
def test_the_search_for_cheaper_victims_goes_on_in_later_passes(
    monkeypatch: pytest.MonkeyPatch, batch_hosts: tuple[int, ...], seed: int
) -> None:
    monkeypatch.setattr(search, "WORK_PER_GANG", 2)  # one host in a pass
    monkeypatch.setattr(search, "SPARE_CANDIDATES", 0)
    sim = cluster(12, resources="cpus:1;mem:2048;ports:[100-199]", seed=seed)
    sim.run(3)
    agent_ids = list(sim.leader.cluster.scheduling.state.hosts)
    for number in batch_hosts:
        run(sim, "old", 1, constraints=[f"agent=={agent_ids[number]}"])
    sim.run(3)
    serve(sim, "web", 12 - len(batch_hosts))

    count = max(1, len(batch_hosts))
    urge(sim, "batch", count)
    sim.run(60)

    assert running(sim, "urgent") == count
    assert running(sim, "old") == 0
    assert running(sim, "web") == 12 - count


@pytest.mark.parametrize(("form", "taken"), [("jobs", 1), ("batch", 1), ("gang", 0)])
@pytest.mark.parametrize("keys", [STATED, STORE])
def test_a_priority_leaves_the_minimum(form: str, taken: int, keys: dict[str, Any]) -> None:
    sim = hosts(3, cpus=1)
    serve(sim, "db", 3, **keys)
    urge(sim, form, 3)

    assert running(sim, "urgent") == taken
    assert running(sim, "db") == 3 - taken


def test_an_instance_whose_host_has_just_lost_power_is_not_relied_on() -> None:
    sim = hosts(3, cpus=1)
    serve(sim, "db", 3, **STORE)
    sim.agents[0].crash(machine=True)
    urge(sim, "batch", 3)

    assert running(sim, "urgent") == 0


def test_members_that_are_down_keep_their_capacity() -> None:
    sim = hosts(3, cpus=1)
    serve(sim, "db", 3, command=["sim-task", "2", "1"], backoff="1m", **STORE)
    urge(sim, "batch", 3)

    assert running(sim, "urgent") == 0


def test_a_guarantee_breaks_a_minimum_last_and_status_says_so() -> None:
    sim = hosts(3, cpus=2)
    serve(sim, "web", 3)
    serve(sim, "db", 3, **STORE)
    guarantee(sim, cpus=5)
    run(sim, "owed", 4, role="lab")
    sim.run(20)
    assert running(sim, "owed") == 4
    assert running(sim, "db") == 2
    assert "service-preempted" not in kinds(sim)

    run(sim, "owed", 1, role="lab", command=["sleep", "30"])
    sim.run(20)
    assert running(sim, "owed") == 5
    assert running(sim, "db") == 1
    assert "service-preempted" in kinds(sim)

    instruct(sim, rows(sim, "frameworks", name="web")[0]["framework_id"], "remove")
    guarantee(sim, cpus=4)
    sim.run(40)
    assert "service-preempted" not in kinds(sim)
