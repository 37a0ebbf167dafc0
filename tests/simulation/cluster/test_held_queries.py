"""Waiting for a batch with a held query, among teams and through a change of leader."""

import json
from typing import Any

import pytest

from mesos_actor.actors.master_parts.inspection.held_queries import HeldQueries
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.questions import Query
from mesos_actor.simulation.world.world import NotReached
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.features.jobs.job_cluster import submit
from tests.simulation.cluster.team_scene import ID, ask


def with_batch(masters: int = 1) -> tuple[SimCluster, str]:
    sim = cluster(agents=1, masters=masters)
    sim.run(3)
    return sim, submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["sleep", "8"]}]}, "bob")


def wait(sim: SimCluster, job: str, principal: str = "cluster") -> Any:
    return ask(sim, principal, Query(ID, "frameworks", {"framework_id": job}, until="over", hold_ms=60_000))


def test_a_deposed_leader_refers_to_the_next_which_tells_the_end() -> None:
    sim, job = with_batch(masters=3)
    old = next(one for one in sim.masters if one.leads)
    old.host.pause(7_000_000)
    assert wait(sim, job).reason in ("deposed", "not-leading")

    (row,) = wait(sim, job).rows
    assert json.loads(row)["outcome"] == "finished"


def test_a_hidden_job_is_like_one_that_does_not_exist() -> None:
    sim, job = with_batch()
    assert ask(sim, "cluster", ChangeAccess(ID, (AccessRule("ann", roles=(Role("ads"),)),))).ok

    assert wait(sim, job, "ann").rows == ()
    assert job in sim.leader.cluster.frameworks


def test_a_leader_that_forgets_to_tell_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HeldQueries, "_note", lambda *_: None)
    sim, job = with_batch()

    with pytest.raises(InvariantViolation, match="tables-agree: a query still waits"):
        with pytest.raises(NotReached):
            wait(sim, job)
        sim.run(45)
