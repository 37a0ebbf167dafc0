"""Exec sessions of a team: whose limit they count against, how they end, and input that overtakes itself."""

import random
from typing import Any

import pytest

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import exec_sessions
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.exec_sessions import (
    BATCH_BYTES,
    MAX_WRITES,
    ControlExec,
    ExecResult,
    ReadExec,
    StartExec,
    WriteExec,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.testing import cluster
from tests.protocol.access_rules import rule
from tests.simulation.cluster.team_scene import ID, ask, task_of, teams


class Scene:
    """Alice has the session `s`, which echoes its input."""

    def __init__(self) -> None:
        self.sim = teams()
        self.task = task_of(self.sim, "ads")
        self.agent = self.sim.leader.cluster.agents[self.task.agent_id].address
        self.start("alice", "s")

    def ask(self, message: Message, principal: str = "alice") -> Any:
        return ask(self.sim, principal, message, self.agent)

    def start(self, principal: str, name: str) -> Any:
        command = Command(("cat",), input=True)
        return self.ask(StartExec(ID, name, self.task.container_id, command, keeps_detached=True), principal)

    def write_at_once(self, offsets: list[int]) -> list[ExecResult]:
        answers = []
        agent = self.agent

        class Writer(Actor):
            def on_start(self, ctx: Context) -> None:
                for offset in offsets:
                    ctx.send(agent, WriteExec(OperationId(str(offset)), "s", offset, bytes([offset])))

            def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
                assert isinstance(message, ExecResult)
                answers.append(message)

        self.sim.world.add_host("writer", principal="alice").spawn("writer", Writer).start()
        self.sim.run(1)
        return answers


def test_sessions_count_by_person_and_then_by_team(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exec_sessions, "MAX_SESSIONS_PER_PRINCIPAL", 2)
    monkeypatch.setattr(exec_sessions, "MAX_SESSIONS_PER_TEAM", 3)
    scene = Scene()
    assert ask(scene.sim, "cluster", ChangeAccess(ID, (rule("bob", rights="exec"),))).ok
    scene.sim.run(0.1)

    assert not scene.start("alice", "first").error  # the task has paid for `s`
    assert not scene.start("alice", "second").error
    assert scene.start("alice", "third").text.startswith("user 'alice' has 2 sessions")
    assert not scene.start("bob", "his").error
    assert scene.start("bob", "more").text.startswith("the team has 3 sessions")

    assert scene.ask(ControlExec(ID, "first", hang_up=True), "bob").reason == "unauthorized"
    scene.ask(ControlExec(ID, "first", hang_up=True))
    assert not scene.start("bob", "more").error


@pytest.mark.parametrize("seed", range(3))
def test_every_write_in_flight_is_answered_and_takes_effect_once_and_in_order(seed: int) -> None:
    scene = Scene()
    offsets = random.Random(seed).sample(2 * list(range(MAX_WRITES)), 2 * MAX_WRITES)

    answers = scene.write_at_once(offsets)

    assert {int(answer.operation_id) for answer in answers} == set(offsets)
    assert scene.ask(ReadExec(ID, "s", 0)).data == bytes(range(MAX_WRITES))


def test_a_session_holds_no_more_than_its_windows() -> None:
    scene = Scene()

    assert scene.ask(ReadExec(ID, "s", 0, BATCH_BYTES + 1)).reason == "invalid"
    answers = scene.write_at_once(list(range(1, MAX_WRITES + 2)))
    assert {answer.error for answer in answers} == {f"at most {MAX_WRITES} writes may wait for their answers"}


@pytest.mark.parametrize("is_stopped", [False, True])
def test_no_status_counts_as_the_commands_own_after_its_tasks_stop_signal(is_stopped: bool) -> None:
    scene = Scene()
    if is_stopped:
        assert ask(scene.sim, "olga", KillByOperator(ID, scene.task.task_id, scene.task.framework_id)).ok
        scene.sim.run(1)

    scene.ask(WriteExec(ID, "s", 0))  # the command exits with 0
    end = scene.ask(ReadExec(ID, "s", 0))

    assert end.wait_status == (None if is_stopped else 0)
    assert end.error.endswith("was killed by olga") == is_stopped


def test_a_repeated_start_never_runs_the_command_twice() -> None:
    scene = Scene()
    repeat = StartExec(ID, "s", scene.task.container_id, Command(("cat",), input=True), is_repeat=True)
    assert not scene.ask(repeat).error

    (agent,) = (agent for agent in scene.sim.agents if scene.agent.startswith(agent.host.node))
    agent.crash()
    agent.start()
    scene.sim.run(3)
    assert "may or may not have run" in scene.ask(repeat).text

    scene.sim.run(30)  # only a start that was lost on its way is still repeated now
    assert not scene.ask(repeat).error


def test_a_client_that_returns_after_its_session_has_timed_out_gets_an_error() -> None:
    scene = Scene()
    scene.sim.run(31)

    assert "was silent for 30 s" in scene.ask(ReadExec(ID, "s", 0)).error


@pytest.mark.parametrize(("tasks", "cpus", "of_host", "admitted"), [(6, 0.1, 99, 6), (2, 3, 99, 6), (6, 0.1, 8, 4)])
def test_sessions_grow_with_the_tasks_and_their_cpus_up_to_a_teams_part_of_the_host(
    tasks: int, cpus: float, of_host: int, admitted: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exec_sessions, "MAX_SESSIONS_PER_PRINCIPAL", 0)
    monkeypatch.setattr(exec_sessions, "MAX_PAID_SESSIONS", of_host)
    sim = cluster(agents=1, resources="cpus:8;mem:4096")
    group = {"name": "t", "command": ["sleep", "900"], "instances": tasks, "cpus": cpus, "mem": 32}
    sim.add_framework(lambda: Batch(batch_spec({"name": "boxes", "task": [group]})), principal="alice")
    sim.until(lambda: len(sim.agents[0].running()) == tasks)
    sim.run(1)
    (agent,) = sim.leader.cluster.agents.values()
    (job,) = sim.leader.cluster.frameworks.values()

    starts = [
        StartExec(ID, f"{task_id}-{number}", task.container_id, Command(("cat",), input=True))
        for task_id, task in job.tasks.items()
        for number in range(4)
    ]

    assert sum(isinstance(ask(sim, "alice", start, agent.address), ExecResult) for start in starts) == admitted
