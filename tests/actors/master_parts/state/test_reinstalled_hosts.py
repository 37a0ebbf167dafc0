"""A host that is installed anew keeps its cordon and is listed once. No agent is removed for its name."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain, UncordonAgent
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.testing import SimCluster
from tests.actors.master_parts.problems.listing import rows
from tests.features.jobs.job_cluster import ask
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow


def install(sim: SimCluster, work_dir: str = "/var/lib/agent") -> SimAgent:
    """Add an agent of the host h7, at an address of its own."""
    agent = sim.add_agent("cpus:4;mem:1024;disk:1024", settings={"hostname": "h7"})
    agent.crash()
    agent.settings = replace(agent.settings, location=replace(agent.settings.location, path=work_dir))
    agent.start()
    sim.run(3)
    return agent


def cordon(sim: SimCluster, agent: SimAgent, drain: Drain | None = None) -> None:
    ask(sim, CordonAgent(OperationId("c"), agent.agent_id, "bad memory", drain), "cluster")


@pytest.mark.parametrize("away_s", [1, 700], ids=["disconnected", "unreachable"])
@pytest.mark.parametrize("drain", [None, Drain()], ids=["cordon", "drain"])
def test_a_reinstalled_host_is_cordoned_and_listed_once(away_s: int, drain: Drain | None) -> None:
    sim = hosts()
    former = install(sim)
    cordon(sim, former, drain)
    former.crash(machine=True)
    sim.run(away_s)

    successor = install(sim)
    sim.play([batch(0, "work", 1)])
    sim.run(10)

    (row,) = rows(sim, "agents")
    assert row["agent_id"] == successor.agent_id
    assert row["mode"] == "cordoned"
    assert row["cordon"]["reason"] == "bad memory"
    assert sim.ledger() == []
    assert not [row for row in rows(sim, "problems") if row["kind"].startswith("agent-")]


def test_a_cordon_that_was_lifted_is_not_inherited() -> None:
    sim = hosts()
    former = install(sim)
    cordon(sim, former)
    ask(sim, UncordonAgent(OperationId("u"), former.agent_id), "cluster")
    former.crash(machine=True)

    install(sim)
    sim.play([batch(0, "work", 1)])
    sim.run(10)

    assert len(sim.ledger()) == 1


@pytest.mark.parametrize("away_s", [1, 700], ids=["disconnected", "unreachable"])
@pytest.mark.parametrize("has_task", [False, True])
def test_a_superseded_agent_may_return_with_its_work(away_s: int, has_task: bool) -> None:
    sim = hosts()
    former = install(sim)
    if has_task:
        sim.play([service(0, "db", at_most_one=True, instances=1)])
        sim.run(5)
    cordon(sim, former)
    former.crash()
    sim.run(away_s)

    successor = install(sim)
    sim.run(15)
    remedies = [row["remedy"] for row in rows(sim, "problems") if row["kind"].startswith("agent-")]
    assert ["mount the disk" in remedy for remedy in remedies] == [True] * has_task

    successor.crash(machine=True)
    former.start()
    sim.run(15)
    assert [(row["agent_id"], row["state"]) for row in rows(sim, "agents")] == [(former.agent_id, "active")]
    assert len(former.running()) == len(sim.ledger()) == has_task


@pytest.mark.parametrize("why", ["connected", "other directory", "other machine", "volume"])
def test_an_agent_that_is_another_or_holds_data_is_listed(why: str) -> None:
    sim = hosts()
    former = install(sim)
    if why == "volume":
        sim.play([service(0, "db", volume=[{"name": "data", "size": "1MiB"}], instances=1)])
        sim.run(5)
        assert former.volumes
    if why != "other machine":
        cordon(sim, former, Drain(force=True))
        sim.run(10)
    if why != "connected":
        former.stop()

    install(sim, "/other" if why == "other directory" else "/var/lib/agent")
    sim.run(15)

    assert [row["state"] != "gone" for row in rows(sim, "agents")] == [True, True]


def test_a_removal_is_not_inherited() -> None:
    sim = hosts()
    cordon(sim, install(sim), Drain(mark_gone=True))
    sim.run(5)

    install(sim)

    assert [row["mode"] for row in rows(sim, "agents")] == [""]
