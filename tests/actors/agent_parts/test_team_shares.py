"""What one team may use of an agent: queued tasks, starts of exec sessions, downloads and probes."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts import tasks as agent_tasks
from mesos_actor.actors.framework import command_task
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.mesos_api.agent.view import AgentView
from mesos_actor.isolation.pipeline.preparation import queue_of
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer, StartCheck
from mesos_actor.testing import SimCluster
from tests.actors.agent_parts.team_senders import SMALL
from tests.actors.agent_parts.tenant_samples import SERVICE
from tests.features.jobs.job_cluster import submit
from tests.features.mesos_api.agent.http_scene import Owner
from tests.simulation.cluster.competing_teams import among_teams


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


@pytest.mark.parametrize(("bound", "waiting"), [("max_tasks", 4), ("bytes", 2)])
def test_queued_tasks_count_towards_a_teams_bounds(bound: str, waiting: int, monkeypatch: pytest.MonkeyPatch) -> None:
    sim = among_teams(1)
    agent = sim.agents[0].actor
    if bound == "bytes":
        monkeypatch.setattr(agent_tasks, "MAX_TASK_BYTES", 25_000)
    else:
        monkeypatch.setattr(agent.tasks, "_max_tasks", 10)
    launch(sim, "eve", "lab", 20)
    assert len(agent.queues.waiting) == waiting

    sim.run(2)
    launch(sim, "ann", "ads", 1)
    assert 20_000 < agent.workload.task_bytes < 25_000


def test_a_teams_tasks_on_an_agent_cost_others_no_rows() -> None:
    sim = among_teams(1)
    launch(sim, "eve", "lab", 1)
    launch(sim, "ann", "ads", 1)
    view = Mock(workload=sim.agents[0].actor.workload)
    assert len(AgentView.executors(view, Principal("ann"))) == view._row.call_count == 1


def test_more_keys_give_a_team_no_more_downloads_or_probes(send: Any) -> None:
    sim = among_teams(1)
    for principal, role in (("eve", "lab"), ("mallory", "lab"), ("ann", "ads")):
        submit(sim, "service", service_spec(SERVICE | {"name": principal, "role": role}), principal)
    sim.run(5)

    assert sorted(map(queue_of, sent(send, LaunchContainer))) == ["@ads", "@lab", "@lab"]
    assert sorted(one.launch.tenant for one in sent(send, StartCheck)) == ["@ads", "@lab", "@lab"]
