"""What an agent refuses is avoided by the leader, for every scheduler, and costs the job nothing."""

from collections.abc import Iterator
from typing import Any

import pytest

from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.operations import RunTransfer, TransferReport
from mesos_actor.protocol.validation.network import port_taken_text
from mesos_actor.simulation.world.agent_ports import FakeTransfers
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.trainings import (
    await_start,
    cordon,
    first_host,
    has_all_of,
    other_host,
    spec,
    train,
)
from tests.features.jobs.job_cluster import instruct, outcome, rows, submit

pytestmark = pytest.mark.slow
SLEEP = {"name": "web", "command": ["sleep", "1000000"]}


def test_a_port_in_use_is_kept_from_every_job_for_a_while() -> None:
    tried: list[int] = []

    def runs(launch: LaunchContainer) -> Run:
        tried.append(port := int(launch.command.env["PORT_HTTP"]))
        return Run(fails="port", text=port_taken_text(port)) if len(tried) == 1 else Run(duration_us=None)

    sim = cluster(agents=1, resources="cpus:4;mem:1024;ports:[100-199]", runs=runs)
    for name, seconds in (("first", 3), ("second", 20), ("third", 3)):
        submit(sim, "service", SLEEP | {"name": name, "ports": ["http"]})
        sim.run(seconds)

    assert tried == [100, 101, 102, 100]


def refusals(sim: SimCluster) -> list[str]:
    return [row["text"] for row in rows(sim, "problems", kind="launches-refused")]


def test_a_training_waits_for_space_and_says_so() -> None:
    sim, job = train()
    cramped = other_host(sim)
    cramped.checkpoints.cramped_until_us = sim.world.now_us + 4_000_000_000
    cordon(sim, first_host(sim))
    instruct(sim, job, "requeue", tasks=["t.0"])
    sim.run(3_990)

    assert 60 < len(cramped.checkpoints.refusals) < 75
    assert ["its disk lacks the space" in text for text in refusals(sim)] == [True]
    assert any("its disk lacks the space" in row.get("text", "") for row in rows(sim, "why", framework_id=job))
    assert has_all_of(await_start(sim), sim.ledger()[0])
    sim.run(1)
    assert refusals(sim) == []


@pytest.mark.parametrize("keys", [{}, {"gang": True, "instances": 2}])
@pytest.mark.parametrize("cramped", [0, 1, 2])
def test_a_training_goes_to_the_hosts_with_space(keys: dict[str, Any], cramped: int) -> None:
    count = keys.get("instances", 1)
    sim, job = train(hosts=count + 3, **keys)
    used = {process.host for process in sim.ledger()}
    free = [agent for agent in sim.agents if agent.name not in used]
    for agent in sim.agents:
        if agent not in free:
            cordon(sim, agent)
    free[cramped].checkpoints.cramped_until_us = 1 << 60
    instruct(sim, job, "requeue", tasks=["t.0"])
    sim.until(lambda: len(sim.ledger()) == 2 * count, 20)

    assert len(free[cramped].checkpoints.refusals) <= count
    assert refusals(sim) == []


def test_nothing_is_preempted_on_a_host_that_refuses_the_job() -> None:
    sim = cluster(2, resources="cpus:4;mem:1024")
    job = submit(sim, "batch", spec() | {"priority": 1})
    await_start(sim, 1)
    cordon(sim, first_host(sim))
    other_host(sim).checkpoints.cramped_until_us = 1 << 60
    instruct(sim, job, "requeue", tasks=["t.0"])
    sim.run(70)

    submit(sim, "batch", {"name": "low", "preemptible": True, "task": [SLEEP | {"cpus": 4}]})
    sim.run(45)
    assert [process.task_id for process in sim.ledger() if process.end_s > sim.now_s] == ["web.0"]


def test_a_checkpoint_that_no_host_could_be_sent_fails_its_job_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = FakeTransfers.answers

    def refuse_to_send(port: FakeTransfers, message: Message) -> Iterator[Message]:
        if isinstance(message, RunTransfer) and message.move.is_source:
            return iter([TransferReport(message.move.move_id, error="a path is too deep", is_final=True)])
        return answers(port, message)

    monkeypatch.setattr(FakeTransfers, "answers", refuse_to_send)
    sim, job = train(hosts=3)
    cordon(sim, first_host(sim))
    instruct(sim, job, "requeue", tasks=["t.0"])
    first_host(sim).survivors.spoilt_us.append(sim.world.now_us)  # so the judge knows of the cause
    sim.run(5)

    assert job in sim.leader.cluster.removed
    assert "a path is too deep" in outcome(sim, job)
