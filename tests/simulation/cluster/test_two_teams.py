"""Carol is in two teams. Her work, and its credential, get nothing from her other team."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.client_requests import may_read, resolve_limited
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import FrameworkId, OperationId, Principal, Role
from mesos_actor.protocol.job_keys import account_of, acting_as, key_principal
from mesos_actor.protocol.messages.access import AccessTable, ChangeAccess, PutSecret
from mesos_actor.protocol.messages.clients import Instruct, KillByOperator, TakeOverJob
from mesos_actor.protocol.messages.exec_sessions import SignalContainer
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.scheduler import Refused, Teardown
from mesos_actor.protocol.releases import THIS
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import answer_to, ask, data_of, rows, submission, submit
from tests.protocol.access_rules import rule
from tests.simulation.cluster.team_scene import ID, RESOURCES, TOKEN

ADS = replace(rule("@ads", members="carol", users="ads", roles="ads"), network="bridge", segment="1")
LAB = rule("@lab", members="carol lars", users="lab", roles="lab", rights="metadata")
WEB = {"name": "web", "command": ["sleep", "9000"], "cpus": 0.1}
CREDENTIAL = acting_as(key_principal("job:carol", ["ads"]), Teardown(FrameworkId("")))


@pytest.fixture
def sim() -> SimCluster:
    sim = cluster(agents=1, resources=RESOURCES)
    data_of(ask(sim, ChangeAccess(ID, (ADS, LAB)), "cluster"))
    return sim


def test_users_and_networks_come_from_the_role() -> None:
    access = Access(AccessTable((ADS, LAB, rule("carol", users="carol")), enforced=True))
    assert access.users_of("carol", "lab/course") == ("carol", "lab")
    assert access.users_in_role("lab") == ("carol", "lab")
    assert [access.is_kept_off_host_network("carol", role) for role in ("ads", "lab")] == [True, False]
    assert [access.segment_of("carol", role) for role in ("ads", "lab")] == [1, 0]
    assert [access.may_reach_metadata("carol", role) for role in ("ads", "lab")] == [False, True]


def test_a_credential_has_no_rights_and_no_bounds_of_its_own() -> None:
    access = Access(AccessTable((ADS, rule("carol", rights="all")), enforced=True))
    assert not (access.has(CREDENTIAL, "view") or access.may_use_role(CREDENTIAL, "lab"))
    assert account_of(key_principal("job:carol", ["ads/invented"])) == "job:carol"


@pytest.mark.slow
@pytest.mark.parametrize("role", ["ads", "lab"])
def test_a_credential_acts_only_in_its_role(sim: SimCluster, role: str) -> None:
    job = submit(sim, "service", WEB | {"role": role}, "carol")
    sim.run(5)
    (task,) = rows(sim, "tasks", "cluster")
    is_own = role == "ads"
    assert bool(rows(sim, "tasks", CREDENTIAL)) is bool(rows(sim, "frameworks", CREDENTIAL)) is is_own

    workload = sim.agents[0].actor.workload
    signal = SignalContainer(ID, task["container_id"], 15)
    assert (resolve_limited(workload, CREDENTIAL, signal) == "carol") is is_own
    assert may_read(workload, CREDENTIAL, job, task["container_id"]) is is_own

    for request in (
        submission(sim, "service", WEB | {"name": "other", "role": role}),
        PutSecret(ID, Role(role), TOKEN),
        ReadJob(ID, job, 0),
        Instruct(ID, job, b'{"do":"restart"}'),
        KillByOperator(ID, task["task_id"]),
        Teardown(job, ID),
    ):
        answer: Any = answer_to(sim, request, CREDENTIAL)
        assert (not isinstance(answer, Refused) and answer.ok) is is_own, (request, answer)


@pytest.mark.slow
def test_a_definition_cannot_name_another_role_than_its_submission(sim: SimCluster) -> None:
    request = submission(sim, "service", WEB | {"role": "lab"})
    data_of(ask(sim, replace(request, info=replace(request.info, roles=(Role("ads"),))), CREDENTIAL))
    sim.run(20)
    assert [job["roles"] for job in rows(sim, "frameworks", "cluster")] == [["ads"]]
    assert not rows(sim, "tasks", "cluster")


@pytest.mark.slow
def test_a_job_that_is_taken_over_runs_as_its_teams_user(sim: SimCluster) -> None:
    data_of(ask(sim, ChangeAccess(OperationId("own"), (rule("lars", users="lars"),)), "cluster"))
    job = submit(sim, "service", WEB | {"role": "lab"}, "lars")
    data_of(ask(sim, ChangeAccess(OperationId("left"), (replace(LAB, members=(Principal("carol"),)),)), "cluster"))
    data_of(ask(sim, TakeOverJob(ID, job), "carol"))
    assert sim.leader.cluster.frameworks[job].info.user == "lab"


@pytest.mark.slow
@pytest.mark.parametrize("role", ["ads", "lab"])
def test_a_takeover_takes_the_user_of_the_role_also_before_an_upgrade_is_finished(sim: SimCluster, role: str) -> None:
    data_of(ask(sim, ChangeAccess(OperationId("own"), (rule("ida", users="ida", roles=role),)), "cluster"))
    job = submit(sim, "service", WEB | {"role": role}, "ida")
    data_of(ask(sim, ChangeAccess(OperationId("left"), (rule("ida", users="ida", roles="other"),)), "cluster"))
    sim.leader.cluster.finished_release = str(THIS.previous)

    data_of(ask(sim, TakeOverJob(ID, job), "carol"))

    assert [row["user"] for row in rows(sim, "frameworks", "cluster")] == [role]


@pytest.mark.usefixtures("upgrade")
def test_the_metadata_service_is_closed_without_its_right() -> None:
    sim = cluster(agents=1, resources=RESOURCES)
    data_of(ask(sim, ChangeAccess(ID, (ADS,)), "cluster"))
    submit(sim, "service", WEB | {"role": "ads"}, "carol")
    sim.run(5)

    (container,) = sim.agents[0].survivors.containers.values()
    assert container.launch.avoids_metadata


def test_the_simulator_notices_another_teams_user(sim: SimCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Access, "users_of", lambda access, principal, _role="": access.grant(principal).users)
    with pytest.raises(InvariantViolation, match="which is another team's"):
        submit(sim, "service", WEB | {"role": "lab"}, "carol")
        sim.run(5)
