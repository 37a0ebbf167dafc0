"""One team tries to take what no quota counts, and to learn of another from `why`."""

import json
import sys
from collections.abc import Sequence
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import recovery
from mesos_actor.actors.agent_parts.workload import acknowledged_streams
from mesos_actor.actors.framework import Framework, command_task, executor_task
from mesos_actor.actors.master_parts import operators, term_metrics
from mesos_actor.actors.master_parts.access import principal_limits
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, Role, TaskId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_REASON_CHARS
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.scheduler import Accept, Refused, Subscribe, Subscribed
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo, Launch, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import reserve
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.scheduling.quotas import quota
from tests.protocol.access_rules import rule
from tests.simulation.checks.sharing_scene import Stubborn, preempted, running, set_quotas, submit
from tests.simulation.cluster.competing_teams import among_teams, set_teams
from tests.simulation.cluster.team_scene import ID, ask
from tests.simulation.cluster.unruly_schedulers import Deaf, Talkative, why
from tests.simulation.workloads import One, worker


@pytest.mark.parametrize("reason", ["taken", "reserved", "quota", "planned"])
def test_why_names_no_other_team(reason: str) -> None:
    sim = among_teams(1)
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
    assert reason == "planned" or "ads" in whole[1]["text"]
    assert "ads" not in json.dumps(own)


def test_the_roles_of_a_teams_frameworks_are_bounded_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(principal_limits, "MAX_EXTRA_ITEMS", 30)
    monkeypatch.setattr(principal_limits, "FREE_ITEMS", 10)
    sim = among_teams(1)

    def subscribe(principal: str, team: str, count: int, name: str, framework_id: Any = "") -> Any:
        roles = tuple(Role(f"{team}/{number}") for number in range(count))
        info = FrameworkInfo("many", roles=roles, failover_timeout_ms=60_000)
        return ask(sim, principal, Subscribe(info, framework_id, operation_id=OperationId(name)))

    first, small = subscribe("eve", "lab", 20, "a"), subscribe("mallory", "lab", 5, "b")
    assert subscribe("eve", "lab", 20, "a").framework_id == first.framework_id
    assert "12 levels of roles" in subscribe("mallory", "lab", 6, "c").text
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

    monkeypatch.setattr(principal_limits, "MAX_EXTRA_DEMAND_BYTES", 4_000)
    sim = among_teams(1)
    for name, role in (("eve", "lab"), ("mallory", "lab"), ("ann", "ads")):
        sim.add_framework(partial(Wanting, role), principal=name)
        sim.run(1)

    assert [len(one.demands) for one in sim.leader.cluster.frameworks.values()] == [1, 0, 1]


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


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["tasks.MAX_TASK_BYTES", "update_streams.MAX_TOTAL_BYTES"])
def test_an_agent_keeps_a_bounded_amount_of_unacknowledged_data(monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    kind = limit.partition(".")[2]
    assert ended_tasks(among_teams(1), kind, "eve", "lab") > 3
    monkeypatch.setattr(f"mesos_actor.actors.agent_parts.{limit}", 25_000)
    assert ended_tasks(among_teams(1), kind, "eve", "lab") == 3


def test_an_agent_counts_the_memory_of_short_strings_and_not_their_length() -> None:
    sim = among_teams(1)
    sim.run(5)
    workload = sim.agents[0].actor.workload
    task = command_task("t", ["true", *map(str, range(1_000))], Resources.of(cpus=1, mem=32))
    assert task.command is not None

    workload.count_task(FrameworkId("f"), task.task_id, workload.size_bytes(task))

    assert workload.task_bytes > sum(map(sys.getsizeof, task.command.argv))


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


def test_an_agent_cuts_the_reason_of_a_failed_launch() -> None:
    sim = cluster(agents=1, runs=lambda _: Run(fails="fetch", text="x" * 1_000_000))
    one = submit(sim, 1, 1)
    sim.until(lambda: bool(one.statuses))

    assert len(one.statuses[0].message) == MAX_REASON_CHARS


def test_a_gang_is_still_one_after_its_owner_has_lost_and_regained_the_role() -> None:
    sim = among_teams(0)
    gang = submit(sim, 2, 999, "lab", by="eve", cpus=2, gang=True)
    sim.run(0.1)
    for member in ("mallory", "eve"):
        rules = (rule("@lab", members=member, roles="lab", users=":agent"),)
        sim.clients.ask(partial(ChangeAccess, rules=rules))
        sim.run(0.5)
    for _ in range(3):
        sim.add_agent("cpus:3;mem:1024")

    sim.until(lambda: running(gang) == 2, 5)


def test_a_framework_gets_and_preempts_nothing_in_a_role_that_its_owner_has_lost() -> None:
    sim, later = among_teams(0), (rule("@lab", members="mallory", roles="lab", users=":agent"),)
    old = submit(sim, 1, 999, "lab", 9, "eve", cpus=2)
    sim.run(0.1)
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, later))
    sim.until(lambda: not sim.leader.cluster.access.may_use_role("eve", "lab"))
    sim.add_agent("cpus:4;mem:1024")
    team = submit(sim, 1, 999, "lab", by="mallory", cpus=3)
    sim.run(2)

    assert running(team) == 1
    assert preempted(team) == 0
    assert list(old.statuses) == []
    assert "may not use the role 'lab'" in why(sim, "cluster", "eve")[0]["text"]
