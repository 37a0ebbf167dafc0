"""Generates a short random trial in which people use Slurm's commands, a cron job, Python calls or Mesos' HTTP API on a
small cluster.
"""

import random
from collections.abc import Callable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.runs.trial import ClusterShape, Trial
from mesos_actor.simulation.world.faults import AnyFault, Break, Crash, Isolate, RandomFaults

ARRAYS = ((), (), (0, 1, 2), (1, 2, 3, 4), (0, 2, 4))
"""The choices for the indexes of a Slurm job's `--array`; empty for a job that is no array."""
DEPENDENCIES = ("afterok", "afterok", "afternotok", "afterany", "aftercorr", "after")
"""The choices for the kind of a Slurm job's `--dependency`."""
DESCRIBED_SHARE = 0.5
"""The share of the runs with Slurm jobs in which their names and comments are updated."""
RERUN_SHARE = 0.5
"""The share of the failing Slurm jobs whose failed tasks are requeued."""
ZONES = ("UTC", "Europe/Berlin", "Asia/Kathmandu")
"""The choices for a cron job's time zone. The last is 5:45 ahead of UTC, so its minutes differ."""
AIMED_FAULTS = ("crash", "break", "stall", "pause", "duplicate", "delay")
"""The kinds of fault that the nemesis aims at single messages. They lose no host for good, so all work can end."""


def draw_us(rng: random.Random, first_s: float, last_s: float) -> int:
    """Return a time between the two, in microseconds."""
    return round(rng.uniform(first_s, last_s) * SECOND_US)


def _draw_dependency(rng: random.Random, awaited: workload.Sbatch) -> str:
    kind = rng.choice(DEPENDENCIES)
    if awaited.array and kind != "aftercorr" and rng.random() < 0.4:
        return f"{kind}:{awaited.name}_{rng.choice(awaited.array)}"
    return f"{kind}:{awaited.name}"


def _draw_sbatch(rng: random.Random, earlier: list[workload.Sbatch]) -> workload.Sbatch:
    array = rng.choice(ARRAYS)
    nodes = rng.choice((1, 1, 2))
    throttle = rng.choice((0, 1, 2)) if array else 0
    seconds = rng.choice((0.2, 3, 8)) if array else rng.choice((1, 10, 25, 70))
    awaited = rng.sample(earlier, min(len(earlier), rng.choice((0, 1, 1, 2))))
    return workload.Sbatch(
        at_us=draw_us(rng, 4 * len(earlier), 4 * len(earlier) + 3),
        name=f"job{len(earlier)}",
        seconds=seconds,
        failing=tuple(index for index in array or (0,) if rng.random() < 0.15),
        array=array,
        throttle=throttle,
        nodes=nodes,
        limit_minutes=rng.choice((0, 1)),
        dependencies=tuple(_draw_dependency(rng, job) for job in awaited),
        needs_any=len(awaited) > 1 and rng.random() < 0.4,
        # sbatch refuses `aftercorr` for a throttled array on several nodes without this option.
        ends_if_never=rng.random() < 0.3 or (nodes > 1 and throttle > 0),
        is_held=rng.random() < 0.15,
        may_requeue=rng.random() < 0.75,
    )


def _use_slurm(rng: random.Random) -> Iterator[AnyStep]:
    jobs: list[workload.Sbatch] = []
    for _ in range(rng.randint(3, 6)):
        job = _draw_sbatch(rng, jobs)
        jobs.append(job)
        yield job
        if job.is_held:
            yield workload.OrderSlurmJob(job.at_us + draw_us(rng, 1, 25), job.name, "release")
        if rng.random() < 0.4:
            yield workload.OrderSlurmJob(job.at_us + draw_us(rng, 4, 20), job.name, "requeue")
        if rng.random() < 0.25:
            index = rng.choice((None, *job.array))
            yield workload.OrderSlurmJob(job.at_us + draw_us(rng, 1, 20), job.name, "cancel", index)


def _draw_descriptions(seed: int, work: list[AnyStep]) -> Iterator[AnyStep]:
    """Yield updates of the names and comments of the Slurm jobs in `work`. They have a generator of their own, so they
    do not shift the seed's other choices."""
    rng = random.Random(f"descriptions {seed}")
    if rng.random() >= DESCRIBED_SHARE:
        return

    for job in (step for step in work if isinstance(step, workload.Sbatch)):
        for _ in range(rng.randint(0, 4)):
            at_us = job.at_us + draw_us(rng, 0, 20)
            if rng.random() < 0.25:
                yield workload.OrderSlurmJob(at_us, job.name, "rename")
            else:
                index = rng.choice(job.array) if job.array and rng.random() < 0.6 else None
                yield workload.OrderSlurmJob(at_us, job.name, "comment", index)


def _draw_reruns(seed: int, work: list[AnyStep]) -> Iterator[AnyStep]:
    """Yield requeues of the failed tasks of those Slurm jobs in `work` that no other depends on, from a generator of
    their own."""
    rng = random.Random(f"reruns {seed}")
    jobs = [step for step in work if isinstance(step, workload.Sbatch)]
    awaited = {text.partition(":")[2].partition("_")[0] for job in jobs for text in job.dependencies}
    for job in jobs:
        if job.failing and job.name not in awaited and rng.random() < RERUN_SHARE:
            yield workload.OrderSlurmJob(job.at_us + draw_us(rng, 0, 20), job.name, "rerun")


