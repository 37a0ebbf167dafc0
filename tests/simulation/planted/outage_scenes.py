"""Small outages, each under the name of the planted bug that it exposes."""

from __future__ import annotations

from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.testing import InvariantViolation, SimCluster, cluster, workload
from tests.actors.reservations.scenes import slow_database_moves
from tests.simulation.judge.scenes import batch, hosts, service
from tests.simulation.planted.team_scenes import TEAM_SCENES

CUT_S = 20


def only_host_is_cut_off() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([service(0, "db")])
    sim.faults.isolate("agent0", at_s=CUT_S, for_s=60)
    return sim


def idle_host_returns_first() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "job", 1_000, instances=2), workload.AddAgent(5_000_000)])
    sim.run(10)
    for host, away_s in (("agent0", 61.5), ("agent1", 61.5), ("agent2", 60)):
        sim.faults.isolate(host, at_s=CUT_S, for_s=away_s)
    return sim


def host_dies_with_the_leader() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1", "cpus:1")
    sim.play([service(0, "db")])
    sim.run(10)
    (copy,) = sim.ledger()
    sim.faults.crash(copy.host, at_s=CUT_S, machine=True)
    sim.faults.crash("master-0", at_s=CUT_S, restart_after_s=1)
    return sim


def power_goes_after_a_success() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 10, command=command(10))])
    sim.faults.crash("agent0", at_s=CUT_S, machine=True, restart_after_s=2)
    return sim


def power_goes_while_the_agent_is_down() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 10, command=command(10))])
    sim.run(8)
    (agent,) = sim.agents
    agent.crash()
    sim.run(5)
    agent.crash(machine=True)
    agent.start()
    return sim


def results_grow_old() -> SimCluster:
    sim = cluster(agents=1, agent={"gc_delay_ms": 60_000, "gc_interval_ms": 5_000})
    sim.play([batch(0, "train", 100, command=command(100))])
    return sim


SCENES = {
    "returned-copy-not-taken-back": only_host_is_cut_off,
    "outage-not-suspected": idle_host_returns_first,
    "dead-host-awaited-by-new-leader": host_dies_with_the_leader,
    "volume-copied-while-in-use": slow_database_moves,
    **TEAM_SCENES,
    "success-before-sync": power_goes_after_a_success,
    "success-of-earlier-boot-believed": power_goes_while_the_agent_is_down,
    "sandbox-deleted-early": results_grow_old,
}


def broken_promise(name: str) -> str:
    """Play the scene, and return the name of the promise that it breaks; empty if it breaks none."""
    sim = SCENES[name]()
    try:
        sim.run(300)
        sim.check()
    except InvariantViolation as violation:
        return str(violation).partition(":")[0]
    return ""
