"""Generates a random trial on a small cluster with one long-lasting fault: of one host, of all hosts, or of one of
three masters.

Some work runs when the fault begins, and more comes after five minutes, when the promises hold again. Its tasks have
images, secrets, volumes and checks more often than those of a day.
"""

import random
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep, RunJob
from mesos_actor.simulation.drawing import job_files
from mesos_actor.simulation.drawing.job_files import Dice, File
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import AnyFault, Crash, Cut, FullDisk, Isolate, Pause, Slow, SlowSync, Stuck

MASTERS_SHARE = 0.2
"""The share of the runs with three masters. Those cost four times as much as one master, so their runs are fewer, and
end with the fault.
"""
SLOW_SHARE = 0.25
"""The share of runs whose fault is slowness."""
LATE_S = 345
"""The time by which the fault has lasted for five minutes."""
SHORT_S = 420
"""The shorter duration of a fault."""
LONG_S = 960
"""The longer duration of a fault. It exceeds the longest timeout, the quarter of an hour after which a scheduler
reconciles all its tasks.
"""
RETURN_S = 110
"""The time for which the run continues after a host's fault."""
FEATURES = ("gangs", "time limits", "order", "priorities", "relations", "ports", "volumes", "updates")
"""The features of job files, of which each run enables half."""
ROLE = "a"
"""The role of all jobs."""
SECRET = "token"
"""The name of the secret that the tasks may need."""


