"""Generates random trials with faults (bad days) for a user's own job files: the files are applied at the start, and
then faults follow.
"""

import random
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.jobs.specs.definition import secrets_of
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep, RunJob
from mesos_actor.simulation.drawing import days
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, Dice, File, command
from mesos_actor.simulation.judge.files import seconds
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash, Timed, hosts_of

LENGTH_S = 600
"""The length of a simulated day."""
SERVICES_UP_US = 5 * SECOND_US
"""The time by which the services run. Jobs that need a service's volume, and the first runs of cron jobs,
start then.
"""
FAULTS_S = (20, 240)
"""The earliest and the latest time at which a fault begins."""
FAULT_GROUPS = (
    days.cable_is_pulled,
    days.masters_restart,
    days.rolling_reboot,
    days.agents_restart,
)
"""The generators of faults from which a bad day draws, beside LOSSES."""
LOSSES = (days.host_dies, days.host_dies_with_its_master)
"""The generators of faults that lose a host for good. A day has at most one of them, so that it keeps its
other hosts.
"""
LEFT_OUT = {"shell", "uris", "files", "item_files", "workdir", "packages", "stdout", "stderr", "output_files"}
LEFT_OUT |= {"notify", "hold", "start_at"}
"""The keys that are removed from job files: those that only a real process needs, or that delay a job past the day."""


def plan_calm_day(files: Sequence[File], machines: Sequence[Machine], task_s: float) -> Trial:
    """Return a day without faults for these valid files. Each task of a batch takes `task_s`."""
    work: list[AnyStep] = [workload.SetLoad(0, 1)]
    for file in files:
        job = RunJob(2 * SECOND_US, _with_simulated_commands(file, task_s if "task" in file else ENDLESS_S))
        if job.kind == "batch" and any("mounts" in group for group in file["task"]):
            job = replace(job, at_us=SERVICES_UP_US)  # it would fail if its volume did not exist yet
        work += (workload.SetSecret(0, file.get("role", "*"), name) for name in sorted(secrets_of(job.kind, job.file)))
        work.append(job)
        if job.kind == "cron":  # its schedule may have no time within the day
            work.append(workload.OrderJob(SERVICES_UP_US, file["name"], instructions.Trigger()))

    shape = ClusterShape(masters=1, agents=0, machines=tuple(machines))
    return Trial(shape=shape, bad_us=LENGTH_S * SECOND_US, work=tuple(work), cancels_jobs=True)


def _with_simulated_commands(table: File, lasts_s: float) -> File:
    simulated = {key: value for key, value in table.items() if key not in LEFT_OUT}
    for key, inner_s in {"task": lasts_s, "init": 1, "sidecar": ENDLESS_S, "service": ENDLESS_S}.items():
        if key in table:
            simulated[key] = [_with_simulated_commands(inner, inner_s) for inner in table[key]]
    if "task" not in table:
        limit_s = seconds(table.get("time_limit", 0))
        simulated["command"] = command(min(lasts_s, limit_s / 2) if limit_s else lasts_s)
    return simulated


def draw_bad_day(calm: Trial, seed: int) -> Trial:
    """Return the calm day with the faults of a seed."""
    dice = Dice(random.Random(f"bad day {seed}"))
    groups = dice.rng.sample([*FAULT_GROUPS, dice.one_of(*LOSSES)], 2)
    faults: list[Timed] = []
    for draw_group in groups:
        faults += draw_group(dice, calm.shape, days.draw_time_us(dice, *FAULTS_S))

    work = sorted([*calm.work, *_draw_steps(dice, calm)], key=lambda step: step.at_us)
    return replace(calm, seed=seed, work=tuple(work), faults=tuple(_of_living_hosts(faults)))


def _of_living_hosts(faults: list[Timed]) -> Iterator[Timed]:
    """Yield the faults in their order, without those of a host that is lost by then."""
    lost: set[str] = set()
    for fault in sorted(faults, key=lambda fault: fault.at_us):
        if lost.isdisjoint(hosts_of(fault)):
            yield fault
        if isinstance(fault, Crash) and fault.restart_after_us is None:
            lost.add(fault.host)


def _draw_steps(dice: Dice, calm: Trial) -> Iterator[AnyStep]:
    if dice.rng.random() < 0.3:
        host = dice.rng.randrange(len(calm.shape.machines))
        yield workload.DrainAgent(days.draw_time_us(dice, *FAULTS_S), host, 60 * SECOND_US)
    for step in calm.work:
        if isinstance(step, RunJob) and step.kind == "service" and dice.rng.random() < 0.3:
            yield workload.CrashTask(days.draw_time_us(dice, *FAULTS_S), step.file["name"])
