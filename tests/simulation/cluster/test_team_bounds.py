"""One team tries to take what no quota counts, and to learn of another from `why`."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import recovery
from mesos_actor.actors.agent_parts.ended_tasks import acknowledged_streams
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework, command_task, executor_task
from mesos_actor.actors.master_parts import launches, operators, term_metrics
from mesos_actor.actors.sharing import relay_budget, team_bounds
from mesos_actor.actors.sharing.team_bounds import TeamPorts
from mesos_actor.protocol.ids import Address, AgentId, OperationId, Principal, Role, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_REASON_CHARS
from mesos_actor.protocol.messages.clients import Instruct, Query
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.scheduler import Accept, Offers, Refused, Subscribe, Subscribed, Update
from mesos_actor.protocol.messages.values import Command, Demand, FrameworkInfo, Launch, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import reserve
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.validation.team_limits import MAX_EXECUTOR_STRINGS
from mesos_actor.simulation.world.containers import Run
from mesos_actor.testing import SimCluster, cluster
from tests.actors.allocator.test_quota_book import quota
from tests.simulation.checks.test_sharing import Stubborn, outcome, running, set_quotas, submit
from tests.simulation.checks.test_starvation import among_teams, set_teams
from tests.simulation.cluster.test_teams import ID, ask
from tests.simulation.workloads import One, worker


def why(sim: SimCluster, principal: str, owner: str) -> list[Any]:
    name = list(sim.leader.cluster.frameworks_of[owner])[-1].framework_id  # type: ignore[index]
    return [json.loads(row) for row in ask(sim, principal, Query(ID, "why", {"framework_id": name})).rows]


@pytest.mark.parametrize("reason", ["taken", "reserved", "quota", "claimed"])
def test_why_names_no_other_team(reason: str) -> None:
    sim = among_teams(1, default_limit_permille=1_000, demand_patience_ms=500)
    if reason == "reserved":
        everything = reserve(Resources.of(cpus=4, mem=1_024), Role("ads"))
        sim.run(1)
        assert ask(sim, "cluster", ChangeResources(ID, AgentId(sim.agents[0].agent_id), (everything,))).ok
    elif reason == "quota":
        set_quotas(sim, quota("ads", "cpus:4"))
    elif reason == "taken":
        submit(sim, 1, 99, "ads", by="ann", cpus=4, mem=1_024)
    else:
        submit(sim, 1, 99, "web", by="wendy")
        submit(sim, 99, 0.1, "web", by="wendy", cpus=3)
        sim.run(0.5)
        submit(sim, 1, 99, "ads", by="ann", cpus=4)
        sim.run(4)
    sim.run(1)
    submit(sim, 1, 1, "lab", by="eve")
    sim.run(1)
    own, whole = why(sim, "eve", "eve"), why(sim, "cluster", "eve")

    assert own[1]["reason"] == reason
    assert "ads" in whole[1]["text"] and "ads" not in json.dumps(own)


def test_the_quotas_show_the_default_limit() -> None:
    sim = among_teams(1)
    set_quotas(sim, quota("lab", limits="mem:100"))
    sim.run(1)
    (row,) = map(json.loads, ask(sim, "eve", Query(ID, "quotas")).rows)

    assert (row["role"], row["limits"], row["default_limits"]) == ("lab", {"mem": 100}, {"cpus": 3})


def test_why_says_that_a_guarantee_waits_for_protected_tasks() -> None:
    sim = among_teams(2)
    set_quotas(sim, quota("ads", "cpus:3"))
    prey, told = submit(sim, 1, 999, "lab", by="eve", cpus=2, constraints=["hostname==host1"]), []
    for _ in range(3):
        sim.until(lambda: running(prey) == 1)
        submit(sim, 1, 3, "ads", by="ann", cpus=3, constraints=["hostname==host1"])
        sim.run(2)
        told.append("protected" in why(sim, "ann", "ann")[0])

    assert told == [False, False, True]


def test_a_team_leaves_a_quarter_of_the_ports_of_each_host() -> None:
    sim = among_teams(0)
    sim.add_agent("cpus:4;mem:1024;ports:[31000-31007]")
    takers = [submit(sim, 2, 99, role, by=name, cpus=0.1, ports=2) for role, name in (("lab", "eve"), ("lab/x", "eve"))]
    sim.run(2)

    assert any("your team has 6 of the 6" in one.message for taker in takers for one in taker.statuses)
    assert outcome(sim, submit(sim, 1, 0.1, "ads", by="ann", ports=2), 1) == "finished"


@pytest.mark.parametrize("group", ["", "g"])
def test_a_launch_counts_the_agents_ports_once_and_judges_each_task_once(group: str) -> None:
    class Taker(Framework):
        roles = ("lab",)

        def on_offers(self, offers: Sequence[Offer]) -> None:
            shapes = (Resources.parse(f"cpus:0.1;mem:32;ports:[{port}-{port}]") for port in range(1, 9))
            tasks = [replace(command_task(f"t{n}", ["true"], one), group=group) for n, one in enumerate(shapes)]
            self.suppress()
            self.accept(offers[0], tasks, refuse_s=99)

    sim = among_teams(0)
    sim.add_agent("cpus:4;mem:1024;ports:[1-8]")
    with (
        patch.object(TeamPorts, "_count", autospec=True, side_effect=TeamPorts._count) as count,
        patch.object(sim.leader.cluster.access, "launch_error", wraps=sim.leader.cluster.access.launch_error) as judge,
    ):
        taker = sim.add_framework(Taker, principal="eve")
        sim.run(1)

    assert (count.call_count, judge.call_count) == (1, 8)
    assert sum(one.state is TaskState.ERROR for one in taker.statuses) == (8 if group else 2)


def test_the_roles_of_a_teams_frameworks_are_bounded_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(team_bounds, "MAX_EXTRA_LEVELS", 30)
    sim = among_teams(1)

    def subscribe(principal: str, team: str, count: int, name: str, framework_id: Any = "") -> Any:
        roles = tuple(Role(f"{team}/{number}") for number in range(count))
        info = FrameworkInfo("many", roles=roles, failover_timeout_ms=60_000)
        return ask(sim, principal, Subscribe(info, framework_id, operation_id=OperationId(name)))

    first, small = subscribe("eve", "lab", 20, "a"), subscribe("mallory", "lab", 5, "b")
    assert subscribe("eve", "lab", 20, "a").framework_id == first.framework_id
    assert "roles of 12 levels" in subscribe("mallory", "lab", 6, "c").text
    assert isinstance(subscribe("mallory", "lab", 6, "d", small.framework_id), Refused)
    assert not isinstance(subscribe("ann", "ads", 20, "e"), Refused)


def test_the_roles_of_one_team_do_not_push_another_out_of_the_metrics(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(term_metrics, "MAX_ROLES", 3)
    sim = among_teams(1)
    for name, role in (("eve", "lab/a/b/c"), ("wendy", "web")):
        submit(sim, 1, 99, role, by=name)
    sim.run(1)

    assert "allocator/mesos/roles/web/shares/dominant" in sim.leader.led.metrics._of_allocator()


def test_the_unanswered_instructions_of_an_owners_frameworks_are_bounded_together(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(operators, "FEW_INSTRUCTIONS", 1)
    monkeypatch.setattr(operators, "MAX_OWNER_INSTRUCTIONS", 3)
    sim = among_teams(0)

    class Asking(Actor):
        def on_start(self, ctx: Context) -> None:
            ctx.send(sim.masters[0].address, Subscribe(FrameworkInfo("deaf", roles=(Role("lab"),))))

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            if isinstance(message, Subscribed):
                for name in "abcde":
                    ctx.send(sender, Instruct(OperationId(name), message.framework_id, b""))

    for name in ("first", "second"):
        sim.world.add_host(name, principal="eve").spawn("asking", Asking).start()
        sim.run(1)

    assert [len(asked) for asked in sim.leader.led.operators.instructions.values()] == [3, 1]


def test_the_demands_of_a_teams_frameworks_are_bounded_together(monkeypatch: pytest.MonkeyPatch) -> None:
    class Wanting(Framework):
        def __init__(self, role: str) -> None:
            self.roles = (role,)

        def on_registered(self, framework_id: str) -> None:
            self.request_demand([Demand(Role(self.roles[0]), Resources.of(cpus=9), 1, constraints=("a==b",) * 900)])

    monkeypatch.setattr(team_bounds, "MAX_EXTRA_DEMAND_BYTES", 4_000)
    sim = among_teams(1)
    for name, role in (("eve", "lab"), ("mallory", "lab"), ("ann", "ads")):
        sim.add_framework(partial(Wanting, role), principal=name)
        sim.run(1)

    assert [len(one.demands) for one in sim.leader.cluster.frameworks.values()] == [1, 0, 1]


class Deaf(Framework):
    """Launches its tasks one after another, and acknowledges nothing."""

    manual_acknowledge = True

    def __init__(self, role: str, tasks: list[Task]) -> None:
        self.roles, self.left = (role,), tasks

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.accept(offer, [self.left.pop()] if self.left else [], refuse_s=0.3)


class Talkative(Executor):
    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.FINISHED, data=bytes(10_000))


def ended_tasks(sim: SimCluster, limit: str, principal: str, role: str) -> int:
    """Launch five tasks that count 10 kB each towards `limit`. Returns the role's ended tasks on the agent."""
    size = Resources.of(cpus=0.1, mem=32)
    one = command_task("t", ["true", "x" * 10_000], size)
    one = one if limit == "MAX_TASK_BYTES" else executor_task("t", worker("w"), size)
    tasks = [replace(one, task_id=TaskId(f"t{number}")) for number in range(5)]
    sim.add_executor("w", Talkative)
    sim.add_framework(lambda: Deaf(role, tasks), principal=principal)
    sim.run(8)
    return sum(run.stream.terminal and run.role == role for run in sim.agents[0].actor.workload.runs())


