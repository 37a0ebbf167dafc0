"""A team cannot outlast an operator's requests: a teardown, a forced drain, an export, a new table or key."""

import json
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts.exec_sessions import MAX_SESSIONS_PER_PRINCIPAL, STEPS_PER_CPU
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import command_task, executor_task
from mesos_actor.actors.master_parts.state.registry_client import MAX_REQUESTS
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, ExecutorId, FrameworkId, OperationId, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import KillByOperator, Query
from mesos_actor.protocol.messages.containers import STDIN, ReadFile, WriteFile
from mesos_actor.protocol.messages.exec_sessions import StartExec, StartForward
from mesos_actor.protocol.messages.raft import ReadRegistry, RegistryPiece
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    Offers,
    Subscribe,
    Subscribed,
    Teardown,
    ToExecutor,
    Update,
)
from mesos_actor.protocol.messages.values import Command, FrameworkInfo, Launch, Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.raft import operator_requests
from mesos_actor.raft.backup import decode_backup
from mesos_actor.raft.rules import registry_state
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster, cluster
from tests.actors.agent_parts.team_senders import SMALL, Sender
from tests.features.jobs.job_cluster import submit
from tests.features.mesos_api.agent.http_scene import Owner
from tests.protocol.access_rules import rule
from tests.simulation.cluster.competing_teams import among_teams
from tests.simulation.cluster.team_scene import ID, ask, rows, task_of, teams
from tests.simulation.cluster.team_secrets import YEAR_MS, secret, three_masters
from tests.simulation.workloads import worker

ALICE_MOVES = (
    rule("@ads", members="bob", users="ads", roles="ads"),
    rule("@web", members="wendy alice", users="web ads", roles="web"),
)


def change_table(sim: SimCluster, *rules: AccessRule) -> None:
    assert ask(sim, "cluster", ChangeAccess(OperationId(f"table{sim.now_s}"), rules)).ok
    sim.run(0.1)


def tell(sim: SimCluster, principal: str, *messages: Message) -> None:
    """Send messages to the leader from a new address, and let them arrive."""
    host = sim.world.add_host(f"sender{len(sim.world.hosts)}", principal=principal)
    leader = next(one for one in sim.masters if one.leads)
    host.spawn("sender", partial(Sender, leader.address, messages)).start()
    sim.run(0.005)


def delay_commits(sim: SimCluster) -> None:
    for follower in (one for one in sim.masters if not one.leads):
        follower.host.pause(300_000)


@pytest.mark.parametrize(("count", "label_chars"), [(2 * MAX_REQUESTS, 0), (0, 9_000)], ids=["displaced", "refused"])
def test_updates_of_a_framework_do_not_prevent_its_teardown(count: int, label_chars: int) -> None:
    sim = three_masters(max_registry_bytes_per_principal=8_000)
    info = FrameworkInfo("f", roles=(Role("lab"),), failover_timeout_ms=YEAR_MS)
    name = ask(sim, "eve", Subscribe(info, operation_id=ID)).framework_id
    delay_commits(sim)

    tell(sim, "eve", Subscribe(replace(info, labels={"x": "x" * label_chars}), name))
    tell(sim, "cluster", Teardown(name, operation_id=ID))
    for _ in range(count):
        tell(sim, "eve", Subscribe(info, name))
    sim.run(0.5)

    assert name in sim.leader.cluster.removed


class Stubborn(Executor):
    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.RUNNING)

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        """Keep the task."""


SLEEP = replace(command_task("t", ["sleep", "999"], SMALL), shutdown_delay_ms=600_000)
KEPT = executor_task("t", replace(worker("w"), resources=SMALL, shutdown_grace_ms=YEAR_MS), SMALL)


def test_sessions_end_with_the_right_to_them() -> None:
    sim = teams()
    change_table(sim, rule("olga", rights="view exec"), rule("oscar", rights="view exec"))
    task = task_of(sim, "ads")
    (agent,) = (one for one in sim.agents if one.agent_id == task.agent_id)

    def start(principal: str, name: str) -> Any:
        request = StartExec(ID, name, task.container_id, Command(("cat",), input=True))
        return ask(sim, principal, request, sim.leader.cluster.agents[task.agent_id].address)

    for principal in ("alice", "olga", "oscar"):
        assert not start(principal, principal).error
    change_table(sim, *ALICE_MOVES, rule("olga", rights="view"))

    port: Any = agent.host.port("exec")
    assert list(port.sessions) == ["oscar"]
    assert "may not use the role 'ads'" in start("alice", "again").text


