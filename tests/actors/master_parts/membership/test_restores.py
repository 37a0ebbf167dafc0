"""A simulated cluster whose registry is restored from a backup, under running work."""

from typing import Any

import pytest

from mesos_actor.actors.master_parts.membership.restores import Restores
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, instruct, outcome, rows, submit
from tests.features.jobs.restoring import export, release, restore

WEB: dict[str, Any] = {"name": "web", "command": ["sleep", "99999"], "instances": 2, "cpus": 0.5}


def start(seed: int = 0) -> SimCluster:
    sim = cluster(2, seed=seed)
    sim.run(3)
    return sim


def containers(sim: SimCluster) -> set[str]:
    return {run.container_id for agent in sim.agents for run in agent.actor.workload.runs()}


def problems(sim: SimCluster) -> list[str]:
    return [row["kind"] for row in rows(sim, "problems")]


@pytest.mark.slow
@pytest.mark.parametrize("earlier_restores", [0, 1])
def test_a_newer_job_runs_on_under_any_leader_until_its_owner_cancels_it(earlier_restores: int) -> None:
    sim = start()
    backup = export(sim)
    if earlier_restores:
        restore(sim, backup)
    job = submit(sim, "service", WEB | {"failover_timeout": 1})
    sim.run(10)
    before = containers(sim)

    restore(sim, backup)
    sim.master.crash()
    sim.agents[0].crash()
    sim.calm()
    sim.run(700)
    assert ask(sim, Teardown(job, OperationId("other")), "bob").reason == "unauthorized"
    release(sim)
    assert containers(sim) == before
    assert problems(sim) == ["job-newer-than-backup"]
    assert sum(sim.leader.cluster.in_use(agent).millicpus() for agent in sim.leader.cluster.agents.values()) == 1_000

    data_of(ask(sim, Teardown(job, OperationId("own"))))
    sim.run(30)
    assert containers(sim) == set()
    assert problems(sim) == []


def test_the_planted_bug_of_ending_unknown_jobs_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Restores, "keep_orphans", lambda *_: None)
    sim = start()
    backup = export(sim)
    submit(sim, "service", WEB)
    sim.run(10)

    with pytest.raises(InvariantViolation, match="restores-end-no-work"):
        restore(sim, backup)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_older_jobs_keep_their_newer_tasks(seed: int) -> None:
    sim = start(seed)
    service = submit(sim, "service", WEB)
    task = {"name": "t", "command": ["sleep", "200"], "instances": 2, "placement": "spread"}
    batch = submit(
        sim, "batch", {"name": "b", "hold": False, "task": [task], "start_at": sim.world.now_us // 10**6 + 20}
    )
    backup = export(sim)
    latest = WEB | {"instances": 4, "env": {"VERSION": "2"}}
    instruct(sim, service, "apply", spec=latest)
    sim.run(40)
    before = containers(sim)

    restore(sim, backup)
    release(sim)
    assert containers(sim) == before
    assert problems(sim) == ["copies-newer-than-backup"]

    instruct(sim, service, "apply", spec=latest)
    assert outcome(sim, batch) == "finished"
    assert instruct(sim, service)["ready"] == 4
    assert problems(sim) == []
