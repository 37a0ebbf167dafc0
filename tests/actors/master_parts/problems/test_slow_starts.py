"""A start that hangs is a problem of its job, which names the host and the path."""

import json
from typing import Any

from mesos_actor.protocol.ids import ContainerId, OperationId, TaskId
from mesos_actor.protocol.messages.agents import Pong, SlowStart
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.containers import LaunchContainer, ReportSlowStarts, SlowContainer
from mesos_actor.protocol.task_state import TaskState
from tests.actors.agent_bench import M1, SETTINGS, Bench, command, only, registered, run
from tests.actors.master_world import World

CAUSE = "/nfs/alice does not answer"


def hanging(world: World) -> list[Any]:
    world.deliver("peer:x/client", Query(OperationId("q"), "problems", {"kind": "start-hangs"}))
    return [json.loads(row) for row in world.one("peer:x/client", QueryResult).rows]


def test_the_agent_tells_the_leader_of_its_own_tasks_whenever_the_report_changes() -> None:
    bench = Bench(SETTINGS)
    bench.tell(M1, registered())
    launch = only(LaunchContainer, bench.tell(M1, run(command("t"))))
    containers = (SlowContainer(launch.container_id, CAUSE, 5), SlowContainer(ContainerId("gone"), CAUSE, 1))

    pong = only(Pong, bench.port(ReportSlowStarts("launcher", containers)))
    assert pong.slow_starts == (SlowStart(launch.framework_id, (TaskId("t"),), CAUSE, 5),)
    assert only(Pong, bench.port(ReportSlowStarts("docker", ()))).slow_starts == pong.slow_starts
    assert only(Pong, bench.port(ReportSlowStarts("launcher", ()))).slow_starts == ()


def test_the_problem_lasts_until_the_task_starts() -> None:
    world = World()
    framework_id, agent_id = world.run("t")
    starts = (SlowStart(framework_id, (TaskId("t"),), CAUSE, 5),)

    world.deliver("tcp://b:1/agent", Pong(world.agent("b"), slow_starts=starts))
    assert hanging(world) == []

    world.deliver("tcp://a:1/agent", Pong(agent_id, slow_starts=starts))
    [problem] = hanging(world)
    assert problem["title"] == "1 task of f cannot start"
    assert problem["text"] == f"On a, {CAUSE}."

    world.update(framework_id, agent_id, TaskState.RUNNING)
    assert hanging(world) == []
