"""Generates a random trial called a queue scene: a few jobs contend for one or two hosts, and nothing else happens.

Mistakes in who gets capacity need a rare order of ends, offers and preemptions, so it takes thousands of runs to meet
them. A queue scene leaves out all that has no bearing on that order, and costs a small part of another seed.
"""

import random
from collections.abc import Iterator
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep, RunJob
from mesos_actor.simulation.drawing import job_files
from mesos_actor.simulation.drawing.days import draw_time_us
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, OWNERS, Dice, File, command
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash, Pause, Timed

SUBMISSIONS_S = (1, 12)
"""The earliest and the latest time at which a job is submitted."""


class _Kind(NamedTuple):
    """The parameters of one kind of queue scene. Each share is of the scenes of that kind."""

    length_s: int
    feature_shares: dict[str, float]
    one_user_share: float
    leader_fault_share: float
    has_frameworks: bool = False


_USUAL = {"priorities": 0.6, "gangs": 0.5, "preemptible": 0.4, "services": 0.3, "time limits": 0.3}
_USUAL |= dict.fromkeys(("scaling", "ports", "relations", "exclusive", "orders"), 0.1)
TURNS = _Kind(26, _USUAL, one_user_share=0.9, leader_fault_share=0)
"""The short scenes about the order of starts. A wrong turn or a needless kill shows at once. The promises say most
about the order of one user's jobs.
"""
_CONTESTED = _USUAL | {"quotas": 0.6, "services": 0.7, "preemptible": 0.7, "scaling": 0.25}
WAITS = _Kind(70, _CONTESTED, one_user_share=0.2, leader_fault_share=0.05)
"""The long scenes about starvation. A start that never comes shows only after 45 s."""
OFFERS = _Kind(30, _USUAL, one_user_share=0.5, leader_fault_share=0.4, has_frameworks=True)
"""The scenes with frameworks that declare no demand."""


def draw_queue_scene(seed: int) -> Trial:
    """Return the queue scene of a seed."""
    rng = random.Random(f"queue {seed}")
    (kind,) = rng.choices((TURNS, WAITS, OFFERS), weights=(66, 18, 16))
    dice = Dice(rng)
    dice.theme = job_files.NO_THEME
    dice.features = {name for name, share in kind.feature_shares.items() if rng.random() < share}
    dice.owners = OWNERS[:1] if rng.random() < kind.one_user_share else OWNERS

    sizes = dice.one_of((4,), (2, 2), (2, 4), (3, 3), (4, 4))
    machines = tuple(Machine(resources=job_files.resources(cpus)) for cpus in sizes)
    shape = ClusterShape(masters=1, agents=0, machines=machines, offer_timeout_ms=30_000, preemption_min_age_ms=5_000)

    jobs = list(_draw_jobs(dice))
    frameworks = list(_draw_frameworks(dice)) if kind.has_frameworks else []
    steps = [*jobs, *frameworks, *_draw_requests(dice, jobs)]
    has_fault = rng.random() < kind.leader_fault_share
    return Trial(
        seed=seed,
        shape=shape,
        bad_us=kind.length_s * SECOND_US,
        work=tuple(sorted(steps, key=lambda step: step.at_us)),
        faults=(_draw_leader_fault(dice),) if has_fault else (),
        cancels_jobs=True,
    )


def _draw_jobs(dice: Dice) -> Iterator[RunJob]:
    files = [_draw_batch(dice, f"batch{number}") for number in range(dice.one_of(3, 3, 4, 5))]
    if dice.has("services"):
        files.append(_draw_needs(dice, "service", ENDLESS_S) | {"instances": dice.one_of(1, 2, 3)})
    if dice.has("scaling"):
        scale = {"min": 1, "max": 4, "http": "/", "combine": "max"}
        files.append(_draw_needs(dice, "elastic", ENDLESS_S) | {"cpus": 1, "ports": 1, "scale": scale})

    for file in files:
        user, role = dice.one_of(*dice.owners)
        file |= {"role": role} | dice.some("priorities", 0.5, priority=[-1, 1, 2])
        yield RunJob(draw_time_us(dice, *SUBMISSIONS_S), file, user)


def _draw_needs(dice: Dice, name: str, seconds: float) -> File:
    """The keys that batches and services share."""
    needs: File = {"name": name, "command": command(seconds, ignores_term=dice.rng.random() < 0.3)}
    needs |= {"cpus": dice.one_of(1, 1, 2), "mem": 32, "kill_grace": dice.one_of(2, 5)}
    needs |= dice.some("ports", 0.4, ports=[{"http": job_files.FIXED_PORT}])
    return needs | dice.some("relations", 0.4, constraints=[["hostname:UNIQUE"]])


def _draw_batch(dice: Dice, name: str) -> File:
    seconds = dice.one_of(5, 10, 10, 15, 15, 150, 150)
    group = _draw_needs(dice, "t", seconds) | {"instances": dice.one_of(1, 1, 2, 4)}
    if dice.has("gangs", 0.4):
        group |= {"gang": True, "instances": dice.one_of(2, 3)}
    elif dice.rng.random() < 0.2:
        group["cpus"] = dice.one_of(2, 3, 4)

    group |= dice.some("time limits", 0.7, time_limit=[seconds + 2, 3 * seconds])
    group |= dice.some("exclusive", 0.3, exclusive=[True])
    return {"name": name, "task": [group]} | dice.some("preemptible", 0.5, preemptible=[True])


def _draw_requests(dice: Dice, jobs: list[RunJob]) -> Iterator[AnyStep]:
    if dice.has("scaling"):
        yield workload.SetLoad(0, 4)
    for role in ("a", "b"):
        if dice.has("quotas", 0.7):
            yield workload.SetQuota(dice.one_of(0, 10) * SECOND_US, role, dice.one_of(0, 1, 3), dice.one_of(0, 3, 4))

    for job in jobs:
        name = job.file["name"]
        at_us = job.at_us + draw_time_us(dice, 3, 12)
        if job.kind == "service" and dice.rng.random() < 0.3:
            yield workload.CrashTask(at_us, name)
        elif dice.has("orders", 0.2):
            yield workload.CancelJob(at_us, name)
        elif dice.has("orders", 0.3):
            request = instructions.Update(priority=2) if job.kind == "batch" else instructions.Restart()
            yield workload.OrderJob(at_us, name, request)


def _draw_frameworks(dice: Dice) -> Iterator[AnyStep]:
    """Draw frameworks that declare no demand: one that runs tasks, some that only hold offers, or both."""
    holders = dice.one_of(0, 1, 1, 2)
    if not holders or dice.rng.random() < 0.5:
        user, role = dice.one_of(*OWNERS)
        at_us = draw_time_us(dice, *SUBMISSIONS_S)
        yield workload.RunGuest(at_us, user, role, task_s=5, answer_s=dice.one_of(0, 0, 2))

    for _ in range(holders):
        yield workload.HoldOffers(
            draw_time_us(dice, *SUBMISSIONS_S),
            answer_after_s=dice.one_of(0.6, 3, 7, 60),
            prompt_answers=dice.one_of(0, 1, 3),
            user=dice.one_of("ann", "cy"),
        )


def _draw_leader_fault(dice: Dice) -> Timed:
    kind = Crash if dice.one_of("crash", "pause") == "crash" else Pause
    return kind("master", draw_time_us(dice, 3, 20), draw_time_us(dice, 0.5, 4))
