"""Three teams on a simulated cluster, one of them hostile."""

import json
from collections import Counter, deque
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import client_requests
from mesos_actor.actors.agent_parts.exec_audit import MAX_HELD
from mesos_actor.actors.framework import executor_task
from mesos_actor.actors.master_parts.access.auditor import Auditor
from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.launches import Launches
from mesos_actor.actors.master_parts.state.framework_index import FrameworkIndex
from mesos_actor.actors.master_parts.state.secret_store import SecretStore
from mesos_actor.actors.wall_clock import WallClock
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.isolation.pipeline.preparation import queue_of
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, Principal, Role, TaskId
from mesos_actor.protocol.messages.access import ChangeAccess, PutSecret, RemoveSecret, SecretValue
from mesos_actor.protocol.messages.agents import RegisterAgent
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, KillByOperator, Query, QueryResult, SetRoleWeight
from mesos_actor.protocol.messages.containers import LaunchContainer, ReadFile
from mesos_actor.protocol.messages.events import MAX_EVENTS
from mesos_actor.protocol.messages.exec_sessions import SignalContainer, StartExec
from mesos_actor.protocol.messages.hosts import CordonAgent
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit, UpdateQuotas, UpdateTimeLimit
from mesos_actor.protocol.messages.scheduler import Refused, Subscribe, Teardown
from mesos_actor.protocol.messages.values import Command, FrameworkInfo
from mesos_actor.protocol.messages.watching import Watch
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import ResourceOperation, create_volume, reserve
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.simulation.cluster.interfaces.gateway import JSON, SimGateway
from mesos_actor.simulation.world.containers import FakeSandbox
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Plan, cluster
from tests.features.jobs.job_cluster import submission, submit
from tests.protocol.access_rules import rule
from tests.repetitions import thorough
from tests.simulation.cluster.team_scene import ID, RESOURCES, RULES, TOKEN, ask, rows, run_batch, task_of, teams
from tests.simulation.rival import Rival
from tests.simulation.workloads import One, Worker, worker


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *thorough([2])])
def test_a_hostile_team_gains_nothing_through_crashes(seed: int) -> None:
    sim = teams(masters=3, seed=seed)
    rival = Rival(sim, "lab").start()
    sim.clients.intrude(100_000)
    for victim in (next(master for master in sim.masters if master.leads), sim.agents[seed % 2]):
        sim.run(8)
        victim.crash()
        sim.run(0.5)
        victim.start()
    sim.run(8)

    assert rival.received["FINISHED"] and rival.received["TASK_UNAUTHORIZED"] and not rival.received["FileData"]
    assert [task_of(sim, role).state for role in ("ads", "web")] == ["RUNNING"] * 2
    assert sim.leader.cluster.access.table.rules == RULES and list(sim.leader.cluster.secrets.records) == ["ads/token"]


def test_a_request_on_a_nearly_full_disk_is_committed_with_its_line() -> None:
    sim = teams()
    sim.masters[0].host.fill_disk(True)
    sim.run(5)
    assert ask(sim, "olga", CordonAgent(ID, task_of(sim, "ads").agent_id, "cordon")).ok
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.until(lambda: sim.leading() is not None)

    assert [line.order.split()[0] for line in sim.leader.cluster.audit.stored["olga"]] == ["CordonAgent"]


