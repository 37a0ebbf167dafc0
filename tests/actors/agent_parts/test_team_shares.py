"""What one team may use of an agent: queued tasks, starts of exec sessions, downloads and probes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import retained_data
from mesos_actor.actors.agent_parts import tasks as agent_tasks
from mesos_actor.actors.agent_parts.exec_sessions import EXEC, START_BURST
from mesos_actor.actors.framework import command_task, executor_task
from mesos_actor.features.jobs.specs.jobs import service_spec
from mesos_actor.features.mesos_api.agent.view import AgentView
from mesos_actor.isolation.pipeline.preparation import queue_of
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, Principal, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checks import StartCheck
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.discovery import Discovery, NamedPort
from mesos_actor.protocol.messages.exec_sessions import ReadExec, SpawnExec, StartExec
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import Command, FrameworkInfo, Status, TaskLimits
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.protocol.validation.team_limits import among_teams_error
from mesos_actor.testing import SimCluster
from tests.actors.agent_parts.test_tenants import SERVICE
from tests.features.jobs.job_cluster import submit
from tests.features.mesos_api.agent.http_scene import Owner
from tests.simulation.checks.test_starvation import among_teams
from tests.simulation.workloads import worker

SMALL = Resources.of(cpus=0.1, mem=32)


class Sender(Actor):
    """Sends its messages at once, and ignores the answers."""

    def __init__(self, to: Address, messages: Sequence[Message]) -> None:
        self.to, self.messages = to, messages

    def on_start(self, ctx: Context) -> None:
        for message in self.messages:
            ctx.send(self.to, message)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        return


@pytest.fixture
def send() -> Iterator[Any]:
    with patch.object(Context, "send", autospec=True, side_effect=Context.send) as spy:
        yield spy


def sent(send: Any, kind: type[Message]) -> list[Any]:
    return [call.args[2] for call in send.call_args_list if isinstance(call.args[2], kind)]


def launch(sim: SimCluster, principal: str, role: str, count: int) -> None:
    """Launch a long task of 10 kB, with `count` - 1 queued behind it."""
    tasks = [
        replace(command_task(f"{role}{n}", ["sleep", "99"], SMALL, env={"X": "x" * 10_000}), queued=n > 0)
        for n in range(count)
    ]
    owner = Owner(tasks)
    owner.roles = (role,)
    sim.add_framework(lambda: owner, principal=principal)
    sim.until(lambda: any(run.role == role and run.pid for run in sim.agents[0].actor.workload.runs()))


@pytest.mark.parametrize(("bound", "waiting"), [("max_tasks", 4), ("bytes", 3)])
def test_queued_tasks_count_towards_a_teams_bounds(bound: str, waiting: int, monkeypatch: pytest.MonkeyPatch) -> None:
    sim = among_teams(1)
    agent = sim.agents[0].actor
    if bound == "bytes":
        monkeypatch.setattr(retained_data, "MAX_TASK_BYTES", 25_000)
        monkeypatch.setattr(retained_data, "RECOUNT_US", 0)
    else:
        monkeypatch.setattr(agent.tasks, "_max_tasks", 10)
    launch(sim, "eve", "lab", 20)
    assert len(agent.queues.waiting) == waiting

    launch(sim, "ann", "ads", 1)
    sim.run(2)
    assert not agent.workload.queued_bytes


def test_a_teams_tasks_on_an_agent_are_limited_and_cost_others_no_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_tasks, "MAX_TASKS_PER_TEAM", 1)
    sim = among_teams(1)
    launch(sim, "eve", "lab", 2)
    launch(sim, "ann", "ads", 1)
    agent = sim.agents[0].actor
    assert not agent.queues.waiting and [run.role for run in agent.workload.runs()] == ["lab", "ads"]

    containers = [EXECUTOR_PRINCIPAL + name for name in agent.workload.containers]
    assert [agent.workload.access.home_of(name) for name in containers] == ["@lab", "@ads"]
    view = Mock(workload=agent.workload)
    assert len(AgentView.executors(view, Principal("ann"))) == view._row.call_count == 1


@pytest.mark.parametrize(("count", "is_refused"), [(100, False), (101, True)])
def test_a_teams_task_has_at_most_100_labels(count: int, is_refused: bool) -> None:
    task = replace(command_task("t", ["true"], SMALL), labels={str(number): "" for number in range(count)})
    problem = among_teams(1).leader.cluster.access.launch_error(
        FrameworkInfo("f", principal=Principal("eve")), "lab", task
    )

    assert ("101 labels" in (problem or "")) == is_refused == bool(problem)


@pytest.mark.parametrize("extra", [0, 1])
def test_a_teams_discovery_has_at_most_200_ports_and_labels(extra: int) -> None:
    label = (("key", "value"),)
    discovery = Discovery(ports=(NamedPort(80, labels=label * 9),) * 10, labels=label * (100 + extra))
    problem = among_teams_error(replace(command_task("t", ["true"], SMALL), discovery=discovery))

    assert ("201 ports and labels" in (problem or "")) == bool(extra) == bool(problem)


@pytest.mark.parametrize("field", [name for name in TaskLimits.__struct_fields__ if name.startswith("io_")])
def test_a_teams_container_has_no_limit_on_a_rate_of_its_disk(field: str) -> None:
    limits = replace(TaskLimits(), **{field: 2})
    tasks = (
        replace(command_task("t", ["true"], SMALL), limits=limits),
        executor_task("t", replace(worker("e"), limits=limits), SMALL),
    )

    assert ["leave it out" in (among_teams_error(task) or "") for task in tasks] == [field != "io_weight"] * 2


@pytest.mark.parametrize("argv", [["x"] * 40_000, ["x" * 100_000] * 12])
def test_a_teams_large_command_needs_memory(argv: list[str]) -> None:
    small, large = (among_teams_error(command_task("t", argv, Resources.of(cpus=1, mem=mem))) for mem in (32, 48))

    assert ("MiB of 'mem'" in str(small), large) == (True, None)


@pytest.mark.parametrize("is_revocable", [False, True])
def test_a_team_pins_no_revocable_cpus(is_revocable: bool) -> None:
    size = Resources.of(cpus=1, mem=32)
    task = command_task("t", ["true"], size.as_revocable() if is_revocable else size)

    assert ("revocable" in (among_teams_error(replace(task, limits=TaskLimits(pinned_cpus=1))) or "")) == is_revocable


def test_more_keys_give_a_team_no_more_downloads_or_probes(send: Any) -> None:
    sim = among_teams(1)
    for principal, role in (("eve", "lab"), ("mallory", "lab"), ("ann", "ads")):
        submit(sim, "service", service_spec(SERVICE | {"name": principal, "role": role}), principal)
    sim.run(5)

    assert sorted(map(queue_of, sent(send, LaunchContainer))) == ["@ads", "@lab", "@lab"]
    assert sorted(one.launch.tenant for one in sent(send, StartCheck)) == ["@ads", "@lab", "@lab"]


def test_a_teams_sessions_start_at_intervals_after_a_burst_and_delay_no_other_teams(send: Any) -> None:
    sim = among_teams(1)
    sim.run(1)
    address = sim.leader.cluster.agents[sim.agents[0].agent_id].info.address
    launch(sim, "eve", "lab", 1)
    launch(sim, "ann", "ads", 1)
    for principal, role, count in (("eve", "lab", START_BURST + 5), ("ann", "ads", 1)):
        (run,) = (one for one in sim.agents[0].actor.workload.runs() if one.role == role)
        starts = [StartExec(OperationId("s"), f"{role}{n}", run.container_id, Command(("cat",))) for n in range(count)]
        messages = [*starts, ReadExec(OperationId("r"), starts[-1].session, 0)]
        sim.world.add_host(f"{role}-client", principal=principal).spawn(
            "client", partial(Sender, address, messages)
        ).start()
    sim.run(0.15)
    assert sorted(one.session[:3] for one in sent(send, SpawnExec)) == ["ads"] + ["lab"] * START_BURST

    sim.run(1)
    last = f"lab{START_BURST + 4}"
    to_port = [call.args[2] for call in send.call_args_list if call.args[1] == EXEC]
    assert [type(one) for one in to_port if one.session == last][:2] == [SpawnExec, ReadExec]


def test_after_a_registration_the_team_with_fewer_pending_updates_goes_first(send: Any) -> None:
    sim = among_teams(1)
    owners = [Owner([command_task(f"t{n}", ["sleep", "2"], SMALL) for n in range(count)]) for count in (3, 1)]
    for owner, (role, principal) in zip(owners, (("lab", "eve"), ("ads", "ann")), strict=True):
        owner.roles = (role,)
        sim.add_framework(lambda owner=owner: owner, principal=principal)  # type: ignore[misc]
        sim.run(0.5)
    sim.faults.crash("master-0", at_s=sim.now_s + 0.1, restart_after_s=4)
    sim.run(3)
    send.reset_mock()
    sim.until(lambda: sim.agents[0].actor.registration.connected)

    lab, ads = (owner.framework_id for owner in owners)
    assert [update.framework_id for update in sent(send, Update)][:4] == [ads, lab, lab, lab]


def test_empty_labels_count_in_the_size_of_updates() -> None:
    def update(framework_id: str, **fields: Any) -> Update:
        return Update(FrameworkId(framework_id), Status(TaskId("t"), TaskState.RUNNING, Source.EXECUTOR, **fields))

    labelled, plain = update("lab", labels=(("", ""),) * 100), update("ads", data=bytes(1_000))
    teams = {FrameworkId(name): name for name in ("lab", "ads")}

    assert retained_data.smallest_team_first([labelled, plain], teams) == [plain, labelled]
