"""An idle task is warned and then ended; a task that is used, or cannot be measured, stays."""

from typing import Any

import pytest

from mesos_actor.actors.agent_parts import idle_limits
from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.exec_sessions import ControlExec, ExecResult, ReadExec, StartExec, WriteExec
from mesos_actor.protocol.messages.quotas import TimeLimit, UpdateTimeLimit
from mesos_actor.protocol.messages.values import Command
from mesos_actor.testing import SimCluster
from tests.actors.agent_parts.gpu_hosts import add_gpu_host, reading
from tests.features.jobs.job_cluster import ask, rows
from tests.simulation.judge.scenes import batch, hosts, problems, promises_broken_in, service

pytestmark = pytest.mark.slow

IDLE = ["sim-task", "1000", "0", "idles"]


def notebook(sim: SimCluster, **keys: Any) -> SimCluster:
    sim.play([batch(0, "notebook", 0, **{"command": IDLE, "idle_limit": "80s"} | keys)])
    return sim


def task(sim: SimCluster) -> Any:
    return next(row for row in rows(sim, "tasks") if ":" not in row["task_id"])


def test_an_idle_task_is_warned_and_its_end_says_why() -> None:
    sim = notebook(hosts("cpus:1"))
    sim.run(90)
    assert task(sim)["message"] == "Idle, and will be ended 20s after this warning unless it is used"
    assert "task-idle" in problems(sim)

    sim.run(20)
    assert "Ended at its idle limit" in sim.read_record().jobs[0].outcome
    assert "task-idle" not in problems(sim)


@pytest.mark.parametrize(
    "keys", [{"command": ["sleep", "1000"]}, {"sidecar": [{"name": "busy", "command": ["sleep", "1000"]}]}]
)
def test_a_task_that_computes_stays(keys: dict[str, Any]) -> None:
    sim = notebook(hosts("cpus:2"), **keys)
    sim.run(150)

    assert task(sim)["state"] == "RUNNING"
    assert task(sim)["message"] == ""


@pytest.mark.parametrize(("busy_percent", "message"), [(60, ""), (None, idle_limits.UNMEASURED)])
def test_a_gpu_must_be_measured_as_idle_for_the_whole_limit(busy_percent: int | None, message: str) -> None:
    sim = hosts()
    agent = add_gpu_host(sim, reading(busy_percent))
    notebook(sim, gpus=1).run(150)
    assert task(sim)["state"] == "RUNNING"
    assert task(sim)["message"] == message

    agent.health.readings = reading(0)
    sim.run(74)
    assert agent.running()
    sim.run(40)
    assert not agent.running()


@pytest.mark.parametrize("has_traffic", [True, False])
def test_only_a_session_with_traffic_keeps_a_task(has_traffic: bool) -> None:
    sim = notebook(hosts("cpus:1"))
    sim.run(80)
    (agent,) = sim.agents
    name = OperationId("o")

    agent.host.post("agent", StartExec(name, "s", ContainerId(agent.running()[0]), Command(("cat",), input=True)))
    sim.run(20)
    assert task(sim)["state"] == "RUNNING", "the warning is withdrawn"
    assert task(sim)["message"] == "", "the warning is withdrawn"

    for offset in range(6):
        agent.host.post("agent", WriteExec(name, "s", offset, b"x") if has_traffic else ReadExec(name, "s", 0))
        sim.run(20)
    assert bool(agent.running()) == has_traffic


@pytest.mark.parametrize("question", [ReadExec(OperationId("q"), "s", 0), ControlExec(OperationId("q"), "s")])
def test_a_client_that_asks_after_its_sessions_end_learns_of_the_idle_limit(question: ReadExec | ControlExec) -> None:
    sim = notebook(hosts("cpus:1"), command=[*IDLE, "ignores-term"], idle_limit="10s", kill_grace=20)
    sim.run(3)
    (agent,) = sim.agents
    name = OperationId("o")
    agent.host.post("agent", StartExec(name, "s", ContainerId(agent.running()[0]), Command(("cat",), input=True)))
    sim.run(60)  # the task is ended first, and then the silent client's session
    results: list[Any] = []
    sim.world.listen(ExecResult, lambda _host, result: results.append(result))

    agent.host.post("agent", question)
    sim.run(1)

    assert "Ended at its idle limit" in results[-1].notice


