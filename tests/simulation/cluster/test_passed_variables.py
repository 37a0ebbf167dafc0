"""A submitter's variables serve nobody else, and last as long as their job."""

import pytest

from mesos_actor.actors.master_parts.access import secrets
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.scheduler import Subscribe, Teardown
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.passed_variables import PREFIX, SECRET_LABEL
from tests.features.jobs.job_cluster import submit
from tests.simulation.cluster.team_scene import ID, ask, rows, teams
from tests.simulation.cluster.team_secrets import YEAR_MS, secret, three_masters

NAME = PREFIX + "1"


def test_a_new_leader_deletes_passed_variables_without_a_job(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = three_masters()
    jobs = []
    for name in (NAME, PREFIX + "ended"):
        assert ask(sim, "eve", secret(name)).ok
        info = FrameworkInfo(name, roles=(Role("lab"),), failover_timeout_ms=YEAR_MS, labels={SECRET_LABEL: name})
        jobs.append(ask(sim, "eve", Subscribe(info, operation_id=secret(name).operation_id)).framework_id)
    assert ask(sim, "eve", secret(PREFIX + "unclaimed")).ok
    assert ask(sim, "eve", Teardown(jobs[1], operation_id=ID)).ok
    next(one for one in sim.masters if one.leads).host.pause(8_000_000)
    sim.run(15)
    assert {row["name"] for row in rows(sim, "eve", "secrets")} == {NAME, PREFIX + "unclaimed"}

    monkeypatch.setattr(secrets, "UNCLAIMED_US", 0)
    sim.run(6)
    assert [row["name"] for row in rows(sim, "eve", "secrets")] == [NAME]


def test_a_teammate_can_neither_replace_nor_use_passed_variables() -> None:
    sim = teams()
    assert ask(sim, "alice", secret(NAME, "ads")).ok
    assert ask(sim, "bob", secret(NAME, "ads")).reason == "unauthorized"
    group = {"name": "t", "command": ["true"], "cpus": "0.1", "secrets": [NAME]}
    jobs = [submit(sim, "batch", {"name": who, "role": "ads", "task": [group]}, who) for who in ("alice", "bob")]
    sim.run(5)

    assert [sim.leader.cluster.removed[one].outcome == "finished" for one in jobs] == [True, False]


def test_a_waiting_jobs_variables_are_not_examined_until_it_ends() -> None:
    sim = teams()
    assert ask(sim, "alice", secret(NAME, "ads")).ok
    info = FrameworkInfo("job", roles=(Role("ads"),), failover_timeout_ms=YEAR_MS, labels={SECRET_LABEL: NAME})
    job = ask(sim, "alice", Subscribe(info, operation_id=ID)).framework_id
    sim.run(11)
    assert not sim.leader.led.tables.timers.is_armed("passed-variables")

    assert ask(sim, "alice", Teardown(job, operation_id=ID)).ok
    sim.run(6)

    assert NAME not in {row["name"] for row in rows(sim, "alice", "secrets")}
