"""One table of situations, which runs against every built-in scheduler. A scheduler that must differ says why.

Each job is one long task that may not be retried, so whatever is charged to the task ends the job.
"""

import random
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from mesos_actor import Actor
from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.jobs.specs.sections import ContainerTable
from mesos_actor.features.workers.environment import Environment
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.hosts import ChangeMaintenance, MachineId, MaintenanceWindow
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.interfaces.call_workers import SimSubmitter
from mesos_actor.simulation.cluster.sample_frameworks import CommandUser
from mesos_actor.simulation.world.commands import run_of
from mesos_actor.testing import Run, SimCluster, cluster
from tests.actors.master_parts.problems import listing
from tests.features.jobs.job_cluster import ask, data_of, submit

LONG_S = 3_000
SLEEP = ["sleep", str(LONG_S)]


class Job(NamedTuple):
    """A started job, as its user sees it."""

    has_failed: Callable[[], bool]
    told: Callable[[], str]


def submitted(sim: SimCluster, kind: str, spec: dict[str, Any]) -> Job:
    job = submit(sim, kind, {"name": "job", **spec})

    def told() -> str:
        return str([listing.rows(sim, "problems"), listing.rows(sim, "tasks")])

    return Job(lambda: job in sim.leader.cluster.removed, told)


def batch(sim: SimCluster, **keys: Any) -> Job:
    return submitted(sim, "batch", {"task": [{"name": "t", "command": SLEEP, "mem": 32, **keys}]})


def gang(sim: SimCluster, **keys: Any) -> Job:
    return batch(sim, gang=True, instances=2, **{**keys, "cpus": keys["cpus"] / 2})


def service(sim: SimCluster, time_limit: int = 0, **keys: Any) -> Job:
    return submitted(sim, "service", {"command": SLEEP, "mem": 32, "backoff": "5m", "backoff_max": "5m", **keys})


def commands(sim: SimCluster, container: dict[str, str] | None = None, **keys: Any) -> Job:
    user = CommandUser()
    sim.add_framework(user)
    sim.until(lambda: user.connected)
    if container:
        keys["container"] = ContainerTable(**container)
    run = user.submit(*SLEEP, **keys)
    return Job(lambda: bool(user.records[run].results), lambda: str(user.warnings))


def calls(sim: SimCluster, cpus: float, time_limit: int = 0, container: dict[str, str] | None = None) -> Job:
    image = container["image"] if container else ""
    program = SimSubmitter(sim, random.Random(0), retries=0, is_near=False, image=image)
    program.framework.waits.share = Resources.of(cpus=cpus, mem=32)
    program.framework.waits.limit_ms = time_limit * 1_000
    sim.until(lambda: program.framework.connected)
    program.submit(1, took_us=LONG_S * SECOND_US)
    return Job(lambda: bool(program.errors), lambda: str(program.told))


class Idle(Actor):
    pass


def actors(sim: SimCluster, container: dict[str, str] | None = None, **keys: Any) -> Job:
    program = sim.actors()
    if container:  # a simulated program leaves out all that concerns the process
        admit = program._admit
        program._admit = lambda keys: (admit(keys)[0], Environment("python3", container["image"]))
    actor = program.spawn(Idle, mem=32, max_restarts=0, **keys)
    return Job(lambda: program.info(actor).state == "failed", lambda: program.info(actor).reason)


Start = Callable[..., Job]
SCHEDULERS: list[Start] = [batch, gang, service, commands, calls, actors]


def hosts(*resources: str) -> SimCluster:
    sim = cluster(agents=0)
    for text in resources:
        sim.add_agent(f"{text};mem:1024;ports:[1000-1099]")
    sim.run(3)
    return sim


def busy(sim: SimCluster) -> list[SimAgent]:
    return [agent for agent in sim.agents if agent.up and agent.running()]


def fate(sim: SimCluster, job: Job) -> str:
    if job.has_failed():
        return "fails"
    return "runs" if busy(sim) else "waits"


# -- where a task starts. The one good host is neither the fullest nor the emptiest, and neither first nor last.


def maintenance_is_near_on_other_hosts(start: Start) -> str:
    sim = hosts("cpus:2", "cpus:4", "cpus:8")
    soon = Unavailability(sim.world.schedule.now_us * 1_000 + 1_800 * 10**9, 3_600 * 10**9)
    window = MaintenanceWindow((MachineId("agent0"), MachineId("agent2")), soon)
    data_of(ask(sim, ChangeMaintenance(OperationId("window"), "add", (window,)), "cluster"))
    start(sim, cpus=1, time_limit=2 * LONG_S)
    sim.run(10)
    assert busy(sim)
    return "avoids them" if busy(sim) == [sim.agents[1]] else "uses them"


def other_hosts_have_gpus(start: Start) -> str:
    sim = hosts("cpus:2;gpus:1", "cpus:4", "cpus:8;gpus:1")
    start(sim, cpus=1)
    sim.run(10)
    assert busy(sim)
    return "avoids them" if busy(sim) == [sim.agents[1]] else "uses them"