@pytest.mark.parametrize(
    ("owner", "name", "bug", "invariant"),
    [
        (Access, "may_run_as", lambda *_: True, "tasks-run-as-granted: .* as"),
        (Access, "may_use_role", lambda *_: True, "tasks-run-as-granted: .* role"),
        (Access, "is_kept_off_host_network", lambda *_: False, "tasks-run-as-granted: .* host's network"),
        (Access, "segment_of", lambda *_: 0, "tasks-run-as-granted: .* segment 0"),
        (Access, "may_reach_metadata", lambda *_: True, "tasks-run-as-granted: .* metadata"),
        (Viewer, "sees", lambda *_: True, "teams-see-only-their-own"),
        (client_requests, "may_see", lambda *_: True, "teams-see-only-their-own"),
        (Access, "team_in_role", lambda *_: "ads", "tasks-run-as-granted: .* of the team 'ads'"),
        (Access, "may_read", lambda *_: True, "sandboxes-are-private"),
        (FrameworkIndex, "put", lambda *_: None, "tables-agree: the index of frameworks"),
        (Access, "has", lambda *_: True, "orders-are-authorized|nobody-acts|teams-see|sandboxes-are|tasks-run-as"),
        (SecretStore, "seal", lambda _self, _path, data: data, "secrets-stay-secret: .* Propose"),
        (SecretStore, "resolve", lambda *given: given[3].update(token=TOKEN), "secrets-stay-secret: .* of another"),
        (Auditor, "audit_of", lambda *_: None, "orders-are-authorized-and-audited: .* audit line"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, bug: Callable[..., object], invariant: str
) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match=invariant):
        sim = teams()
        Rival(sim, "lab").start()
        sim.run(60)


def test_an_agent_refuses_what_a_faulty_master_lets_through(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Launches, "_authorization_error", lambda *_: None)
    sim = teams()
    rival = Rival(sim, "lab").start()

    sim.until(lambda: rival.received["TASK_UNAUTHORIZED"] > 0, 60)  # and the invariants hold


def test_a_read_waits_in_the_queue_of_the_sandboxs_team(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, queues = teams(), list[str]()
    task, read = task_of(sim, "ads"), FakeSandbox._read

    def noting(port: FakeSandbox, message: ReadFile) -> Any:
        queues.append(message.team_name)
        return read(port, message)

    monkeypatch.setattr(FakeSandbox, "_read", noting)
    forged = ReadFile(task.container_id, task.framework_id, "stdout", 0, 1, ID, "@web")
    ask(sim, "bob", forged, sim.leader.cluster.agents[task.agent_id].info.address)

    assert set(queues) == {"@ads"}


def test_a_team_reads_its_sandboxes_until_it_loses_the_role_even_without_a_leader() -> None:
    sim = teams()
    task = task_of(sim, "ads")
    agent = sim.leader.cluster.agents[task.agent_id].info.address

    def readers() -> list[str]:
        read = ReadFile(task.container_id, task.framework_id, "stdout", 0, 1, ID)
        return [who for who in ("alice", "bob", "wendy", "olga") if hasattr(ask(sim, who, read, agent), "data")]

    assert readers() == ["alice", "bob"]
    assert ask(sim, "cluster", ChangeAccess(ID, (rule("@ads", members="alice olga", roles="ads"),))).ok
    sim.run(0.1)
    sim.masters[0].crash()
    for machine in sim.agents:
        machine.crash()
        machine.start()
    assert readers() == ["alice", "olga"]


@pytest.mark.parametrize("nth", range(5))
@pytest.mark.parametrize("link", [("operator", "master"), ("master", "operator"), ("master", "agent0")])
def test_requests_about_teams_take_effect_if_any_one_message_is_lost(link: tuple[str, str], nth: int) -> None:
    sim, role = cluster(1, plan=Plan({(*link, nth): ()})), Role("ads")
    requests: tuple[Callable[[OperationId], Message], ...] = (
        lambda name: ChangeAccess(name, RULES),
        lambda name: PutSecret(name, role, TOKEN),
        lambda name: RemoveSecret(name, role, TOKEN.name),
        lambda name: UpdateQuotas(name, (Quota(role, limits={"cpus": 1_000}),)),
        lambda name: UpdateTimeLimit(name, TimeLimit("role", role, max_ms=1_000)),
    )
    sim.run(1)
    for request in requests:
        name = sim.clients.ask(request)
        sim.run(15)
        assert (answer := sim.clients.answer(name)) is not None and answer.ok

    assert sim.world.network.counts["lost"] == 1
    assert sim.agents[0].actor.workload.access.enforced


def test_named_operators_send_requests_and_the_audit_log_survives_a_failover() -> None:
    sim = teams(masters=3)
    task = task_of(sim, "ads")
    requests = (CordonAgent(ID, task.agent_id), KillByOperator(ID, task.task_id, task.framework_id))

    answers = [getattr(ask(sim, who, request), "ok", False) for who in ("bob", "olga") for request in requests]
    assert answers == [False, False, True, True]
    assert ask(sim, "olga", ChangeAccess(ID, enforced=False)).reason == "unauthorized"
    sim.run(0.1)
    next(master for master in sim.masters if master.leads).crash()
    sim.until(lambda: sim.leading() is not None)

    lines = [(row["principal"], row["order"].split()[0], row["answer"][:12]) for row in rows(sim, "olga", "audit")]
    assert lines[-5:] == [
        ("bob", "CordonAgent", "unauthorized"),
        ("bob", "KillByOperator", "unauthorized"),
        ("olga", "CordonAgent", "ok"),
        ("olga", "KillByOperator", "ok"),
        ("olga", "ChangeAccess", "unauthorized"),
    ]
    assert {row["principal"] for row in rows(sim, "bob", "audit")} == {"bob"}


@pytest.mark.slow
@pytest.mark.parametrize("refuser", ["master", "agent"])
def test_a_teams_task_without_a_process_limit_never_starts(monkeypatch: pytest.MonkeyPatch, refuser: str) -> None:
    sim = teams()
    if refuser == "agent":
        monkeypatch.setattr(Launches, "_authorization_error", lambda *_: None)
    task = {"name": "t", "command": ["sleep", "900"], "limits": {"pids": "none"}}
    spec = batch_spec({"name": "greedy", "role": "web", "task": [task]})
    sim.add_framework(lambda: Batch(spec), principal="wendy")
    sim.run(2)

    assert "limit 'pids' is unlimited" in str(rows(sim, "wendy", "events"))
    assert sum(len(agent.running()) for agent in sim.agents) == 2


def test_an_instruction_is_audited_with_its_verb_and_the_name_of_a_visible_job() -> None:
    sim = teams()
    job = task_of(sim, "ads").framework_id
    ask(sim, "alice", Instruct(ID, job, b'{"do": "cancel", "task": "t.7"}'))
    ask(sim, "wendy", Instruct(ID, job, b'{"do": "scale", "instances": 0}'))
    ask(sim, "wendy", Instruct(ID, job, b'{"do": "ChangeAccess"}'))

    assert [row["order"] for row in rows(sim, "olga", "audit")[-3:]] == [
        f"Cancel job=of-ads framework_id={job} task=t.7",
        f"Scale instances=0 framework_id={job}",
        f"Instruct framework_id={job} data=(22 bytes)",
    ]


def test_a_gateway_shows_each_team_its_own_and_audits_requests_under_the_clients_name() -> None:
    sim = teams()
    gateway = SimGateway(sim.world, [master.address for master in sim.masters], "gateway")
    sim.run(1)

    def call(who: str, kind: str, **fields: Any) -> Any:
        exchange = gateway.request("/api/v1", json.dumps({"type": kind, **fields}).encode(), JSON, who)
        sim.run(0.2)
        return exchange

    streams = {who: call(who, "SUBSCRIBE") for who in ("bob", "wendy")}
    run_batch(sim, "alice", "ads/late")
    sim.run(2)
    secret = task_of(sim, "ads").framework_id.encode()
    paths = [path for path in gateway.actor.routes if path not in ("/api/v1", "/redirect")]
    for who, is_shown in (("wendy", False), ("bob", True)):
        exchanges = [gateway.request(path, b"", {}, who, "GET") for path in paths]
        exchanges += [call(who, f"GET_{what}") for what in ("STATE", "AGENTS", "ROLES", "METRICS", "QUOTA")]
        text = b"".join(one.body for one in exchanges)
        assert [word in text for word in (secret, b"of-ads", b'"ads"')] == [is_shown] * 3
        assert (b"ads/late" in b"".join(streams[who].chunks)) is is_shown

    teardown = {"framework_id": {"value": secret.decode()}}
    drain = {"agent_id": {"value": task_of(sim, "web").agent_id}}
    assert [call(who, "TEARDOWN", teardown=teardown).status for who in ("wendy", "bob", "olga")] == [400, 403, 200]
    assert [call(who, "DEACTIVATE_AGENT", deactivate_agent=drain).status for who in ("wendy", "olga")] == [403, 200]
    lines = [(row["principal"], row["source"][-6:], row["answer"][:2]) for row in rows(sim, "olga", "audit")]
    assert lines[-3:] == [("olga", "(HTTP)", "ok"), ("wendy", "(HTTP)", "un"), ("olga", "(HTTP)", "ok")]


def test_an_agents_own_key_can_do_nothing_that_a_client_or_a_gateway_does() -> None:
    sim = cluster(agents=1)
    sim.run(1)
    info = next(iter(sim.leader.cluster.agents.values())).info
    messages = (
        *(Query(ID, "tasks"), Subscribe(FrameworkInfo("f")), PutSecret(ID, Role("*"), TOKEN), Watch(ID)),
        *(KillByOperator(ID, TaskId("t")), ChangeAccess(ID), RegisterAgent(info, "as another address")),
    )

    assert {ask(sim, "agent:10.0.1.9", message).reason for message in messages} == {"unauthorized"}


def test_a_team_is_not_told_of_other_roles_weights() -> None:
    sim = teams()
    assert ask(sim, "cluster", SetRoleWeight(ID, Role("ads"), 2_000)).ok

    told = {who: str([rows(sim, who, what) for what in ("events", "roles")]) for who in ("wendy", "olga")}
    assert "ads" not in told["wendy"].replace("leads", "") and "role ads, weight 2" in told["olga"]


def test_secrets_reach_the_roles_below_and_outlive_the_key_that_encrypted_them() -> None:
    sim = teams()
    assert ask(sim, "wendy", PutSecret(ID, Role("ads"), SecretValue("token", b"x"))).reason == "unauthorized"
    assert rows(sim, "wendy", "secrets") == []
    assert rows(sim, "alice", "secrets")[0]["principal"] == "bob"

    sim.cluster_keys.insert(0, b"the next key")
    assert rows(sim, "alice", "secrets")[0]["key"] == "previous"
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(5)
    sim.cluster_keys.pop()
    run_batch(sim, "alice", "ads/late")
    sim.run(5)

    task = task_of(sim, "ads/late")
    containers = [agent.survivors.containers.get(task.container_id) for agent in sim.agents]
    (launch,) = (one.launch for one in containers if one is not None)
    assert launch.secrets == (TOKEN,)
    assert launch.private is True
    assert [ask(sim, "alice", RemoveSecret(OperationId(name), Role("ads"), "token")) for name in "ab"][
        1
    ].reason == "invalid"
    assert rows(sim, "alice", "secrets") == []


PAYROLL = {"name": "payroll", "role": "ads", "command": ["sleep", "900"]}


def test_the_right_kill_scales_a_service_but_runs_no_command_as_its_owner() -> None:
    sim = teams()
    job = submit(sim, "service", PAYROLL, "alice")
    sim.run(3)
    spec = json.dumps(PAYROLL | {"command": ["sleep", "901"]})
    apply = f'{{"do": "apply", "spec": {spec}}}'
    disguised = [f'{{"do": "show", "{key}": "apply", "spec": {spec}}}'.encode() for key in ("do", r"d\u006f")]

    for data in (apply.encode(), apply.encode("utf-16"), *disguised):
        assert ask(sim, "olga", Instruct(ID, job, data)).reason == "unauthorized"
    assert ask(sim, "olga", Instruct(ID, job, b'{"do": "scale", "instances": 0}')).ok
    assert ask(sim, "cluster", ChangeAccess(ID, (rule("olga", rights="view kill exec"),))).ok
    assert ask(sim, "olga", Instruct(OperationId("p"), job, apply.encode())).ok


def test_another_team_neither_takes_nor_finds_a_name_in_service_discovery() -> None:
    sim = teams()
    job = submit(sim, "service", PAYROLL, "alice")
    submit(sim, "service", PAYROLL | {"name": "t.of-ads", "role": "lab"}, "intruder")
    sim.run(3)

    def found(principal: str, service: str) -> list[Any]:
        answer = ask(sim, principal, Query(ID, "endpoints", {"service": service}))
        return [json.loads(row).get("task_id", "") for row in answer.rows]

    assert found("alice", "t.of-ads") == ["", "t.0"]
    assert found("intruder", "payroll") == found("intruder", job) == []


def test_a_team_cannot_fill_the_agents_queue_of_questions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_requests, "MAX_WAITING", 8)
    monkeypatch.setattr(client_requests, "SANDBOX", Address("/slow"))
    sim = teams()
    run_batch(sim, "intruder", "lab")
    sim.run(2)
    task = task_of(sim, "lab")
    agent = sim.leader.cluster.agents[task.agent_id].info.address
    refused: list[str] = []

    class Flood(Actor):
        def on_start(self, ctx: Context) -> None:
            for _ in range(10):
                ctx.send(agent, ReadFile(task.container_id, task.framework_id, "stdout", 0, 1, ID))

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            assert isinstance(message, Refused)
            refused.append(message.reason)

    sim.world.add_host("flood", principal="intruder").spawn("flood", Flood).start()
    sim.run(1)

    assert refused == ["full"] * 6
    assert not isinstance(ask(sim, "alice", Query(ID, "usage"), agent), Refused)


def test_a_team_pushes_out_only_its_own_events_and_ended_frameworks() -> None:
    sim = teams()
    task = task_of(sim, "ads")
    assert ask(sim, "alice", Teardown(task.framework_id, ID)).ok
    sim.leader.cluster.completed.frameworks = deque(sim.leader.cluster.completed.frameworks, 3)
    spec = {"role": "lab", "command": ["true"], "instances": 0}
    jobs = [submit(sim, "service", spec | {"name": name}, "intruder") for name in "abcd"]
    for job in jobs:
        assert ask(sim, "intruder", Teardown(job, ID)).ok
    ctx = Mock(now_us=0)
    for _ in range(MAX_EVENTS + 1):
        sim.leader.led.tables.journal.add(ctx, "framework-disconnected", "", framework_id=jobs[0])

    assert [row["task_id"] for row in rows(sim, "alice", "tasks")] == [task.task_id]
    assert "framework-removed" in [row["kind"] for row in rows(sim, "alice", "events")]


def test_a_team_gets_half_of_an_agents_tasks_a_disk_limit_and_no_port_of_others() -> None:
    sim = cluster(agents=1, resources=RESOURCES, agent={"max_tasks": 6, "isolation": "cgroups"})
    sim.clients.ask(lambda name: ChangeAccess(name, RULES))
    sim.run(1)
    spec = {"name": "s", "command": ["sleep", "900"], "cpus": "0.01", "mem": 128}
    sent: list[Message] = []
    sim.world.listen(LaunchContainer, lambda _host, message: sent.append(message))
    for owner, role, count in (("intruder", "lab", 6), ("wendy", "web", 1)):
        submit(sim, "service", spec | {"name": role, "role": role, "instances": count}, owner)
        sim.run(3)

    launches = [one for one in sent if isinstance(one, LaunchContainer)]
    assert Counter(one.principal for one in launches) == {"intruder": 3, "wendy": 1}
    assert {one.resources.disk_bytes() >> 20 for one in launches} == {1_024}
    assert {one.closed_ports[-1] for one in launches} == {(31_000, 31_009)}
    assert len({queue_of(one) for one in launches}) == 2


def test_no_refusal_names_another_teams_volume() -> None:
    sim = teams()
    spec = {"name": "payroll", "role": "ads", "command": ["sleep", "900"], "volume": {"name": "v", "size": "8MiB"}}
    submit(sim, "service", spec | {"cpus": "0.1"}, "alice")
    sim.run(3)
    agent_id = AgentId(rows(sim, "alice", "volumes")[0]["agent_id"])
    reserved = reserve(Resources.of(cpus="0.001"), "web").resources
    assert ask(sim, "cluster", ChangeResources(ID, agent_id, (ResourceOperation("RESERVE", reserved),))).ok

    request = ChangeResources(ID, agent_id, (ResourceOperation("UNRESERVE", reserved + reserved),))
    text = ask(sim, "wendy", request).text
    assert "does not contain" in text and "payroll" not in text


def test_no_filter_shows_another_teams_volume_on_an_unreachable_agent() -> None:
    sim = teams()
    agent, reservation = sim.agents[0], reserve(Resources.of(disk=8), "ads")
    operations = (reservation, create_volume(reservation.resources, "payroll", "data"))
    assert ask(sim, "cluster", ChangeResources(ID, agent.agent_id, operations)).ok
    own = task_of(sim, "web").framework_id
    agent.crash(machine=True)
    sim.until(lambda: bool(sim.leader.cluster.inactive_agents), 200)

    assert [row["volume_id"] for row in rows(sim, "alice", "volumes")] == ["payroll"]
    assert not ask(sim, "wendy", Query(ID, "volumes", {"framework_id": own})).rows


@pytest.mark.parametrize("what", ["tasks", "frameworks"])
def test_a_team_pays_for_no_row_of_another(what: str) -> None:
    sim = teams()
    with patch.object(Viewer, "visible", autospec=True, side_effect=Viewer.visible) as visible:
        result = ask(sim, "wendy", Query(ID, what, limit=1))

    assert len(result.rows) == 1
    assert visible.call_count == 1
    assert result.next == ""


@pytest.mark.parametrize("what", ["tasks", "frameworks", "status", "problems", "endpoints", "roles"])
def test_a_query_does_not_look_at_another_teams_frameworks_and_roles(what: str) -> None:
    sim = teams()
    with (
        patch.object(Access, "may_see", autospec=True, side_effect=Access.may_see) as frameworks,
        patch.object(Access, "may_see_role", autospec=True, side_effect=Access.may_see_role) as roles,
    ):
        ask(sim, "wendy", Query(ID, what, {"service": "db"} if what == "endpoints" else {}))

    assert {call.args[2].principal for call in frameworks.call_args_list} == {"wendy"}
    assert "ads" not in {call.args[2] for call in roles.call_args_list}


@pytest.mark.parametrize(
    "what", ["tasks", "frameworks", "status", "problems", "endpoints", "roles", "offers", "events"]
)
def test_a_query_does_not_read_the_info_of_another_teams_framework(what: str) -> None:
    cluster = (sim := teams()).leader.cluster
    ctx = Mock(now_us=0, principal="wendy", wall_clock=WallClock, backlog_us=int, user_backlog=UserBacklog)
    others = [one for one in cluster.frameworks.values() if one.info.principal != "wendy"]
    for one in others:
        del one.info  # reading it raises AttributeError
    sim.leader.on_message(ctx, Address("peer:1/client"), Query(ID, what))

    assert others and isinstance(ctx.send.call_args.args[1], QueryResult)


def test_the_index_of_frameworks_follows_roles_and_evictions() -> None:
    index, name = FrameworkIndex(), FrameworkId("f")
    index.put(name, FrameworkInfo("f", roles=(Role("ads/a"),), principal=Principal("alice")))
    assert index.find("bob", ["ads/b"]) == index.find("alice", ["ads"]) == [name]
    index.put(name, FrameworkInfo("f", roles=(Role("web"),), principal=Principal("alice")))
    assert index.find("bob", ["ads"]) == []
    assert index.find("bob", ["web"]) == [name]
    index.drop(name)
    assert index.find("alice", ["web"]) == []


def test_each_team_has_its_own_names_of_services() -> None:
    sim, spec = teams(), {"name": "db", "command": ["sleep", "900"], "cpus": "0.1"}
    first, second = (
        submit(sim, "service", spec | {"role": role}, who) for who, role in (("wendy", "web"), ("alice", "ads"))
    )
    submit(sim, "service", spec | {"name": "db.ads", "role": "web"}, "wendy")
    sim.run(3)

    def resolved(who: str, name: str) -> set[str]:
        found = map(json.loads, ask(sim, who, Query(ID, "endpoints", {"service": name})).rows)
        return {row["framework_id"] for row in found if row["kind"] == "endpoint"}

    assert [resolved(who, "db") for who in ("wendy", "bob", "intruder")] == [{first}, {second}, set()]
    assert [resolved("olga", name) for name in ("db.web", "db.ads")] == [{first}, {second}]
    sim.clients.ask(lambda name: ChangeAccess(name, (rule("bob", rights="view"),)))
    sim.until(lambda: sim.leader.cluster.access.sees_all("bob"))
    assert [resolved(who, "db") for who in ("bob", "olga")] == [{second}, set()]
    assert submit(sim, "service", spec | {"role": "ads"}, "alice") == second != first
    assert "another user" in ask(sim, "bob", submission(sim, "service", spec | {"role": "ads/b"})).text


@pytest.mark.parametrize("roles", [(), ("web",)])
@pytest.mark.parametrize("name", ["db", "db.ads", "DB.ads", "ads"])
@pytest.mark.parametrize("labels", [{}, {"mesos-actor/kind": "service"}])
def test_no_framework_takes_another_teams_name(name: str, roles: tuple[Role, ...], labels: dict[str, str]) -> None:
    sim, spec = teams(), {"name": "db", "command": ["sleep", "900"], "cpus": "0.1"}
    older = submit(sim, "service", spec | {"role": "web", "name": "older"}, "wendy")
    entry = sim.leader.cluster.frameworks[FrameworkId(older)]
    sim.run(2)
    sim.leader.cluster.set_info(entry, replace(entry.info, name=name, roles=roles, labels=labels))

    def resolved(wanted: str) -> set[str]:
        found = map(json.loads, ask(sim, "olga", Query(ID, "endpoints", {"service": wanted})).rows)
        return {row.get("framework_id", "") for row in found}

    assert not resolved("db.ads")
    own = submit(sim, "service", spec | {"role": "ads"}, "alice")
    sim.run(2)
    assert resolved("db.ads") == {"", own} and older not in resolved("db")


def test_a_preempted_task_is_not_told_the_other_teams_role() -> None:
    sim = teams()
    submit(sim, "service", {"name": "s", "role": "lab", "command": ["sleep", "900"], "instances": 99}, "intruder")
    sim.run(5)
    assert ask(sim, "cluster", UpdateQuotas(ID, (Quota(Role("ads"), guarantees={"cpus": 2_000}),), True)).ok
    run_batch(sim, "alice", "ads/merger")
    sim.run(15)

    causes = {row["cause"] for row in rows(sim, "wendy", "events") if row["kind"] == "task-preempted"}
    assert causes == {"for a task of another team that is guaranteed"}


def test_submissions_and_exec_are_audited_and_a_flood_of_signals_hides_no_exec() -> None:
    sim = teams()
    task = task_of(sim, "ads")
    agent = next(one for one in sim.agents if one.running() and task.container_id in one.actor.workload.containers)
    address = sim.leader.cluster.agents[task.agent_id].info.address
    job = submit(sim, "service", {"name": "s", "role": "web", "command": ["true"], "instances": 0}, "wendy")
    start = StartExec(ID, "session", task.container_id, Command(("cat", "notes")))
    hidden, unknown = (ask(sim, "wendy", one, address) for one in (start, replace(start, container_id="none")))
    assert hidden.reason == unknown.reason
    assert hidden.text.replace(task.container_id, "none") == unknown.text
    for _ in range(2 * MAX_HELD):
        agent.actor.sessions.audit.note(Mock(), "wendy", "", SignalContainer(ID, task.container_id, 9), "unauthorized")
    sim.run(2)

    lines = [(row["principal"], row["order"], row["answer"][:12]) for row in rows(sim, "olga", "audit")]
    host = sim.leader.cluster.agents[task.agent_id].info.hostname
    assert ("alice", f"Subscribe name=of-ads roles=ads framework_id={task.framework_id}", "ok") in lines
    assert ("wendy", f"SubmitJob kind=service name=s roles=web framework_id={job}", "ok") in lines
    assert (
        "wendy",
        f"StartExec host={host} container_id={task.container_id} command=cat notes",
        "unauthorized",
    ) in lines
    assert sum(request.startswith("SignalContainer") for _, request, _ in lines) == MAX_HELD


def test_an_http_framework_is_told_which_role_it_may_use() -> None:
    sim = teams()
    gateway = SimGateway(sim.world, [master.address for master in sim.masters], "gateway")
    sim.run(1)
    call = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"name": "f", "user": "web", "role": "ads"}}}
    exchange = gateway.request("/api/v1/scheduler", json.dumps(call).encode(), JSON, "wendy")
    sim.run(1)

    assert b"set the role to one of: web" in b"".join(exchange.chunks)
    assert rows(sim, "wendy", "audit")[-1]["order"] == "Subscribe name=f roles=ads user=web"


def test_a_teams_executor_has_the_ports_of_its_tasks() -> None:
    class OfAds(One):
        roles = ("ads",)

    sim = cluster(agents=1, resources=RESOURCES)
    sim.clients.ask(lambda name: ChangeAccess(name, RULES))
    sim.add_executor("w", Worker)
    sim.run(1)
    task = executor_task("t", worker("w"), Resources.of(cpus=1, mem=64, ports="[31003-31003]"))
    mine = sim.add_framework(lambda: OfAds(task), principal="alice")
    sim.until(lambda: bool(mine.states("t")), 10)

    (container,) = sim.agents[0].survivors.containers.values()
    assert container.launch.resources.ranges("ports") == ((31_003, 31_003),)