def test_forwards_have_the_rights_of_exec_and_a_bound_of_their_own() -> None:
    sim = teams()
    change_table(sim, rule("olga", rights="view"))
    task = task_of(sim, "ads")
    address = sim.leader.cluster.agents[task.agent_id].address
    port: Any = next(agent for agent in sim.agents if agent.agent_id == task.agent_id).host.port("exec")

    def forward(principal: str, name: str) -> Any:
        return ask(sim, principal, StartForward(ID, name, task.container_id, "22"), address)

    assert forward("wendy", "hidden").reason == "unknown-container"
    assert forward("olga", "seen").text.startswith("of-ads belongs to 'alice', so 'olga' needs the right 'exec'")
    assert not any(forward("alice", str(number)).error for number in range(1 + MAX_SESSIONS_PER_PRINCIPAL))
    assert all(session.spawn.refusal_on_host for session in port.sessions.values())
    assert forward("alice", "more").reason == "full"
    assert not ask(sim, "alice", StartExec(ID, "exec", task.container_id, Command(("cat",))), address).error

    change_table(sim, *ALICE_MOVES)
    assert not port.sessions


@pytest.mark.parametrize("steps_first", [True, False])
def test_steps_count_against_their_task_and_only_beyond_that_against_the_team(steps_first: bool) -> None:
    sim = teams()
    task = task_of(sim, "ads")
    address = sim.leader.cluster.agents[task.agent_id].address

    def start(name: str, is_step: bool) -> Any:
        request = StartExec(ID, name, task.container_id, Command(("cat",), input=True), is_step=is_step)
        return ask(sim, "alice", request, address)

    kinds = sorted([True] * STEPS_PER_CPU + [False] * (1 + MAX_SESSIONS_PER_PRINCIPAL), reverse=steps_first)
    assert not any(start(str(number), is_step).error for number, is_step in enumerate(kinds))
    assert start("step", is_step=True).reason == start("exec", is_step=False).reason == "full"


def test_a_former_member_does_not_dispute_her_old_teams_names() -> None:
    sim, spec = teams(), {"command": ["sleep", "900"], "cpus": "0.1", "role": "ads"}
    own = submit(sim, "service", spec | {"name": "db"}, "bob")
    info = FrameworkInfo("db", roles=(Role("ads"),), labels={"mesos-actor/kind": "service"})
    assert ask(sim, "alice", Subscribe(info, operation_id=ID)).framework_id
    change_table(sim, *ALICE_MOVES)
    sim.run(2)

    found = map(json.loads, ask(sim, "bob", Query(ID, "endpoints", {"service": "db.ads"})).rows)
    assert [row["framework_id"] for row in found if row["kind"] == "endpoint"] == [own]


def test_a_secret_that_is_written_as_a_rotation_begins_gets_the_new_key() -> None:
    sim = three_masters()
    delay_commits(sim)
    tell(sim, "eve", secret("late"))
    sim.cluster_keys.insert(0, b"the next key")
    sim.run(1)

    assert [row["key"] for row in rows(sim, "eve", "secrets")] == ["current"]


def test_a_teams_keys_share_the_bound_on_secrets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_state, "MAX_SECRETS", 1)
    sim = among_teams(0)
    requests = (("eve", secret("a")), ("mallory", secret("b")), ("mallory", secret("a")), ("ann", secret("c", "ads")))

    assert [ask(sim, *one).reason for one in requests] == ["", "full", "", ""]


def test_a_teams_keys_share_their_half_of_the_pending_writes() -> None:
    sim = three_masters(max_pending_operations=20)
    delay_commits(sim)
    for principal in ("eve", "mallory"):
        tell(sim, principal, *(secret(f"{principal}{number}") for number in range(10)))

    assert ask(sim, "ann", secret("a", "ads")).ok


def test_a_large_export_takes_several_turns_and_a_retry_gets_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operator_requests, "STEP_BYTES", 1)
    monkeypatch.setattr(operator_requests, "STEP_PAUSE_US", 50_000)
    sim, pieces = among_teams(0), list[Any]()
    sim.world.listen(RegistryPiece, lambda _host, piece: pieces.append(piece))

    class Reader(Actor):
        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            if isinstance(message, ReadRegistry):
                ctx.send(sim.masters[0].host.address("registry"), message)

    reader = sim.world.add_host("reader", principal="cluster").spawn("reader", Reader).start()
    reader.post("reader", ReadRegistry(ID))
    sim.run(0.05)

    assert ask(sim, "eve", secret("a")).ok and not pieces
    sim.run(2)
    reader.post("reader", ReadRegistry(ID))
    sim.run(0.1)

    first, again = pieces
    assert first.data == again.data and decode_backup(first.data).index < sim.masters[0].replica.engine.applied_index


def test_the_cursor_of_secrets_does_not_count_those_of_other_teams() -> None:
    sim = teams()
    for name in ("a", "b"):
        assert ask(sim, "wendy", replace(secret(name), role=Role("web"))).ok
    before = ask(sim, "wendy", Query(ID, "secrets", limit=1)).next
    assert ask(sim, "alice", replace(secret("c"), role=Role("ads"))).ok

    assert ask(sim, "wendy", Query(ID, "secrets", limit=1)).next == before == "0"