def small_tasks_keep_the_host_busy(start: Start) -> str:
    sim = hosts("cpus:4")
    small = [{"name": f"t{s}", "command": ["sleep", str(s)], "instances": 200, "cpus": 1, "mem": 32} for s in (7, 11)]
    flood = submit(sim, "batch", {"name": "flood", "task": [{**small[0], "instances": 2}, small[1]]}, "bob")
    sim.run(10)
    start(sim, cpus=4)
    sim.run(200)
    assert flood not in sim.leader.cluster.removed
    owners = {task.framework_id for agent in sim.leader.cluster.agents.values() for task in agent.tasks if task.held}
    return "starves" if flood in owners else "runs"


# -- what the user is told


def the_image_is_being_pulled(start: Start) -> str:
    sim = hosts("cpus:2")
    job = start(sim, cpus=1, container={"image": "sim-pull:60"})
    sim.run(30)
    return "tells" if "of 60.0 MiB" in job.told() else job.told()


def no_host_is_large_enough(start: Start) -> str:
    sim = hosts("cpus:2")
    job = start(sim, cpus=64)
    sim.run(90)
    return "tells" if "cpus" in job.told() and not job.has_failed() else job.told()


# -- what a task's end costs


def after(start: Start, trouble: Callable[[SimCluster, SimAgent], object], for_s: float = 120) -> str:
    sim = hosts("cpus:2", "cpus:2")
    job = start(sim, cpus=1)
    sim.run(10)
    trouble(sim, busy(sim)[0])
    sim.run(for_s)
    return fate(sim, job)


def the_host_loses_power_for_3_s(start: Start) -> str:
    return after(start, lambda sim, host: sim.faults.crash(host, at_s=sim.now_s, machine=True, restart_after_s=3))


def the_host_is_lost(start: Start) -> str:
    return after(start, lambda sim, host: host.crash(machine=True), for_s=500)


def the_host_is_drained(start: Start) -> str:
    return after(start, lambda sim, host: sim.faults.drain(host, at_s=sim.now_s, for_s=600))


def the_task_crashes(start: Start) -> str:
    return after(start, lambda sim, host: host.crash_container(next(iter(host.survivors.containers))))


def the_only_host_refuses_launches_for_a_while(start: Start) -> str:
    sim = cluster(agents=0)
    sim.add_agent(
        "cpus:2;mem:1024;ports:[1000-1099]",
        runs=lambda launch: Run(fails="checkpoint") if sim.now_s < REFUSES_S else run_of(launch),
    )
    job = start(sim, cpus=1)
    sim.run(REFUSES_S + 120)
    return fate(sim, job)


def one_host_refuses_every_launch(start: Start) -> str:
    sim = cluster(agents=0)
    sim.add_agent("cpus:2;mem:1024;ports:[1000-1099]", runs=lambda _: Run(fails="checkpoint"))
    job = start(sim, cpus=1)
    sim.run(20)
    sim.add_agent("cpus:4;mem:1024;ports:[1000-1099]")
    sim.run(30)
    return fate(sim, job)


REFUSES_S = 300
MOVES = ("uses them", "it has no end to plan for, and moves when its host is drained")
AT_MOST_ONCE = ("fails", "its work may have had effects, so it runs again only with `retries`")

TABLE: list[tuple[Callable[[Start], str], str, dict[Start, tuple[str, str]]]] = [
    # situation, the outcome for all, and for each exception its outcome and reason
    (maintenance_is_near_on_other_hosts, "avoids them", {service: MOVES, actors: MOVES}),
    (other_hosts_have_gpus, "avoids them", {}),
    (small_tasks_keep_the_host_busy, "runs", {}),
    (the_image_is_being_pulled, "tells", {}),
    (no_host_is_large_enough, "tells", {}),
    (the_only_host_refuses_launches_for_a_while, "runs", {}),
    (one_host_refuses_every_launch, "runs", {}),
    (the_host_loses_power_for_3_s, "runs", {commands: AT_MOST_ONCE, calls: AT_MOST_ONCE}),
    (the_host_is_lost, "runs", {commands: AT_MOST_ONCE, calls: AT_MOST_ONCE}),
    (the_host_is_drained, "runs", {commands: AT_MOST_ONCE, calls: AT_MOST_ONCE}),
    (the_task_crashes, "fails", {service: ("runs", "it is restarted for ever, the first time at once")}),
]


@pytest.mark.slow
@pytest.mark.parametrize("start", SCHEDULERS)
@pytest.mark.parametrize(("situation", "outcome", "exceptions"), TABLE, ids=[row[0].__name__ for row in TABLE])
def test_situation(situation, outcome, exceptions, start) -> None:
    expected, _reason = exceptions.get(start, (outcome, ""))

    assert situation(start) == expected