@pytest.mark.parametrize("limit", ["tasks.MAX_TASK_BYTES", "update_streams.MAX_TOTAL_BYTES"])
def test_an_agent_keeps_a_bounded_amount_of_unacknowledged_data(monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    kind = limit.partition(".")[2]
    assert ended_tasks(among_teams(1), kind, "eve", "lab") > 3
    monkeypatch.setattr(f"mesos_actor.actors.agent_parts.{limit}", 25_000)
    assert ended_tasks(among_teams(1), kind, "eve", "lab") == 3


def test_the_data_of_updates_does_not_stay_on_the_disk_of_an_agent() -> None:
    sim = cluster(agents=1)
    sim.add_executor("w", Talkative)
    mine = sim.add_framework(lambda: One(executor_task("t", worker("w"), Resources.of(cpus=1, mem=32))))
    sim.until(lambda: TaskState.FINISHED in mine.states("t"))
    sim.run(2)
    with patch.object(recovery, "acknowledged_streams", wraps=acknowledged_streams) as read:
        sim.agents[0].crash()
        sim.agents[0].start()
        sim.run(1)

    assert [record.pending for record in acknowledged_streams(read.call_args.args[0]).values()] == [()]


@pytest.mark.parametrize("sender", ["framework", "executor"])
def test_a_teams_messages_take_a_bounded_part_of_an_agents_link(monkeypatch: pytest.MonkeyPatch, sender: str) -> None:
    arrived: Counter[bytes] = Counter()

    class Sending(Executor):
        def on_launch(self, task: Task) -> None:
            self.update(task.task_id, TaskState.RUNNING)
            for _ in range(9 * (sender == "executor")):
                self.message(task.task_id.encode() * 1_000)

        def on_message(self, data: bytes) -> None:
            arrived[data[:3]] += 1

    class Talking(One):
        def on_update(self, status: Status) -> None:
            for _ in range(9 * (sender == "framework" and status.state is TaskState.RUNNING)):
                self.message(status.agent_id, status.executor_id, status.task_id.encode() * 1_000)

        def on_message(self, agent_id: str, executor_id: str, data: bytes) -> None:
            arrived[data[:3]] += 1

    def talking(role: str) -> Talking:
        made = Talking(executor_task(role, worker("w"), Resources.of(cpus=0.1, mem=32)))
        made.roles = (role,)
        return made

    monkeypatch.setattr(relay_budget, "BYTES_PER_S", 4_000)
    sim = among_teams(1)
    sim.add_executor("w", Sending)
    for name, role in (("eve", "lab"), ("ann", "ads")):
        sim.add_framework(partial(talking, role), principal=name)
    sim.run(8)

    assert arrived == {b"lab": 3, b"ads": 3}


@pytest.mark.parametrize("members", [0, 2], ids=["alone", "before the tasks of an invalid group"])
def test_an_executor_that_is_being_preempted_gets_no_task_that_would_start_it_again(members: int) -> None:
    group = [replace(command_task(f"g{n}", ["true"], Resources.of(cpus="0.1", mem=32)), group="g") for n in range(2)]
    group = [group[0], replace(group[1], command=None)][:members]
    executor = replace(worker("e"), resources=Resources.of(cpus=2, mem=32), shutdown_grace_ms=60_000)

    send = Context.send

    def with_group(ctx: Context, to: Address, message: Message) -> None:
        if isinstance(message, Accept):  # a Framework would give the group a launch of its own
            message = replace(message, operations=(Launch((*message.operations[0].tasks, *group)),))
        send(ctx, to, message)

    class Reviver(Framework):
        """Has a small reservation, so it gets offers on the claimed agent."""

        roles = ("lab",)
        offer: Offer | None = None

        def on_offers(self, offers: Sequence[Offer]) -> None:
            if self.offer is None:
                self.accept(offers[0], [executor_task("t", executor, Resources.of(mem=1))], refuse_s=0)
                self.set_timer("late", 2)
            self.offer = offers[0]

        def on_timer(self, name: str) -> None:
            assert self.offer is not None
            late = executor_task("late", executor, self.offer.resources.reserved("lab"))
            with patch.object(Context, "send", autospec=True, side_effect=with_group):
                self.accept(self.offer, [late])

    sim = cluster(agents=1, resources="cpus:3;mem:1024;cpus(lab):0.1;mem(lab):32")
    set_teams(sim)
    sim.add_executor("e", Stubborn)
    reviver = sim.add_framework(Reviver, principal="eve")
    sim.until(lambda: running(reviver) == 1)
    set_quotas(sim, quota("web", "cpus:2"))
    submit(sim, 1, 1, "web", by="wendy", cpus=2)
    sim.run(3)

    late = [(one.state, one.message) for one in reviver.statuses if one.task_id == "late"]
    assert late == [(TaskState.DROPPED, "The task's executor is being preempted")]


def test_one_accept_repeats_only_so_much_of_the_frameworks_info(monkeypatch: pytest.MonkeyPatch) -> None:
    class Splitter(Actor):
        def on_start(self, ctx: Context) -> None:
            info = FrameworkInfo("x", roles=(Role("lab"),), labels={"long": "x" * 10_000})
            ctx.send(sim.masters[0].address, Subscribe(info))

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            if isinstance(message, Subscribed):
                self.id = message.framework_id
            elif isinstance(message, Offers) and not states:
                tasks = (command_task(f"t{n}", ["sleep", "9"], Resources.of(cpus=0.1, mem=32)) for n in range(5))
                ctx.send(sender, Accept(self.id, (message.offers[0].offer_id,), tuple(Launch((one,)) for one in tasks)))
            elif isinstance(message, Update):
                states[message.status.task_id] = message.status.state

    monkeypatch.setattr(launches, "MAX_REPEATED_BYTES", 25_000)
    sim, states = among_teams(1), dict[str, TaskState]()
    sim.world.add_host("lab", principal="eve").spawn("splitter", Splitter).start()
    sim.run(1)

    assert Counter(states.values()) == {TaskState.RUNNING: 3, TaskState.DROPPED: 2}


def test_an_agent_cuts_the_reason_of_a_failed_launch() -> None:
    sim = cluster(agents=1, runs=lambda _: Run(fails="fetch", text="x" * 1_000_000))
    one = submit(sim, 1, 1)
    sim.until(lambda: bool(one.statuses))

    assert len(one.statuses[0].message) == MAX_REASON_CHARS


@pytest.mark.parametrize("count", [MAX_EXECUTOR_STRINGS, MAX_EXECUTOR_STRINGS + 1])
def test_among_teams_an_executor_has_a_limited_number_of_arguments(count: int) -> None:
    executor = replace(worker("w"), command=Command(("w",) * count), resources=Resources.of(cpus=0.1, mem=32))
    info, task = FrameworkInfo("x", principal=Principal("eve")), executor_task("t", executor, Resources.of(mem=1))

    problem = among_teams(1).leader.cluster.access.launch_error(info, "lab", task)

    assert problem is None if count == MAX_EXECUTOR_STRINGS else "2001 arguments" in str(problem)