def read_as(sim: SimCluster, principal: str, task: Any) -> bool:
    read = ReadFile(task.container_id, task.framework_id, "stdout", 0, 1, ID)
    return hasattr(ask(sim, principal, read, sim.leader.cluster.agents[task.agent_id].address), "data")


def test_a_former_member_can_only_see_and_kill_her_tasks() -> None:
    sim = teams()
    task = task_of(sim, "ads")
    change_table(sim, *ALICE_MOVES)
    write = WriteFile(task.container_id, task.framework_id, STDIN, 0, b"x")

    assert not read_as(sim, "alice", task) and read_as(sim, "bob", task)
    assert ask(sim, "alice", write, sim.leader.cluster.agents[task.agent_id].address).reason == "unauthorized"
    assert task.framework_id in {row["framework_id"] for row in rows(sim, "alice", "tasks")}
    assert ask(sim, "alice", KillByOperator(ID, task.task_id, task.framework_id)).ok


def test_the_invariant_finds_a_former_member_who_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Access, "may_read_sandboxes", Access.may_read)
    sim = teams()
    change_table(sim, *ALICE_MOVES)
    with pytest.raises(InvariantViolation, match="sandboxes-are-private"):
        read_as(sim, "alice", task_of(sim, "ads"))


@pytest.mark.parametrize("first_ends", [False, True])
def test_a_framework_that_changes_its_role_does_not_open_its_old_sandboxes(first_ends: bool) -> None:
    sim = cluster(agents=1)
    change_table(sim, rule("eve", users=":agent", roles="ads web"))
    launched: list[Any] = []

    class Mover(Actor):
        """Launches one task in `ads`, and two seconds later one in `web`."""

        role, name = Role("ads"), FrameworkId("")

        def on_start(self, ctx: Context) -> None:
            info = FrameworkInfo("mover", roles=(self.role,))
            ctx.send(sim.masters[0].address, Subscribe(info, self.name, operation_id=ID))

        def on_timer(self, ctx: Context, name: str) -> None:
            self.role = Role("web")
            self.on_start(ctx)

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            if isinstance(message, Subscribed) and not self.name:
                self.name = message.framework_id
                ctx.set_timer("move", 2_000_000)
            elif isinstance(message, Offers) and self.role not in launched:
                launched.append(self.role)
                task = command_task(self.role, "true" if first_ends else "sleep 900", SMALL)
                ctx.send(sender, Accept(self.name, (message.offers[0].offer_id,), (Launch((task,)),)))
            elif isinstance(message, Update) and (status := message.status).update_id:
                ctx.send(sender, Acknowledge(self.name, status.agent_id, status.task_id, status.update_id))

    sim.world.add_host("mover", principal="eve").spawn("mover", Mover).start()
    sim.run(4)
    (framework,) = sim.leader.cluster.frameworks.values()
    old, _ = (*framework.completed, *framework.tasks.values())
    assert framework.info.roles == ("web",) and read_as(sim, "eve", old)
    change_table(sim, rule("eve", users=":agent", roles="web"))
    sim.agents[0].crash()
    sim.agents[0].start()
    sim.run(1)

    assert not read_as(sim, "eve", old)


def test_a_former_member_takes_no_new_name_in_her_old_role() -> None:
    sim = teams()
    info = FrameworkInfo("old", roles=(Role("ads"),), failover_timeout_ms=60_000)
    name = ask(sim, "alice", Subscribe(info, operation_id=ID)).framework_id
    change_table(sim, *ALICE_MOVES)

    for change in ({"name": "db"}, {"labels": {"mesos-actor/kind": "service"}}):
        assert "may not use the role 'ads'" in ask(sim, "alice", Subscribe(replace(info, **change), name)).text
    assert ask(sim, "alice", Subscribe(info, name)).framework_id == name


def test_a_former_member_exchanges_no_messages_with_her_executor() -> None:
    sim, owner, talkers, heard = among_teams(1), Owner([KEPT]), list[Executor](), list[bytes]()

    class Talker(Stubborn):
        def on_registered(self) -> None:
            talkers.append(self)

        def on_message(self, data: bytes) -> None:
            heard.append(data)

        def on_posted(self, value: Any) -> None:
            self.message(value)

    def talk(data: bytes) -> None:
        (agent,) = sim.leader.cluster.agents.values()
        message = ToExecutor(sim.frameworks[0].framework_id, agent.agent_id, ExecutorId("w"), data)
        host = sim.world.add_host(data.decode(), principal="eve")
        host.spawn("sender", partial(Sender, agent.address, [message])).start()
        talkers[0].post(data)
        sim.run(1)

    sim.add_executor("w", Talker)
    owner.roles = ("lab",)
    sim.spawn(owner, principal="eve")
    sim.run(2)
    talk(b"before")
    change_table(sim, rule("@lab", members="mallory", roles="lab"))
    talk(b"after")

    assert heard == owner.received == [b"before"]