def test_a_restarted_agent_counts_anew_but_remembers_why_it_kills() -> None:
    sim = notebook(hosts("cpus:1"), command=[*IDLE, "ignores-term"], kill_grace=60)
    (agent,) = sim.agents
    sim.run(85)
    agent.crash()
    sim.run(1)
    agent.start()
    sim.run(50)
    assert task(sim)["state"] == "RUNNING"
    assert task(sim)["message"] == ""

    sim.run(60)
    assert task(sim)["state"] == "KILLING"
    agent.crash()
    sim.run(1)
    agent.start()
    sim.run(70)
    assert "Ended at its idle limit" in sim.read_record().jobs[0].outcome


def test_a_roles_default_spares_services_gangs_and_tasks_with_their_own_limit() -> None:
    sim = hosts("cpus:8")
    sim.run(2)
    ask(sim, UpdateTimeLimit(OperationId("t"), TimeLimit("role", "lab", idle_ms=20_000)), "cluster")
    sim.play(
        [
            batch(0, "forgotten", 0, command=IDLE, role="lab/vision"),
            batch(0, "patient", 0, command=IDLE, role="lab", idle_limit="1h"),
            batch(0, "gang", 0, command=IDLE, role="lab", gang=True, instances=2),
            batch(0, "other", 0, command=IDLE, role="web"),
            service(0, "server", command=IDLE, role="lab"),
        ]
    )
    sim.run(60)

    assert [job.name for job in sim.read_record().jobs if job.outcome] == ["forgotten"]
    assert len(sim.ledger()) == 6
    assert len(sim.agents[0].running()) == 5


def test_a_roles_default_spares_a_driver_that_waits_for_its_workers() -> None:
    sim = hosts("cpus:4")
    sim.run(2)
    ask(sim, UpdateTimeLimit(OperationId("t"), TimeLimit("role", "lab", idle_ms=20_000)), "cluster")
    workers = {"name": "workers", "command": ["sleep", "1000"], "mem": 32}
    sim.play([batch(0, "driver", 0, command=IDLE, role="lab", service=[workers])])
    sim.run(60)

    assert len(sim.ledger()) == 2
    assert len(sim.agents[0].running()) == 2


def test_a_roles_default_spares_a_task_that_can_submit_jobs_unless_it_holds_a_gpu() -> None:
    sim = hosts("cpus:4")
    add_gpu_host(sim, reading(0))
    sim.run(2)
    ask(sim, UpdateTimeLimit(OperationId("t"), TimeLimit("role", "lab", idle_ms=20_000)), "cluster")
    sim.play(
        [
            batch(0, "workflow", 0, command=IDLE, role="lab", credential=True),
            batch(0, "with-gpu", 0, command=IDLE, role="lab", credential=True, gpus=1),
            batch(0, "own-limit", 0, command=IDLE, role="lab", credential=True, idle_limit="20s"),
        ]
    )
    sim.run(120)

    ended = {job.name for job in sim.read_record().jobs if "idle limit" in job.outcome}
    assert ended == {"with-gpu", "own-limit"}
    assert [row["state"] for row in rows(sim, "tasks")].count("RUNNING") == 1


@pytest.mark.parametrize(
    ("is_quiet", "command", "promise"), [(True, ["sleep", "1000"], "kills-have-causes"), (False, IDLE, "limits-hold")]
)
def test_the_judge_notices_a_wrong_verdict(
    is_quiet: bool, command: list[str], promise: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(idle_limits, "_was_quiet", lambda *_: is_quiet)

    assert promise in promises_broken_in(lambda: notebook(hosts("cpus:1"), command=command), for_s=200)
