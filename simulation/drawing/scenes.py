"""Generates a random trial called a scene: a few jobs on two hosts, with a random half of all features, and always
several faults.

A day has much work and few faults, so most of its time goes into what works anyway. A scene uses the same drawers,
costs a fraction of a day, and is aimed at no particular bug. Meanwhile people look at the cluster and at their jobs.
"""

import random
from collections.abc import Iterator
from typing import Literal

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep, RunJob
from mesos_actor.simulation.drawing import days, file_details, job_files
from mesos_actor.simulation.drawing.days import FAULTS_S, draw_time_us
from mesos_actor.simulation.drawing.job_files import Dice, Theme
from mesos_actor.simulation.drawing.marathon_apps import draw_imported_service
from mesos_actor.simulation.runs.trial import ClusterShape, Trial
from mesos_actor.simulation.world.faults import FullDisk, Launch, Stuck, Timed

LENGTH_S = 280
"""The length of a scene."""
SUBMISSIONS_S = 25
"""The time within which a scene's jobs are submitted."""
THEME = Theme(set(), lasting_hosts=(2,), cpus=(2, 4, 4), batches=(1, 2, 3), services=(1,), fault_counts=(2, 2, 3))
"""The profile of every scene's cluster and workload."""
RARER_FEATURES = {"backlog": 0.05, "short tasks": 0.1, "pools": 0.12, "ephemeral hosts": 0.12}
"""The features that fewer than half of the scenes have, each with its share."""
RARER_FEATURES |= {"scaling": 0.15, "workers": 0.2, "cron": 0.2, "every host": 0.2, "gpus": 0.2}
"""The share of the scenes with each feature that would make a scene large, or leave its jobs without a host."""
TEAMS = {"a": ("ann", "al"), "b": ("bo",)}
"""The role of each team -> its members."""
TEAM_SHARE = 0.3
"""The share of the scenes that have teams."""
TEAM_DISK_MIB = 100_000
"""The disk of each host in a scene with teams, where each task holds some disk."""
SET_UP_US = 2 * SECOND_US
"""The time for setting up teams and secrets before the first job."""


def draw_scene(seed: int) -> Trial:
    """Return the scene of a seed."""
    rng = random.Random(f"scene {seed}")
    dice = Dice(rng)
    dice.theme = THEME
    dice.features = {name for name in job_files.FEATURES if rng.random() < RARER_FEATURES.get(name, 0.5)}
    dice.features.add("services")
    shape = replace(days.draw_shape(dice), masters=1, reads_gpus=True, history=rng.random() < 0.4)
    shape = replace(days.draw_retention(rng, shape), event_write_delay_ms=rng.choice((0, 1_000)))

    jobs = _draw_jobs(dice)
    steps: list[AnyStep] = [*jobs, *days.draw_requests(dice, jobs, 0), *_draw_moves(dice, jobs)]
    steps += [*days.draw_settings(dice, shape), *days.draw_operations(dice, shape), *days.draw_clients(rng, jobs)]
    reboots, faults = days.draw_reboots(dice, shape)
    faults += [*days.draw_faults(dice, shape, steps), *_draw_hampered_host(dice, shape)]
    shape, sicknesses = days.draw_sickness(rng, shape)
    steps += [*reboots, *sicknesses[:1]]
    steps += _draw_visits(dice, jobs, [event.at_us for event in (*steps, *faults)])

    if dice.has("time limits", 0.2):
        steps.append(workload.SetTimeLimit(SECOND_US, "b", default_ms=100_000, max_ms=dice.one_of(0, 200_000)))
    if rng.random() < TEAM_SHARE:
        shape = _with_large_disks(shape)
        rights = {"b": ("metadata",)}
        steps += (workload.FormTeam(0, role, members, rights.get(role, ())) for role, members in TEAMS.items())
    steps += (workload.SetSecret(0, role, file_details.SECRET) for role in TEAMS)
    steps.append(workload.AskStatus((LENGTH_S - 5) * SECOND_US))
    faults.sort(key=lambda fault: fault.at_us)
    return Trial(
        seed=seed,
        shape=shape,
        bad_us=LENGTH_S * SECOND_US,
        work=tuple(sorted(steps, key=lambda step: step.at_us)),
        faults=(*faults, *_draw_spoilt_launches(dice, shape)),
        cancels_jobs=True,
    )


