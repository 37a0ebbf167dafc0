"""A sick host says so and takes no new work, and a GPU that has gone costs nobody a retry."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.agent_parts.health import lost_resources, with_gpus
from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.health import ENGINE, FIREWALL
from mesos_actor.protocol.messages.hosts import CordonAgent, UncordonAgent
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.world.commands import Run, run_of
from mesos_actor.testing import SimCluster, workload
from tests.actors.master_parts.problems.listing import rows, titles
from tests.features.jobs.job_cluster import ask
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow


def outcomes(sim: SimCluster) -> dict[str, str]:
    return {job.name: job.outcome for job in sim.read_record().jobs}


def restart(sim: SimCluster, agent: SimAgent, resources: str = "") -> None:
    agent.crash()
    if resources:
        agent.settings = replace(agent.settings, resources=Resources.parse(resources))
    agent.start()
    sim.run(3)


def uncordon(sim: SimCluster) -> None:
    ask(sim, UncordonAgent(OperationId(f"u{sim.now_s}"), sim.agents[0].agent_id), "cluster")
    sim.run(3)


# -- the operator's check


@pytest.mark.parametrize(("hangs", "words"), [(False, "scratch disk is missing"), (True, "has not ended within")])
def test_a_host_takes_work_only_while_its_check_passes(hangs: bool, words: str) -> None:
    sim = hosts()
    sim.add_agent(
        settings={"health_check_interval_ms": 10_000, "health_check_timeout_ms": 5_000}, has_health_check=True
    )
    sickness = workload.FallSick(10 * SECOND_US, 0, 90 * SECOND_US, hangs)
    sim.play([batch(0, "early", 60), sickness, batch(30, "late", 1)])
    sim.run(50)

    (problem,) = (row for row in rows(sim, "problems") if row["kind"] == "agent-health-check")
    assert words in problem["text"]
    restart(sim, sim.agents[0])  # a new process knows of no failure, and offers nothing before its first check
    sim.run(80)

    early, late = sim.ledger()
    assert early.has_succeeded and 100 < late.start_s < 120
    assert titles(sim) == []


# -- fewer resources


@pytest.mark.parametrize(
    ("now", "lost"),
    [
        ("cpus:8;mem:1000;gpus:4;disk:500", []),
        ("cpus:16;mem:980;gpus:4;disk:100;tapes:1", []),
        ("cpus:8;mem:500;gpus:4", ["mem 500 MiB instead of 1000 MiB"]),
        ("cpus:7;mem:1000", ["cpus 7 instead of 8", "gpus 0 instead of 4"]),
    ],
)
def test_what_counts_as_fewer_resources(now: str, lost: list[str]) -> None:
    assert sorted(lost_resources(Resources.parse("cpus:8;mem:1000;gpus:4;disk:500"), Resources.parse(now))) == lost


@pytest.mark.parametrize("is_repaired", [False, True])
def test_a_host_that_comes_back_with_less_rests_until_it_is_repaired_or_accepted(is_repaired: bool) -> None:
    sim = hosts()
    agent = sim.add_agent("cpus:2;mem:1024;gpus:4")
    sim.run(3)
    ask(sim, CordonAgent(OperationId("c"), agent.agent_id, "kernel update"), "cluster")
    restart(sim, agent, "cpus:2;mem:1024")
    restart(sim, agent)  # the smaller amount has not become the last one
    uncordon(sim)  # ends the maintenance, and accepts nothing
    sim.play([batch(0, "work", 1)])
    sim.run(10)

    (problem,) = (row for row in rows(sim, "problems") if row["kind"] == "agent-fewer-resources")
    assert "gpus 0 instead of 4" in problem["text"]
    assert sim.ledger() == []

    if is_repaired:
        restart(sim, agent, "cpus:2;mem:1024;gpus:4")
    else:
        uncordon(sim)
    restart(sim, agent)
    assert outcomes(sim) == {"work": "finished"}
    assert titles(sim) == []


# -- a firewall


def test_a_firewall_keeps_away_only_the_work_on_the_bridge() -> None:
    sim = hosts("cpus:4")
    agent = sim.agents[0]
    agent.settings = replace(agent.settings, isolation="cgroups", image_types=("linux",))
    restart(sim, agent)
    agent.host.post("agent", ReportCondition(FIREWALL, "the firewall drops forwarded packets"))
    sim.play([batch(0, "plain", 1)])
    sim.run(5)
    assert outcomes(sim) == {"plain": "finished"}
    assert titles(sim) == []

    sim.play([batch(0, "bridged", 1, container={"network": "bridge"})])
    sim.run(30)
    assert len(sim.ledger()) == 1
    assert "agent-firewall" in [kind for _, kind, _ in titles(sim)]

    agent.host.post("agent", ReportCondition(FIREWALL))
    sim.run(10)
    assert outcomes(sim)["bridged"] == "finished"
    assert titles(sim) == []


@pytest.mark.parametrize("condition", [FIREWALL, ENGINE])
@pytest.mark.parametrize(
    ("image_types", "kind", "obstacle"),
    [
        (("linux",), "docker", FIREWALL),
        (("linux", "docker"), "", FIREWALL),
        (("linux", "docker"), "docker", ENGINE),
        (("docker", "linux"), "", ENGINE),
    ],
)
def test_a_bridged_image_waits_only_for_what_its_containerizer_needs(
    image_types: tuple[str, ...], kind: str, obstacle: str, condition: str
) -> None:
    sim = hosts("cpus:4")
    agent = sim.agents[0]
    agent.settings = replace(agent.settings, isolation="cgroups", image_types=image_types)
    restart(sim, agent)
    agent.host.post("agent", ReportCondition(condition, "it is broken"))
    sim.run(1)
    sim.play(
        [batch(0, "plain", 1), batch(0, "image", 1, container={"image": "app", "type": kind, "network": "bridge"})]
    )
    sim.run(30)
    assert len(sim.ledger()) == (1 if condition == obstacle else 2)

    agent.host.post("agent", ReportCondition(condition))
    sim.run(10)
    assert outcomes(sim) == {"plain": "finished", "image": "finished"}


# -- GPUs


def test_reserved_gpus_are_the_last_to_go() -> None:
    declared = Resources.parse("cpus:1;gpus(ml):2;gpus:2")

    assert with_gpus(declared, 4) == declared
    assert with_gpus(declared, 3) == Resources.parse("cpus:1;gpus(ml):2;gpus:1")
    assert with_gpus(declared, 1) == Resources.parse("cpus:1;gpus(ml):1")


def gpu_host(assigns_gpus: bool = True, found: int = 2) -> tuple[SimCluster, SimAgent]:
    """A host that declares two GPUs. As the real one, its containerizer fails a launch for which no card is left."""
    sim = hosts()

    def runs(launch: Any) -> Run:
        is_short = assigns_gpus and len(set(agent.running()) - {launch.container_id}) >= (agent.health.gpus or 0)
        return Run(fails="host", text="gpus: none can be had") if is_short else run_of(launch)

    agent = sim.add_agent(
        "cpus:4;mem:1024;gpus:2;ports:[1000-1099]", settings={"assigns_gpus": assigns_gpus}, runs=runs
    )
    agent.health.gpus = found
    restart(sim, agent)
    return sim, agent


def offered_gpus(sim: SimCluster) -> int:
    return sim.leader.cluster.agents[sim.agents[0].agent_id].total.scalar("gpus") // 1_000


def test_a_sweep_finishes_on_the_gpu_that_is_left_and_the_other_is_used_when_it_is_back() -> None:
    sim, agent = gpu_host()
    agent.health.lose_gpu()
    sim.play([batch(0, "sweep", 1, instances=6, gpus=1)])
    sim.run(11)

    assert outcomes(sim) == {"sweep": "finished"}
    assert offered_gpus(sim) == 1
    assert titles(sim) == [("warning", "agent-gpus", "agent0 has lost GPUs")]

    agent.health.gpus = 2
    sim.run(20)
    assert offered_gpus(sim) == 2
    assert titles(sim) == []


@pytest.mark.parametrize("assigns_gpus", [True, False])
@pytest.mark.parametrize("keys", [{}, {"gang": True}], ids=["batch", "gang"])
@pytest.mark.parametrize("has_gone", [True, False])
def test_a_crash_costs_a_retry_unless_a_gpu_has_gone(has_gone: bool, keys: dict[str, Any], assigns_gpus: bool) -> None:
    sim, agent = gpu_host(assigns_gpus)
    sim.play([batch(0, "train", 20, instances=2, gpus=1, **keys)])
    sim.run(5)

    if has_gone:
        agent.health.lose_gpu()
    agent.crash_container(ContainerId(agent.running()[0]))
    sim.run(5)
    assert offered_gpus(sim) == agent.health.gpus
    agent.health.gpus = 2
    sim.run(60)

    assert outcomes(sim)["train"].startswith("finished" if has_gone else "failed")


@pytest.mark.parametrize("assigns_gpus", [True, False])
@pytest.mark.parametrize(("missing_s", "attempts"), [(40, 2), (100, 3)])
def test_only_the_task_whose_own_card_stays_away_runs_again(missing_s: int, attempts: int, assigns_gpus: bool) -> None:
    sim, agent = gpu_host(assigns_gpus)
    sim.play([batch(0, "train", 200, instances=2, gpus=1)])
    sim.run(5)

    agent.health.lose_gpu()
    if assigns_gpus:
        agent.health.stranded = (ContainerId(agent.running()[0]),)
    sim.run(missing_s)
    agent.health.gpus = 2
    agent.health.stranded = ()
    sim.run(250)

    assert outcomes(sim) == {"train": "finished"}
    assert len(sim.ledger()) == attempts


def test_an_instance_that_has_lost_its_gpu_comes_back_without_a_back_off() -> None:
    sim, agent = gpu_host()
    sim.play([service(0, "model", gpus=1, backoff="30s")])
    sim.run(5)

    agent.health.lose_gpu()
    agent.crash_container(ContainerId(agent.running()[0]))
    sim.run(5)

    assert len(sim.ledger()) == 2


def test_without_cgroups_only_a_card_that_is_there_is_named() -> None:
    sim, agent = gpu_host(assigns_gpus=False)
    agent.health.lose_gpu()
    sim.run(20)
    sim.play([batch(0, "train", 20, gpus=1)])
    sim.run(5)

    assert [entry.gpus for entry in agent.actor.workload.containers.values()] == [("1",)]


@pytest.mark.parametrize(("after_s", "outcome"), [(30, "finished"), (1_000, "failed")])
def test_a_lost_gpu_excuses_a_crash_for_a_while_whatever_the_agents_restarts(after_s: int, outcome: str) -> None:
    sim, agent = gpu_host()
    sim.play([batch(0, "train", after_s + 30, gpus=1)])
    sim.run(5)
    agent.health.lose_gpu()
    sim.run(after_s)

    restart(sim, agent)
    agent.crash_container(ContainerId(agent.running()[0]))
    sim.run(after_s + 40 if outcome == "finished" else 10)

    assert outcomes(sim)["train"].startswith(outcome)


def test_gpus_that_are_only_names_are_not_missed() -> None:
    sim, _ = gpu_host(assigns_gpus=False, found=0)

    assert offered_gpus(sim) == 2
    assert titles(sim) == []


@pytest.mark.parametrize("assigns_gpus", [True, False])
def test_gpus_that_are_missing_after_a_reboot_are_never_offered(assigns_gpus: bool) -> None:
    sim, agent = gpu_host(assigns_gpus)
    agent.health.gpus = 0
    restart(sim, agent)

    assert offered_gpus(sim) == 0
    assert titles(sim) == [("warning", "agent-gpus", "agent0 has lost GPUs")]


@pytest.mark.parametrize("assigns_gpus", [True, False])
def test_status_says_why_cards_cannot_be_used_until_they_can(assigns_gpus: bool) -> None:
    sim, agent = gpu_host(assigns_gpus, found=0)
    agent.health.gpu_fault = "CUDA needs /dev/nvidia-uvm"
    restart(sim, agent)
    (problem,) = rows(sim, "problems")
    assert "can use 0 of its 2 GPUs: CUDA needs /dev/nvidia-uvm" in problem["text"]

    agent.health.gpus = 2
    agent.health.gpu_fault = ""
    sim.run(20)
    assert offered_gpus(sim) == 2
    assert titles(sim) == []


def test_without_cgroups_a_task_whose_card_went_before_the_agents_restart_runs_again() -> None:
    sim, agent = gpu_host(assigns_gpus=False)
    sim.play([batch(0, "train", 200, instances=2, gpus=1)])
    sim.run(5)

    agent.health.lose_gpu()
    restart(sim, agent)
    sim.run(450)

    assert outcomes(sim) == {"train": "finished"}
    assert len(sim.ledger()) == 3