def draw_lasting_fault(seed: int) -> Trial:
    """Return the trial of a seed."""
    rng = random.Random(f"lasting {seed}")
    dice = Dice(rng)
    dice.features = {"single tasks", *rng.sample(FEATURES, len(FEATURES) // 2)}
    at_us = rng.randrange(3 * SECOND_US, 40 * SECOND_US)

    masters = 3 if rng.random() < MASTERS_SHARE else 1
    racks = "ab" if masters == 3 else rng.choice(("ab", "ab", "aab"))
    machines = tuple(Machine(resources=job_files.resources(rng.choice((2, 4, 4))), rack=rack) for rack in racks)
    shape = ClusterShape(masters=masters, agents=0, machines=machines, preemption_min_age_ms=10_000)
    if masters == 3:
        faults = _draw_fault_of_master(rng, shape.hosts()[:masters], at_us, SHORT_S * SECOND_US)
        bad_us = at_us + SHORT_S * SECOND_US
    else:
        lasts_us = rng.choice((SHORT_S, LONG_S)) * SECOND_US
        faults = _draw_fault_of_host(rng, shape.hosts()[masters:], at_us, lasts_us)
        bad_us = at_us + lasts_us + RETURN_S * SECOND_US
        if rng.random() < 0.3:
            faults.append(Crash("master", at_us + rng.randrange(lasts_us), SECOND_US))

    slow_rng = random.Random(f"slowness {seed}")
    if slow_rng.random() < SLOW_SHARE:
        faults = _draw_slowness(slow_rng, shape, at_us, bad_us - at_us)

    looks = [workload.AskStatus(at_us + (SHORT_S - 5) * SECOND_US), workload.AskStatus(bad_us - 2 * SECOND_US)]
    work = sorted([*_draw_work(dice, len(machines)), *looks], key=lambda step: step.at_us)
    return Trial(seed=seed, shape=shape, bad_us=bad_us, work=tuple(work), faults=tuple(faults), cancels_jobs=True)


def _draw_slowness(rng: random.Random, shape: ClusterShape, at_us: int, rest_us: int) -> list[AnyFault]:
    """One host is slow, or all are alike; for a while, or for the rest of the run."""
    hosts = shape.hosts()
    struck = rng.choices(([rng.choice(hosts[shape.masters :])], [rng.choice(hosts)], hosts), (3, 2, 1))[0]
    lasts_us = rng.choice((60 * SECOND_US, rest_us, rest_us))
    sync_us, handler_us = rng.choice(((350_000, 0), (350_000, 0), (SECOND_US, 0), (0, 20_000), (100_000, 5_000)))
    return [Slow(host, at_us, lasts_us, sync_us, handler_us) for host in struck]


def _common_faults(host: str, at_us: int, lasts_us: int) -> list[AnyFault]:
    return [
        Crash(host, at_us, lasts_us, machine=True),
        Isolate(host, at_us, lasts_us),
        Isolate(host, at_us, lasts_us, one_way=True),
        Pause(host, at_us, lasts_us),
        FullDisk(host, at_us, lasts_us),
    ]


def _draw_fault_of_master(rng: random.Random, masters: list[str], at_us: int, lasts_us: int) -> list[AnyFault]:
    master, other = rng.sample(masters, 2)
    hanging_disk = SlowSync(master, rng.randrange(10, 20), lasts_us)
    cut = Cut(master, other, at_us, lasts_us, one_way=rng.random() < 0.5)
    return [rng.choice([*_common_faults(master, at_us, lasts_us), hanging_disk, cut])]


def _draw_fault_of_host(rng: random.Random, hosts: list[str], at_us: int, lasts_us: int) -> list[AnyFault]:
    host = rng.choice(hosts)
    match rng.choices(("hanging disk", "crashes", "switch", "other", "launcher"), (2, 2, 1, 4, 1))[0]:
        case "hanging disk":
            return [SlowSync(host, rng.randrange(3, 12), lasts_us)]
        case "launcher":
            return [Stuck(host, at_us, lasts_us, waits_for_disk=True)]
        case "crashes":
            times_us = range(at_us, at_us + lasts_us, rng.choice((25, 70)) * SECOND_US)
            return [Crash(host, time_us, 5 * SECOND_US, machine=True) for time_us in times_us]
        case "switch":
            return [Isolate(other, at_us, lasts_us) for other in hosts]
        case _:
            dead_agent = Crash(host, at_us, lasts_us)
            return [rng.choice([*_common_faults(host, at_us, lasts_us), dead_agent, Stuck(host, at_us, lasts_us)])]


def _draw_work(dice: Dice, hosts: int) -> Iterator[AnyStep]:
    rng = dice.rng
    yield workload.SetSecret(0, ROLE, SECRET)

    service = job_files.service(dice, "service", ROLE) | _draw_needs(rng)
    service["cpus"] = min(1, service["cpus"])
    if service.get("at_most_one") or service.get("volume"):
        service["update"].pop("order", None)
    if rng.random() < 0.5:
        service["readiness_check"] = File(command=["true"], delay="12s", interval="20s")
    yield RunJob(2 * SECOND_US, service, "ann")

    training = File(name="t", command=job_files.command(rng.choice((200, 2_000))), mem=32, instances=hosts)
    training |= rng.choice((File(), File(placement="spread"), File(gang=True, placement="spread")))
    yield RunJob(3 * SECOND_US, File(name="training", role=ROLE, task=[training]), "ann")

    for name, at_s in (("early", rng.randrange(4, 60)), ("late", LATE_S)):
        batch = job_files.batch(dice, name, ROLE, earlier=(), now_s=0)
        batch.pop("hold", None)
        batch.pop("start_at", None)
        group = batch["task"][0]
        group |= _draw_needs(rng)
        if "volume" in service and not group.get("gang"):
            group["mounts"] = ["service.data.0:data"]
        yield RunJob(at_s * SECOND_US, batch, "ann")

    if rng.random() < 0.6:
        update = service | File(command=job_files.command(job_files.ENDLESS_S + 1))
        yield workload.OrderJob(LATE_S * SECOND_US, "service", instructions.Apply(update))
    elif rng.random() < 0.5:
        yield workload.DrainAgent(LATE_S * SECOND_US, rng.randrange(hosts), 30 * SECOND_US)


def _draw_needs(rng: random.Random) -> File:
    """Draw what a task needs on its host before it can start."""
    needs = File()
    if rng.random() < 0.3:
        needs["secrets"] = [SECRET]
    if rng.random() < 0.3:
        needs["container"] = File(image=rng.choice(("debian", "sim-pull:9", "sim-pull:60")))
    return needs
