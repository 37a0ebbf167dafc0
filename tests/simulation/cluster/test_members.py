"""Members of a team: their default role, services of one name in two roles, and the jobs of somebody who has left."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import FrameworkId, OperationId, Principal, Role
from mesos_actor.protocol.messages.access import AccessTable, ChangeAccess, PutSecret
from mesos_actor.protocol.messages.clients import Instruct, Needs, TakeOverJob, TimeRequest
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.quotas import TimeLimit, UpdateTimeLimit
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import SimCluster, cluster
from tests.features.history.old_cluster import type_command
from tests.features.jobs.job_cluster import ask, data_of, instruct, outcome, rows, submit
from tests.protocol.access_rules import rule
from tests.simulation.cluster.team_scene import ID, RESOURCES, TOKEN

SHARED = Role("*")
WIKI = {"name": "wiki", "command": ["sleep", "9000"], "cpus": 0.1, "ports": 1}
TASK = {"name": "t", "command": ["sleep", "1"], "secrets": [TOKEN.name]}


def set_team(sim: SimCluster, members: str, roles: str = "ads lab") -> None:
    rules = (rule("@ads", members=members, users="ads", roles=roles), rule("wendy", users="web", roles="web"))
    data_of(ask(sim, ChangeAccess(OperationId(f"{members} {roles}"), rules), "cluster"))


@pytest.fixture
def team() -> SimCluster:
    sim = cluster(agents=1, resources=RESOURCES)
    set_team(sim, "ann bob")
    return sim


def restart_master(sim: SimCluster) -> None:
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(30)


def record_launches(sim: SimCluster) -> list[Any]:
    launches: list[Any] = []
    sim.world.listen(LaunchContainer, lambda _host, launch: launches.append(launch))
    return launches


def running(sim: SimCluster) -> list[tuple[str, str]]:
    return [(task["task_id"], task["role"]) for task in rows(sim, "tasks", "cluster", state="RUNNING")]


@pytest.mark.parametrize(
    ("roles", "usual", "with_volume"),
    [("ads lab", "ads", "ads"), ("* ads", "*", "ads"), ("ads db", "ads", "db"), ("", "*", "db")],
)
def test_the_default_replaces_only_a_role_that_would_be_refused(roles: str, usual: str, with_volume: str) -> None:
    access = Access(AccessTable(enforced=True, rules=(rule("ann", roles=roles),)))
    assert access.default_role("ann") == usual
    assert access.default_role("ann", "db") == with_volume

    for capabilities, role in (((), usual), (("MULTI_ROLE",), "*")):
        assert access.owned_by(Principal("ann"), FrameworkInfo("mesos", capabilities=capabilities)).roles == (role,)


@pytest.mark.slow
def test_jobs_and_secrets_get_the_default_role_and_keep_it_when_the_default_changes(team: SimCluster) -> None:
    data_of(ask(team, PutSecret(ID, SHARED, TOKEN)))
    held = submit(team, "batch", {"name": "b", "task": [TASK], "start_at": team.world.now_us // 10**6 + 20})
    cron = submit(team, "cron", {"name": "c", "schedule": "0 0 1 1 *", "task": [TASK]})
    submit(team, "service", WIKI)

    set_team(team, "ann bob", "* lab ads")
    restart_master(team)
    instruct(team, cron, "trigger")
    team.run(10)

    assert outcome(team, held) == instruct(team, cron)["runs"][0]["outcome"] == "finished"
    assert [job["roles"] for job in rows(team, "frameworks")] == [["ads"]] * 4
    assert running(team) == [("wiki.0.1", "ads")]


def test_questions_before_a_submission_are_about_the_default_role(team: SimCluster) -> None:
    data_of(ask(team, UpdateTimeLimit(ID, TimeLimit("role", "ads", 60_000, 60_000)), "cluster"))
    team.run(5)

    (limit,) = rows(team, TimeRequest.QUERY, **TimeRequest(Needs(SHARED, Resources()), None).match())
    (obstacle,) = rows(team, "fit", **Needs(SHARED, Resources.of(cpus=99)).match())
    assert limit["time_limit_ms"] == 60_000 and "no host has 99 cpus" in obstacle["text"]


def test_a_framework_may_call_its_default_role_by_either_name(team: SimCluster) -> None:
    offered: list[str] = []

    class Quiet(Framework):
        failover_timeout_s = 600

        def on_start(self) -> None:
            self.suppress()
            self.request_demand([Demand(SHARED, Resources.of(cpus=1, mem=64), 1)])
            self.set_timer("revive", 10)

        def on_timer(self, name: str) -> None:
            self.revive(["ads"])

        def on_offers(self, offers: Sequence[Offer]) -> None:
            offered.extend(offer.role for offer in offers)

    team.add_framework(Quiet, principal="ann")
    team.run(9)
    assert not offered
    team.until(lambda: bool(offered), 10)

    offered.clear()
    restart_master(team)
    (framework,) = team.leader.cluster.frameworks.values()
    assert set(offered) == {demand.role for demand in framework.demands} == {"ads"}


@pytest.mark.parametrize(("owner", "has_table"), [("ann", True), ("cluster", True), ("ann", False)])
def test_two_roles_each_have_a_service_of_one_name_and_find_their_own(owner: str, has_table: bool) -> None:
    sim = cluster(agents=1, resources=RESOURCES)
    if has_table:
        set_team(sim, "ann")
    launches = record_launches(sim)
    wikis = {role: submit(sim, "service", WIKI | {"role": role}, owner) for role in ("ads", "lab")}
    assert submit(sim, "service", WIKI | {"role": "ads/below"}, owner) == wikis["ads"] != wikis["lab"]
    reader = WIKI | {"name": "reader", "env": {"WIKI": "{{ service.wiki.port }}"}}
    readers = {role: submit(sim, "service", reader | {"role": role}, owner) for role in wikis}
    sim.run(30)

    envs = {launch.framework_id: launch.command.env for launch in launches}
    for role, wiki in wikis.items():
        _, endpoint = rows(sim, "endpoints", owner, service=f"wiki.{role}")
        assert endpoint["framework_id"] == wiki
        assert envs[readers[role]]["WIKI"] == str(endpoint["ports"][0]["number"])
    assert [row["framework_id"] for row in rows(sim, "endpoints", owner, service="wiki")[1:]] == [wikis["ads"]]


def may_apply(sim: SimCluster, job: FrameworkId, principal: str) -> bool:
    answer: Any = ask(sim, Instruct(ID, job, json.dumps({"do": "apply", "spec": WIKI}).encode()), principal)
    return bool(answer.ok)


@pytest.mark.slow
@pytest.mark.parametrize("is_agent_away", [False, True])
def test_only_a_colleague_takes_over_and_only_once_the_owner_has_left(team: SimCluster, is_agent_away: bool) -> None:
    wiki = submit(team, "service", WIKI, "bob")
    batch = submit(team, "batch", {"name": "b", "task": [TASK], "hold": True}, "bob")
    team.run(10)
    assert isinstance(ask(team, TakeOverJob(ID, wiki)), Refused) and not may_apply(team, wiki, "ann")

    set_team(team, "ann")
    for job, principal in ((wiki, "wendy"), (wiki, "cluster"), (batch, "ann")):
        assert isinstance(ask(team, TakeOverJob(ID, job), principal), Refused)
    assert [name for name in ("ann", "bob", "wendy") if may_apply(team, wiki, name)] == ["ann"]

    (agent,) = team.agents
    if is_agent_away:
        agent.crash()
    for _ in range(2):  # as if the answer were lost
        data_of(ask(team, TakeOverJob(ID, wiki)))
    if is_agent_away:
        agent.start()
    team.run(10)
    assert agent.actor.workload.frameworks[wiki].info.principal == "ann"

    instruct(team, wiki, "scale", instances=2)
    team.run(10)
    assert running(team) == [("wiki.0.1", "ads"), ("wiki.1.1", "ads")]
    restart_master(team)
    assert [job["name"] for job in rows(team, "frameworks", "bob")] == ["b"]


@pytest.mark.slow
def test_no_definition_of_the_former_owner_starts_after_a_takeover(tmp_path: Path) -> None:
    team = cluster(agents=1, resources=RESOURCES, master={"history_max_age_ms": 10**9})
    set_team(team, "ann bob")
    for seconds in ("9000", "9001"):
        (tmp_path / "wiki.json").write_text(json.dumps(WIKI | {"command": ["sleep", seconds]}))
        assert type_command(team, f"apply {tmp_path}/wiki.json", "bob").status == 0
        team.run(60)
    set_team(team, "ann")
    launches = record_launches(team)

    (tmp_path / "wiki.json").write_text(json.dumps(WIKI | {"command": ["false"]}))
    assert "you have taken wiki over" in type_command(team, f"apply {tmp_path}/wiki.json").text
    restart_master(team)
    for options in ("", "--to 0", "--to 1"):
        assert type_command(team, f"service rollback wiki {options}").status != 0
    team.run(120)

    assert {launch.command.argv for launch in launches} == {("false",)}


def test_the_former_owner_does_not_know_the_credential_of_a_job_that_was_taken_over(team: SimCluster) -> None:
    launches = record_launches(team)
    wiki = submit(team, "service", WIKI | {"credential": True}, "bob")
    team.run(10)
    set_team(team, "ann")
    data_of(ask(team, TakeOverJob(ID, wiki)))
    instruct(team, wiki, "restart")
    team.run(10)

    before, after = launches
    assert before.secrets and before.secrets != after.secrets


def test_an_owner_who_has_left_can_only_see_and_end_a_service_or_cron_job(team: SimCluster) -> None:
    wiki = submit(team, "service", WIKI, "bob")
    cron = submit(team, "cron", {"name": "c", "schedule": "0 0 1 1 *", "task": [TASK]}, "bob")
    team.run(10)
    set_team(team, "ann")

    def request(job: FrameworkId, verb: str) -> Any:
        return ask(team, Instruct(OperationId(verb), job, json.dumps({"do": verb}).encode()), "bob")

    for job, verbs in ((wiki, "scale restart retry rollback resume"), (cron, "trigger suspend resume")):
        assert {request(job, verb).reason for verb in verbs.split()} == {"unauthorized"}
        assert request(job, "show").ok
    assert request(wiki, "remove").ok