def _use_cron(rng: random.Random) -> Iterator[AnyStep]:
    for number in range(2):
        suspend_us = draw_us(rng, 30, 150)
        step = workload.KeepSchedule(
            at_us=draw_us(rng, 0, 15),
            name=f"cron{number}",
            seconds=rng.choice((2, 2, 58, 75)),
            every_minutes=rng.choice((1, 1, 2, 3)),
            first_minute=rng.choice((0, 1, 32, 48)),
            time_zone=rng.choice(ZONES),
            overlap=rng.choice(("skip", "allow", "replace")),
            starting_deadline_s=rng.choice((15, 3_600)),
            suspended_us=rng.choice(((), (suspend_us, suspend_us + draw_us(rng, 20, 90)))),
            rerun_us=rng.choice((None, draw_us(rng, 60, 200))),
        )
        yield _with_failed_time(_with_waiting_runs(step))


def _with_failed_time(step: workload.KeepSchedule) -> workload.KeepSchedule:
    """Let a run fail in some of the cron jobs that owe their times."""
    rng = random.Random(f"owed {step.at_us}")
    if (step.overlap == "queue" or step.backfill_us) and rng.random() < 0.6:
        return replace(step, spoil_us=draw_us(rng, 0, 90), gives_up=rng.random() < 0.5)
    return step


def _with_waiting_runs(step: workload.KeepSchedule) -> workload.KeepSchedule:
    """Add a queue or a backfill to some cron jobs. A generator of their own leaves the rest of a seed as it is."""
    rng = random.Random(step.at_us)
    step = replace(step, cron_reruns=rng.random() < 0.5, overlap="queue" if rng.random() < 0.25 else step.overlap)
    if rng.random() < 0.5:
        return step

    first_us = draw_us(rng, 20, 120)
    return replace(
        step,
        backfill_us=(first_us, first_us + draw_us(rng, 1, 100)),
        backfill_times=rng.choice((2, 4, 7)),
        backfill_limit=rng.choice((1, 2, 3)),
        backfill_again=rng.random() < 0.25,
        cancel_backfill_us=rng.choice((None, None, first_us + draw_us(rng, 1, 120))),
    )


def _use_calls(rng: random.Random) -> Iterator[AnyStep]:
    retries = rng.choice((0, 0, 1, 2))
    bursts = rng.randint(12, 25)
    keeps_values = bursts % 2 == 0
    yield workload.MakeCalls(0, bursts, retries, rng.random() < 0.5, rng.random() < 0.7, keeps_values)
    if keeps_values:
        yield workload.DrainAgent(draw_us(rng, 3, 20), rng.randrange(2), 20 * SECOND_US)


def _use_mesos_api(rng: random.Random) -> Iterator[AnyStep]:
    yield workload.UseMesosApi(0, rng.randint(10, 20), rng.choice((0, 0, 0.04)), rng.choice(("", "", "agent1")))
    if rng.random() < 0.3:
        yield workload.PlanMaintenance(draw_us(rng, 3, 20), 0, 86_400 * SECOND_US, 60 * SECOND_US)


class Interface(NamedTuple):
    """The recipe for a random trial of one interface: the generator of its workload, the duration of the faults, and
    the further hosts that may crash.
    """

    draw_work: Callable[[random.Random], Iterator[AnyStep]]
    length_s: int
    hosts: tuple[str, ...] = ()


INTERFACES = {
    "slurm": Interface(_use_slurm, 80),
    "cron": Interface(_use_cron, 280),
    "calls": Interface(_use_calls, 70),
    "mesos-api": Interface(_use_mesos_api, 70, ("gateway0", "gateway1")),
}
"""The name of an interface -> the recipe for its trials."""
TURNS = ("slurm", "calls", "mesos-api", "slurm", "cron")
"""The names from which a seed's interface is drawn. A repeated name is drawn more often."""


def _draw_fault(rng: random.Random, shape: ClusterShape, interface: Interface) -> AnyFault | AnyStep:
    at_us = draw_us(rng, 3, interface.length_s / 2)
    lasts_us = rng.choice((1, 5, 45)) * SECOND_US
    number = rng.randrange(shape.agents)
    agent = f"agent{number}"
    master = f"master{rng.randrange(shape.masters)}"
    choices: list[AnyFault | AnyStep] = [
        Crash(master, at_us, lasts_us),
        Crash(agent, at_us, lasts_us),
        Crash(agent, at_us, lasts_us, machine=True),
        Isolate(agent, at_us, 45 * SECOND_US),
        Break(master, agent, at_us),
        workload.RebootHost(at_us, number, lasts_us),
        workload.DrainAgent(at_us, number, 10 * SECOND_US, deadline_ms=1_000, force=True),
        *(Crash(host, at_us, lasts_us) for host in interface.hosts),
    ]
    return rng.choice(choices)


def draw_interface_run(seed: int, name: str = "") -> Trial:
    """Return the run of a seed for the interface with this name in `INTERFACES`, or else for a random interface."""
    interface = INTERFACES[name or random.Random(f"which interface {seed}").choice(TURNS)]
    rng = random.Random(f"interface {seed}")
    shape = ClusterShape(masters=rng.choice((1, 1, 1, 3)), agents=rng.choice((2, 3)), cpus=2, has_ports=True)
    length_us = interface.length_s * SECOND_US

    work = list(interface.draw_work(rng))
    work += [*_draw_descriptions(seed, work), *_draw_reruns(seed, work)]
    faults: list[AnyFault] = []
    for _ in range(rng.randint(0, 3)):
        fault = _draw_fault(rng, shape, interface)
        if isinstance(fault, workload.Step):
            work.append(fault)
        else:
            faults.append(fault)
    if rng.random() < 0.4:
        faults.append(RandomFaults(seed, AIMED_FAULTS, max_faults=3, at_us=3 * SECOND_US, lasts_us=length_us // 2))

    work.sort(key=lambda step: step.at_us)
    return Trial(seed=seed, shape=shape, bad_us=length_us, work=tuple(work), faults=tuple(faults))
