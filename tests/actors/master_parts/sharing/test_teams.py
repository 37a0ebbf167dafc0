"""Colleagues in one team: the limit for each, their shares, their priorities, and the request that sets all at once."""

from collections import Counter
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessTable, ApplyTeams, RoleWeight, Teams
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit, UpdateQuotas
from mesos_actor.protocol.validation.access import digest_of
from mesos_actor.testing import SimCluster, workload
from tests.protocol.access_rules import rule
from tests.simulation.cluster.team_scene import ID, ask, rows
from tests.simulation.judge.scenes import batch
from tests.simulation.planted.team_scenes import lab

pytestmark = pytest.mark.slow
LAB = Role("lab")
TWO_EACH = workload.SetQuota(3 * SECOND_US, "lab", each_user_cpus=2)
WANTED = Teams(
    AccessTable((rule("@lab", members="ann cy", users=":own", roles="lab"),), enforced=True),
    (Quota(LAB, user_limits={"cpus": 1_000}),),
    (RoleWeight(LAB, 2_000),),
    (TimeLimit("role", "lab", max_ms=60_000),),
)


def running(sim: SimCluster, by: str = "principal") -> dict[str, int]:
    """The number of running tasks, by a field of their jobs."""
    jobs = {row["framework_id"]: row[by] for row in rows(sim, "cluster", "frameworks")}
    tasks = (row for row in rows(sim, "cluster", "tasks") if row["state"] == "RUNNING")
    return dict(Counter(jobs[task["framework_id"]] for task in tasks))


def present_teams(sim: SimCluster) -> Teams:
    return msgspec.convert(rows(sim, "cluster", "teams")[0]["teams"], Teams)


def apply(sim: SimCluster, before: Teams, after: Teams, principal: str = "cluster") -> Any:
    request = ApplyTeams(OperationId(f"at-{sim.now_s}"), digest_of(before), dry_run=False, force=False, teams=after)
    return ask(sim, principal, request)


def restart_master(sim: SimCluster) -> None:
    sim.faults.crash("master-0", at_s=sim.now_s + 1, restart_after_s=1)
    sim.run(40)


@pytest.mark.parametrize("host", ["cpus:8", "cpus(lab):8", "cpus:1;cpus(lab):7"])
@pytest.mark.parametrize("role", ["lab", "lab/mine", "lab/limited"])
def test_a_member_gets_her_limit_and_holds_up_no_colleague(host: str, role: str) -> None:
    sim = lab(host)
    sim.play([TWO_EACH, workload.SetQuota(3 * SECOND_US, "lab/limited", limit_cpus=6)])
    sim.play([batch(5, "one", 999, role="lab"), batch(6, "many", 999, role=role, instances=5)])
    sim.play([batch(10, "equal", 999, "bob", role=role, instances=5)])

    sim.run(20)
    assert running(sim) == {"ann": 2, "bob": 2}
    restart_master(sim)
    assert running(sim) == {"ann": 2, "bob": 2}
    assert rows(sim, "cluster", "demand") == []  # so no pool would rent a host


@pytest.mark.parametrize("host", ["cpus:1", "cpus(lab):1"])
def test_a_gang_is_no_way_around_the_limit(host: str) -> None:
    sim = lab(host, host, host)
    sim.play([TWO_EACH, batch(5, "gang", 999, role="lab", instances=3, gang=True)])
    sim.play([batch(10, "small", 999, "bob", role="lab")])
    sim.run(20)
    assert running(sim) == {"bob": 1}


@pytest.mark.parametrize("host", ["cpus:4", "cpus(lab):4"])
def test_at_the_user_limit_a_priority_preempts_only_that_users_tasks(host: str) -> None:
    sim = lab(host, rights="kill")
    sim.play([TWO_EACH, batch(5, "own", 999, role="lab", instances=2)])
    sim.play([batch(8, "his", 999, "bob", role="lab", instances=2), batch(12, "urgent", 999, role="lab", priority=5)])
    sim.run(60)
    assert running(sim, "name") == {"own": 1, "urgent": 1, "his": 2}
    assert len(sim.ledger()) == 5


