"""Small outages, each under the name of the planted bug that it exposes."""

from mesos_actor.protocol import instructions
from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.testing import InvariantViolation, SimCluster, cluster, faults, workload
from tests.actors.reservations.scenes import slow_database_moves
from tests.simulation.judge.scenes import batch, hosts, service
from tests.simulation.planted.team_scenes import TEAM_SCENES

CUT_S = 20


def only_host_is_cut_off() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([service(0, "db")])
    sim.faults.isolate("agent0", at_s=CUT_S, for_s=60)
    return sim


def only_an_idle_host_is_not_cut_off() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "job", 1_000, instances=2), workload.AddAgent(5_000_000)])
    sim.run(10)
    for host in ("agent0", "agent1"):
        sim.faults.isolate(host, at_s=CUT_S, for_s=60)
    return sim


def host_dies_with_the_leader() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1", "cpus:1")
    sim.play([service(0, "db")])
    sim.run(10)
    (instance,) = sim.ledger()
    sim.faults.crash(instance.host, at_s=CUT_S, machine=True)
    sim.faults.crash("master-0", at_s=CUT_S, restart_after_s=1)
    return sim


def power_goes_after_a_success() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 10, command=command(10))])
    sim.faults.crash("agent0", at_s=CUT_S, machine=True, restart_after_s=2)
    return sim


def power_goes_during_a_sweep() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "sweep", 0.02, command=command(0.02), instances=100)])
    (agent,) = sim.agents
    sim.until(lambda: agent.survivors.launches >= 60)
    agent.crash(machine=True)
    agent.start()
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


def disk_hangs_beside_an_idle_host() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 30), workload.AddAgent(5_000_000)])
    sim.run(CUT_S)
    sim.faults.slow_sync("agent0", nth=sim.world.plan.asked(faults.DieAtSync("agent0", 0)), by_s=1_000)
    sim.run(100)
    return sim


def disk_is_slow_beside_an_idle_host() -> SimCluster:
    sim = hosts("cpus:2")
    sweep = batch(0, "sweep", 0, command=["sim-task", "20", "0", "varies"], instances=30, max_running=2)
    sim.play([sweep])
    sim.run(5)
    sim.add_agent("cpus:2;mem:1024;ports:[1000-1099]", {"rack": "a"})
    sim.faults.slow("agent0", sync_s=1, at_s=CUT_S)
    sim.run(120)
    return sim


def disk_is_slow_under_a_training() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "train", 1_000, instances=2), workload.AskStatus(150_000_000)])
    sim.faults.slow("agent0", sync_s=1, at_s=CUT_S)
    sim.run(120)
    return sim


def launcher_hangs_beside_an_idle_host() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 30), workload.AddAgent(5_000_000)])
    sim.faults.add(faults.Stuck("agent0", CUT_S * 1_000_000, 1_000_000_000, waits_for_disk=True))
    sim.run(120)
    return sim


def host_is_cut_off_during_a_pull() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 5, container={"image": "sim-pull:90"})])
    sim.faults.isolate("agent0", at_s=CUT_S, for_s=120)
    sim.run(10)
    sim.add_agent("cpus:1;mem:1024").survivors.images.stored.add("sim-pull:90")
    return sim


def host_crashes_three_times() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 100)])
    for at_s in (30, 60, 90):
        sim.faults.crash("agent0", at_s=at_s, restart_after_s=5, machine=True)
    return sim


def host_is_away_for_longer_than_records_are_kept() -> SimCluster:
    sim = cluster(agents=1, master={"registry_max_age_ms": 60_000})
    sim.play([service(0, "db")])
    sim.faults.isolate("agent0", at_s=CUT_S, for_s=3_700)
    sim.run(3_500)  # old records are collected once an hour
    return sim


def slow_server_is_restarted() -> SimCluster:
    sim = hosts("cpus:2")
    web = service(0, "web", readiness_check={"command": ["true"], "delay": "10s"})
    sim.play([web, workload.OrderJob(30_000_000, "web", instructions.Restart())])
    return sim


def host_reboots_under_a_trainer() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    trainer = ["sim-task", "100", "0", "saves"]
    sim.play([batch(0, "train", 100, command=trainer, time_limit=500, warn_before=60, warn_signal="TERM")])
    sim.run(20)
    for agent in sim.agents:
        agent.reboot(down_s=5)
    return sim


def guest_waits_beside_a_sweep() -> SimCluster:
    sim = hosts("cpus:4")
    sweep = batch(0, "sweep", 0, "bo", command=["sim-task", "20", "0", "varies"], instances=1_000)
    sim.play([sweep, workload.RunGuest(5_000_000, "ann")])
    return sim


def next_host_lacks_space_for_a_checkpoint() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play(
        [batch(0, "train", 100, checkpoint="out"), workload.DrainAgent(CUT_S * 1_000_000, 0, lasts_us=1_000_000_000)]
    )
    sim.run(10)
    sim.add_agent("cpus:1;mem:1024").checkpoints.cramped_until_us = sim.world.now_us + 100_000_000
    return sim


SCENES = {
    "refusing-host-is-tried-at-once": next_host_lacks_space_for_a_checkpoint,
    "capacity-gathers-only-for-known-sizes": guest_waits_beside_a_sweep,
    "hanging-disk-keeps-its-tasks": disk_hangs_beside_an_idle_host,
    "slow-disk-attracts-work": disk_is_slow_beside_an_idle_host,
    "slow-disk-is-not-named": disk_is_slow_under_a_training,
    "hanging-launcher-keeps-its-tasks": launcher_hangs_beside_an_idle_host,
    "lease-never-ends": host_is_cut_off_during_a_pull,
    "crashing-host-never-rests": host_crashes_three_times,
    "one-host-counts-thrice": host_crashes_three_times,
    "lasting-host-forgotten": host_is_away_for_longer_than_records_are_kept,
    "ready-before-first-probe": slow_server_is_restarted,
    "returned-instance-not-taken-back": only_host_is_cut_off,
    "outage-not-suspected": only_an_idle_host_is_not_cut_off,
    "dead-host-awaited-by-new-leader": host_dies_with_the_leader,
    "volume-copied-while-in-use": slow_database_moves,
    **TEAM_SCENES,
    "handover-counts-as-success": power_goes_during_a_sweep,
    "warned-exit-counts-as-success": host_reboots_under_a_trainer,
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
