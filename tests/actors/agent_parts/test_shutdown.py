"""An orderly stop of a host, in a simulated cluster: tasks get their grace, and nobody is blamed."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.protocol.messages.hosts import StopHost
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.judge.record import EndedBy, Process
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import rows
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow
STRICT: dict[str, Any] = {"retries": 0, "max_agent_losses": 1}


def running(sim: SimCluster) -> list[str]:
    return sorted(row["task_id"] for row in rows(sim, "tasks", state="RUNNING"))


def ledger(sim: SimCluster) -> list[Process]:
    assert sim.read_record is not None
    return sim.read_record().processes


def harm(sim: SimCluster) -> list[str]:
    return [row["cause"] for row in rows(sim, "events") if row["kind"] in ("task-failed", "task-lost")]


@pytest.mark.parametrize("are_masters_down", [False, True])
@pytest.mark.parametrize("keys", [{}, {"gang": True, "instances": 2, "cpus": 0.5}], ids=str)
def test_reboots_cost_nothing_and_a_service_keeps_its_capacity(keys: dict[str, Any], are_masters_down: bool) -> None:
    sim = hosts("cpus:2")
    web = service(0, "web", backoff="5m", backoff_max="5m", max_agent_losses=1)
    sim.play([web, batch(2, "train", 1_000, **STRICT, **keys), batch(5, "queue", 1_000, user="bo", instances=9)])
    sim.run(10)

    for number in range(2, 6):
        if are_masters_down:
            sim.masters[0].crash()
        sim.agents[0].reboot(down_s=8 if are_masters_down else 40)
        sim.run(5)
        sim.masters[0].start()
        sim.run(50)
        assert f"web.0.{number}" in running(sim)

    assert harm(sim) == []
    assert [row["name"] for row in rows(sim, "frameworks") if row.get("outcome")] == []
    assert {process.ended_by for process in ledger(sim)} == {EndedBy.SHUTDOWN, EndedBy.NOBODY}
    sim.check()


def test_the_leader_is_told_so_other_hosts_take_over_at_once() -> None:
    sim = hosts("cpus:2")
    sim.play([service(0, "web"), batch(0, "train", 1_000, **STRICT)])
    sim.run(5)
    sim.add_agent("cpus:2;mem:1024")
    sim.run(5)

    sim.agents[0].reboot(down_s=100)
    sim.run(3)

    assert running(sim) == ["t.0.1", "web.0.2"]
    assert any("being stopped in order" in row["cause"] for row in rows(sim, "events"))


@pytest.mark.parametrize("end_agent", [SimAgent.crash, SimAgent.stop])
def test_tasks_get_their_signals_although_the_agent_ends_during_the_stop(end_agent: Callable[[SimAgent], None]) -> None:
    sim = hosts("cpus:2")
    sim.play([service(0, "web", shutdown_delay=10, backoff="5m", backoff_max="5m")])
    sim.run(5)

    sim.agents[0].reboot(down_s=10)
    sim.run(1)
    end_agent(sim.agents[0])
    sim.run(30)

    assert [process.ended_by for process in ledger(sim)] == [EndedBy.SHUTDOWN, EndedBy.NOBODY]
    assert harm(sim) == []
    sim.check()


def test_tasks_that_lose_their_power_during_the_stop_are_not_blamed() -> None:
    sim = hosts("cpus:2")
    web = service(0, "web", backoff="5m", backoff_max="5m", shutdown_delay="30s")
    sim.play([web, service(0, "logs", every_host=True, cpus=0.1, backoff="5m", backoff_max="5m")])
    sim.run(5)

    sim.agents[0].host.post("agent", StopHost())
    sim.run(2)
    assert len(sim.agents[0].running()) == 2
    sim.agents[0].crash(machine=True)
    sim.run(2)
    sim.agents[0].start()
    sim.run(10)

    assert len(running(sim)) == 2
    assert harm(sim) == []

    # The mark of that stop does not excuse the next power cut.
    sim.agents[0].crash(machine=True)
    sim.agents[0].start()
    sim.run(10)
    assert len(harm(sim)) == 2


def test_sidecars_stop_after_their_task_and_every_host_services_last() -> None:
    sim = hosts("cpus:2")
    sidecar = {"name": "proxy", "command": ["sleep", "100000"]}
    web = service(0, "web", shutdown_delay="5s", sidecar=[sidecar])
    sim.play([web, service(0, "logs", every_host=True, cpus=0.1)])
    sim.run(5)

    sim.agents[0].reboot(down_s=100)
    sim.run(20)

    stopped = sorted(ledger(sim), key=lambda process: process.signalled_s)
    assert [process.task_id for process in stopped] == ["web.0.1", "web.0.1:proxy", "logs.0.1"]
    assert stopped[0].signalled_s >= 10
    assert harm(sim) == []


def test_a_mere_restart_of_the_agent_keeps_its_tasks() -> None:
    sim = hosts("cpus:2")
    sim.play([batch(0, "train", 1_000)])
    sim.run(5)

    sim.agents[0].stop()
    sim.run(2)
    sim.agents[0].start()
    sim.run(5)

    assert running(sim) == ["t.0"]