def _with_large_disks(shape: ClusterShape) -> ClusterShape:
    machines = (
        replace(machine, resources=machine.resources.replace("disk:1024", f"disk:{TEAM_DISK_MIB}"))
        for machine in shape.machines
    )
    return replace(shape, machines=tuple(machines))


def _draw_jobs(dice: Dice) -> list[RunJob]:
    jobs = [*days.draw_endless_jobs(dice, SUBMISSIONS_S), *days.draw_batches(dice, SUBMISSIONS_S)]
    for job in jobs:
        file_details.add_details(dice.rng, job.file)
    if dice.rng.random() < 0.15:
        jobs.append(RunJob(0, draw_imported_service(dice.rng, "imported", "a"), "ann"))
    return [replace(job, at_us=job.at_us + SET_UP_US) for job in jobs]


def _draw_moves(dice: Dice, jobs: list[RunJob]) -> Iterator[AnyStep]:
    for job in jobs:
        if "volume" in job.file and dice.rng.random() < 0.5:
            yield workload.MoveVolume(draw_time_us(dice, *FAULTS_S), f"{job.file['name']}.data.0")


def _draw_hampered_host(dice: Dice, shape: ClusterShape) -> Iterator[Timed]:
    """Sometimes draw a host that still answers, but whose disk is full or whose launcher is stalled."""
    if dice.rng.random() < 0.25:
        kind = FullDisk if dice.one_of("disk", "launcher") == "disk" else Stuck
        host = dice.one_of(*shape.hosts()[shape.masters :])
        yield kind(host, draw_time_us(dice, 3, 60), dice.one_of(10, 45, 90) * SECOND_US)


def _draw_spoilt_launches(dice: Dice, shape: ClusterShape) -> Iterator[Launch]:
    """Sometimes draw several failing launches in a row on one host, while the other host works."""
    if dice.rng.random() < 0.12:
        host = dice.one_of(*shape.hosts()[shape.masters :])
        fate: Literal["fail", "oom"] = dice.one_of("fail", "fail", "oom")
        yield from (Launch(host, nth, fate) for nth in range(dice.one_of(2, 12)))


def _draw_visits(dice: Dice, jobs: list[RunJob], events_us: list[int]) -> Iterator[AnyStep]:
    """People come soon after something has happened, since the cluster then has most to explain."""
    rng = dice.rng

    def after_an_event_us() -> int:
        at_us = rng.choice(events_us) + draw_time_us(dice, 0.5, rng.choice((3, 60)))
        return min(at_us, (LENGTH_S - 20) * SECOND_US)

    for user in ("", "ann", rng.choice(("", "al", "bo"))):
        yield workload.LookAround(after_an_event_us(), user)
    if dice.aside.random() < 0.2:
        yield workload.RotateSecret(dice.aside.choice(events_us), "a")
    if rng.random() < 0.3:
        yield workload.InviteGuest(after_an_event_us(), valid_ms=rng.choice((0, 60_000)))

    for job in jobs:
        name = job.file["name"]
        yield workload.TryFile(job.at_us, file_details.draw_draft(rng, job.file), job.user)
        yield workload.ShowJob(after_an_event_us(), name)
        yield workload.ShowJob(draw_time_us(dice, FAULTS_S[1], LENGTH_S - 20), name)
        if rng.random() < 0.4:
            at_us = job.at_us + draw_time_us(dice, 2, 30)
            yield workload.EnterTask(at_us, name, rng.choice(("exec", "attach", "forward")), rng.random() < 0.5)
