"""Generates a random trial with batches whose steps hand files on, while hosts are drained, fail and go."""

import random
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster.workload import AnyStep, CrashTask, DrainAgent, MarkGone, RebootHost, RunJob
from mesos_actor.simulation.drawing.job_files import File, command
from mesos_actor.simulation.drawing.trainings import HOSTS, draw_fault, draw_machines
from mesos_actor.simulation.runs.trial import ClusterShape, Trial

STEP_S = 20
"""How long each task runs. The troubles come when a step ends, which is when files are copied."""
STEPS = 4
"""The number of groups in a batch."""
LENGTH_S = 200
"""The length of the run."""


def draw_pipeline_run(seed: int) -> Trial:
    """Return the run of a seed."""
    rng = random.Random(f"pipeline {seed}")
    shape = ClusterShape(masters=1, agents=0, machines=draw_machines(seed))
    steps: list[AnyStep] = [RunJob(5 * SECOND_US, _draw_pipeline(rng), "ann")]

    ends_s = [5 + STEP_S * number for number in range(1, STEPS + 1)]
    for end_s in rng.sample(ends_s, k=2):
        steps.append(rng.choice(list(_draw_troubles(rng, end_s))))
    faults = tuple(draw_fault(rng, shape, end_s) for end_s in rng.sample(ends_s, k=rng.choice((0, 1, 2))))

    work = tuple(sorted(steps, key=lambda step: step.at_us))
    return Trial(seed=seed, shape=shape, bad_us=LENGTH_S * SECOND_US, work=work, faults=faults)


def _draw_pipeline(rng: random.Random) -> File:
    groups: list[File] = []
    for number in range(STEPS):
        group: File = {"name": f"s{number}", "command": command(STEP_S), "cpus": 1, "mem": 32, "hand_on": "out"}
        group |= {"instances": rng.choice((1, 4, 4)), "retries": rng.choice((0, 9, 9)), "max_agent_losses": 0}
        group |= {"kill_grace": 2} | rng.choice(
            ({}, {}, {"placement": "spread"}, {"checkpoint": "out"}, {"gang": True})
        )
        makers = groups[-1:] + rng.sample(groups[:-1], k=min(len(groups[:-1]), rng.randrange(2)))
        group["after"] = [maker["name"] + _draw_condition(rng, maker, group) for maker in makers]
        group["files_from"] = [maker["name"] for maker in makers]
        groups.append(group)
    return {"name": "pipeline", "role": "a", "task": groups}


def _draw_condition(rng: random.Random, maker: File, group: File) -> str:
    if maker["instances"] == group["instances"] and "gang" not in group and rng.random() < 0.6:
        return ":same-index"
    return rng.choice(("", "", "", ":ended"))


def _draw_troubles(rng: random.Random, end_s: int) -> Iterator[AnyStep]:
    at_us = (end_s + rng.choice((-2, 1, 3, 10))) * SECOND_US
    yield CrashTask(at_us, "pipeline")
    yield RebootHost(at_us, rng.randrange(HOSTS), down_us=rng.choice((5, 40)) * SECOND_US)
    yield DrainAgent(at_us, rng.randrange(HOSTS), lasts_us=rng.choice((20, 60)) * SECOND_US)
    yield from (MarkGone(at_us, number) for number in rng.sample(range(HOSTS), k=2))
