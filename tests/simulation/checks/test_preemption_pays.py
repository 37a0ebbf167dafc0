"""Tasks are killed only for a job that then starts, whatever else than cpus and memory that job needs."""

from typing import Any

import pytest

from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.testing import BrokenPromise, SimCluster, workload
from tests.simulation.judge.scenes import batch, hosts, runs_of, service

PORT: dict[str, Any] = {"ports": {"http": 1_050}}


def victims(sim: SimCluster) -> list[str]:
    return [f"{process.task_id} {process.host}" for process in sim.ledger() if process.ended_by is EndedBy.PREEMPTION]


@pytest.mark.parametrize(
    "keys",
    [
        PORT,
        {"ports": {"http": 80}},
        {"ports": 60},
        {"constraints": ["hostname:UNIQUE"]},
        {"constraints": ["rack:MAX_PER:1"]},
        {"constraints": ["rack:GROUP_BY:2"]},
    ],
    ids=str,
)
@pytest.mark.parametrize("kind", ["service", "batch"])
def test_nothing_is_killed_for_a_second_task_that_the_first_keeps_away(kind: str, keys: dict[str, Any]) -> None:
    sim = hosts("cpus:2")
    urgent = batch(0, "urgent", 1_000, priority=10, instances=2, **keys)
    if kind == "service":
        urgent = service(0, "urgent", priority=10, instances=2, **keys)
    sim.play([urgent, batch(5, "low", 1_000)])
    sim.run(60)

    assert len(sim.ledger()) == 2
    assert victims(sim) == []


def test_the_holder_of_a_port_is_the_victim_although_cpus_are_free() -> None:
    sim = hosts("cpus:3")
    sim.play([batch(0, "holder", 1_000, **PORT), service(1, "other"), service(5, "urgent", priority=10, **PORT)])
    sim.run(20)

    assert victims(sim) == ["t.0 agent0"]
    assert sim.ledger()[-1].task_id.startswith("urgent")


def test_an_exclusive_task_preempts_all_but_the_instances_on_every_host() -> None:
    sim = hosts("cpus:4")
    urgent = batch(10, "urgent", 5, priority=10, exclusive=True)
    sim.play([service(0, "exporter", every_host=True, cpus=0.1), batch(3, "low", 1_000, instances=2), urgent])
    sim.run(30)

    assert sorted(victims(sim)) == ["t.0 agent0", "t.1 agent0"]
    assert sum(process.has_succeeded for process in sim.ledger()) == 1
    sim.check()


@pytest.mark.slow
def test_a_host_that_a_job_has_declined_is_not_emptied_for_it_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BatchGroup, "_is_too_long_for", lambda group, _offer: group.spec.mem == 64)
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "low", 10_000, instances=2), batch(5, "choosy", 10, priority=10, mem=64)])
    sim.run(2_000)

    assert 0 < len(victims(sim)) <= 2
    with pytest.raises(BrokenPromise, match="preemption-pays"):  # the judge knows nothing of the planted reason
        sim.check()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("constraint", "instances"), [("hostname:UNIQUE", 2), ("hostname:MAX_PER:2", 4), ("rack:UNIQUE", 1)]
)
def test_nothing_is_killed_for_an_instance_that_the_volume_of_a_failed_instance_keeps_away(
    constraint: str, instances: int
) -> None:
    sim = hosts("cpus:4;disk:1000", "cpus:4;disk:1000")
    idle_guarantee = workload.SetQuota(
        0, "other", guarantee_cpus=3
    )  # so no free capacity is offered, and declined, first
    keys: dict[str, Any] = {"command": ["sim-task", "0.1", "1"], "volume": {"name": "data", "size": 64}}
    failing = service(1, "db", role="a", instances=instances + 1, constraints=[constraint], **keys)
    sim.play([idle_guarantee, failing, batch(20, "low", 1_000, role="a", priority=-1, instances=5 - instances)])
    sim.run(80)

    assert len({run.index for run in runs_of(sim, "db")}) == instances
    assert len(runs_of(sim, "t.")) == 5 - instances
    assert victims(sim) == []