@pytest.mark.parametrize(("weight_milli", "of_ann"), [(1_000, 4), (1_001, 6)])
def test_roles_below_the_team_have_a_share_only_if_the_operator_gives_one(weight_milli: int, of_ann: int) -> None:
    sim = lab(*["cpus:1"] * 8)
    sim.play([workload.SetQuota(3 * SECOND_US, "lab", limit_cpus=0.5), workload.SetQuota(15 * SECOND_US, "lab")])
    for name in "abc":
        sim.play([batch(5, name, 999, role=f"lab/{name}", instances=8)])
        sim.play([workload.Weigh(10 * SECOND_US, weight_milli, f"lab/{name}")])
    sim.play([batch(5, "plain", 999, "bob", role="lab", instances=8)])

    sim.run(30)
    assert running(sim) == {"ann": of_ann, "bob": 8 - of_ann}


@pytest.mark.parametrize(
    ("user", "rights", "is_preemptible", "winner"),
    [
        ("bob", "", False, "train"),
        ("ann", "", False, "urgent"),
        ("bob", "", True, "urgent"),
        ("bob", "kill", False, "urgent"),
    ],
)
def test_whom_a_priority_preempts(user: str, rights: str, is_preemptible: bool, winner: str) -> None:
    sim = lab("cpus:1", rights=rights)
    sim.play([batch(5, "train", 999, role="lab", preemptible=is_preemptible)])
    sim.play([batch(10, "urgent", 999, user, role="lab", priority=10)])
    sim.run(60)
    assert running(sim, "name") == {winner: 1}


def test_teams_are_replaced_as_a_whole_and_outlast_the_leader() -> None:
    sim = lab("cpus:1")
    first = present_teams(sim)
    for before, after in ((first, WANTED), (WANTED, first)):
        assert apply(sim, before, after).ok
        assert present_teams(sim) == after
        restart_master(sim)
        assert present_teams(sim) == after


def test_a_refused_request_changes_nothing() -> None:
    sim = lab("cpus:1", rights="roles view")
    before = present_teams(sim)
    invalid = replace(WANTED, time_limits=(TimeLimit("role", "lab", 2_000, 1_000),))
    too_large = replace(WANTED, quotas=(Quota(LAB, {"cpus": 9_000}),))

    assert "above the maximum" in apply(sim, before, invalid).text
    assert "exceed cluster capacity" in apply(sim, before, too_large).text
    assert "changed the teams meanwhile" in apply(sim, Teams(), WANTED).text
    assert "the right 'all'" in apply(sim, before, WANTED, "ann").text
    assert rows(sim, "ann", "teams") == []
    restart_master(sim)
    assert present_teams(sim) == before


@pytest.mark.parametrize(("role", "advice"), [("bob", "quota set lab --each-user gpus:1"), ("lba", "team show")])
def test_a_quota_that_would_limit_nobody_is_refused(role: str, advice: str) -> None:
    sim = lab("cpus:1")
    assert ask(sim, "cluster", UpdateQuotas(ID, (Quota(Role(role), limits={"gpus": 1_000}),))).text.endswith(advice)
    assert present_teams(sim).quotas == ()


def test_a_request_of_the_mesos_api_keeps_the_limit_for_each_user() -> None:
    sim = lab("cpus:1")
    assert apply(sim, present_teams(sim), WANTED).ok
    assert ask(sim, "cluster", UpdateQuotas(ID, (Quota(LAB),), keeps_user_limits=True)).ok
    assert present_teams(sim) == WANTED


def test_the_audit_log_names_the_changed_members_only_to_an_operator() -> None:
    sim = lab("cpus:1")
    before = present_teams(sim)
    apply(sim, before, WANTED, "eve")
    apply(sim, before, WANTED)
    sim.run(10)

    requests = {row["principal"]: row["order"] for row in rows(sim, "cluster", "audit") if "ApplyTeams" in row["order"]}
    assert requests["cluster"].startswith("ApplyTeams adds=@lab.members:cy removes=@lab.members:bob ")
    assert "bob" not in requests["eve"]


def test_a_repeated_request_succeeds_and_undoes_no_later_one() -> None:
    sim = lab("cpus:1")
    first = present_teams(sim)
    request = ApplyTeams(ID, digest_of(first), dry_run=False, force=False, teams=WANTED)
    assert ask(sim, "cluster", request).ok
    restart_master(sim)
    assert ask(sim, "cluster", request).ok

    assert apply(sim, WANTED, first).ok
    assert ask(sim, "cluster", request).ok
    assert present_teams(sim) == first
