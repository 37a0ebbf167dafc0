"""Generates tiny random trials: one to four plain jobs, one feature, and one fault that is aimed at an event that
really happens.

The jobs are first played without faults. That ledger says when and where a task starts, is signalled or ends, and when
a host is rented. Each tiny run strikes that very host, or the master, at one such moment. Nothing else happens, because
the judge must excuse a delay after every further request or fault, and such an excuse hides the harm of a bug.
"""

import random
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.drawing import job_files
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, Dice, File, command
from mesos_actor.simulation.judge.record import Record
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial, TrialRun
from mesos_actor.simulation.world.faults import Crash, Isolate

RUNS_PER_SEED = 2
"""The number of tiny runs for each seed. They take about a fifth of the seed's CPU time."""
FEATURES = ("time limits", "priorities", "services", "gangs", "quotas", "pools", "plain")
"""The features of which each tiny run has one."""
FIRST_JOB_S = 12
"""The time at which the first job is submitted. The judge expects nothing of a host in the host's first ten seconds."""
BETWEEN_JOBS_S = 8
"""The interval between two submissions."""
AIMING_S = 75
"""The latest time of an event at which a fault is aimed."""
AFTERMATH_S = 100
"""For how long a run goes on after its fault has ended. A run with rented hosts gets twice as long."""
DELAYS_S = (0.0001, 0.5, 8)
"""The choices for the delay from an event until the fault that is aimed at it."""
OUTAGES_S = (1, 28, 60)
"""The choices for an outage's duration: unnoticed, just short of making a host unreachable, and well beyond that."""


class _Moment(NamedTuple):
    """An event of the run without faults, at which a fault can be aimed. A name is empty if there is no such host or
    job.
    """

    time_s: float
    host: str
    job: str


def draw_tiny_runs(seed: int) -> Iterator[Trial]:
    """Yield the tiny runs of a seed. To aim their faults, this plays the beginning of their jobs once."""
    rng = random.Random(f"tiny {seed}")
    calm = _draw_calm_trial(rng, seed)
    run = TrialRun(calm)
    run.play_until(calm.bad_us)
    if run.sim is None or run.error is not None:
        yield calm
        return

    record = run.sim.read_record()
    kinds = _moments_by_kind(record)
    if not kinds:
        yield calm
        return

    for _ in range(RUNS_PER_SEED):
        moment = rng.choice(rng.choice(kinds))  # so a rare kind of moment is struck as often as a common one
        yield _with_aimed_fault(rng, calm, moment, record)


def _draw_calm_trial(rng: random.Random, seed: int) -> Trial:
    feature = rng.choice(FEATURES)
    if feature == "priorities" and seed % 2:
        feature = "guarantees"  # the other reason to preempt
    sizes = () if feature == "pools" else rng.choice(((2,), (3,), (4,), (2, 2), (2, 2, 2)))
    machines = tuple(Machine(resources=job_files.resources(cpus)) for cpus in sizes)
    shape = ClusterShape(masters=1, agents=0, machines=machines, preemption_min_age_ms=5_000, boot_s=10)

    steps: list[AnyStep] = []
    if feature == "pools":
        steps.append(workload.ApplyPool(0, job_files.pool(Dice(rng), "cloud")))
        steps.append(workload.SetWeather(0, dead_share=rng.choice((0, 0, 0.5))))
    if feature == "quotas":
        for role in ("a", "a/x"):
            limits = {"limit_cpus": rng.choice((3, 6)), "each_user_cpus": rng.choice((0, 2))}
            steps.append(workload.SetQuota(SECOND_US, role, by_file=rng.random() < 0.5, **limits))
    if feature == "guarantees":  # after the first job has started, or the guarantee would stay idle
        steps.append(workload.SetQuota((FIRST_JOB_S + BETWEEN_JOBS_S // 2) * SECOND_US, "b", guarantee_cpus=2))

    for number in range(rng.choice((1, 2) if feature in ("pools", "plain") else (2, 3, 4))):
        at_us = (FIRST_JOB_S + BETWEEN_JOBS_S * number) * SECOND_US
        steps.append(workload.RunJob(at_us, _draw_job(rng, feature, number), "ann"))
    return Trial(seed=seed, shape=shape, bad_us=AIMING_S * SECOND_US, work=tuple(steps), cancels_jobs=True)


def _draw_job(rng: random.Random, feature: str, number: int) -> File:
    file: File = {"name": f"job{number}", "role": rng.choice(("a", "a/x")) if feature == "quotas" else "a"}
    task: File = {"cpus": rng.choice((1, 1, 2)), "mem": 32, "kill_grace": 5}
    if feature == "services" and (number == 0 or rng.random() < 0.3):
        task |= {"command": command(ENDLESS_S), "instances": rng.choice((1, 2))}
        return file | task | {"backoff": rng.choice(("1s", "8s"))}

    seconds = rng.choice((10, 10, 300) if feature == "pools" else (10, 300, 300))
    task |= {"name": "t", "instances": rng.choice((1, 1, 2, 3))}
    task["command"] = command(seconds, ignores_term=rng.random() < 0.3)
    if feature == "time limits" and rng.random() < 0.6:
        task["time_limit"] = rng.choice((20, 50))
    if feature == "gangs" and rng.random() < 0.6:
        task |= {"gang": True, "instances": 2}
    if feature == "priorities":
        file["priority"] = rng.choice((0, 0, 2))
    if feature == "guarantees" and number:
        file["role"] = rng.choice(("a", "b", "b"))
    return file | {"task": [task]}


def _moments_by_kind(record: Record) -> list[list[_Moment]]:
    """Return the rentals, starts, signals and ends, each in a list. A kind that has not occurred is left out."""
    names = {job_id: job.name for job in record.jobs for job_id in job.ids}
    moments = {"rental": [_Moment(rental.start_s, rental.host, "") for rental in record.rentals]}
    for process in record.processes:
        times_s = {"start": process.start_s, "signal": process.signalled_s, "end": process.end_s}
        for kind, time_s in times_s.items():
            if time_s < AIMING_S:
                moments.setdefault(kind, []).append(_Moment(time_s, process.host, names.get(process.job_id, "")))
    return [of_kind for of_kind in moments.values() if of_kind]


def _with_aimed_fault(rng: random.Random, calm: Trial, moment: _Moment, record: Record) -> Trial:
    at_us = round((moment.time_s + rng.choice(DELAYS_S)) * SECOND_US)
    outage_us = rng.choice(OUTAGES_S) * SECOND_US
    aftermath_us = AFTERMATH_S * SECOND_US * (2 if record.rentals else 1)
    trial = replace(calm, bad_us=at_us + outage_us + aftermath_us)

    choices = [replace(trial, faults=(Crash("master", at_us, SECOND_US),))]
    if moment.host:
        agent_restart = Crash(moment.host, at_us, SECOND_US)
        power_cut = Crash(moment.host, at_us, outage_us, machine=True)
        partition = Isolate(moment.host, at_us, outage_us)
        choices += [replace(trial, faults=(fault,)) for fault in (agent_restart, power_cut, partition)]
    if len(calm.shape.machines) > 2:
        switch_restart = (Isolate(host.name, at_us, max(OUTAGES_S) * SECOND_US) for host in rng.sample(record.hosts, 2))
        choices += [replace(trial, faults=tuple(switch_restart))] * 2
    if moment.job:
        work = sorted((*calm.work, workload.CrashTask(at_us, moment.job)), key=lambda step: step.at_us)
        choices.append(replace(trial, work=tuple(work)))
    return rng.choice(choices)
