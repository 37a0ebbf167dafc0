"""Generates a random trial with training jobs that write checkpoints, every cause of a stop, and faults while the
checkpoints are being copied.
"""

import random
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster.workload import AnyStep, CrashTask, DrainAgent, OrderJob, RebootHost, RunJob
from mesos_actor.simulation.drawing.job_files import File, command, resources
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash, Isolate, Timed

HOSTS = 4
"""The number of hosts."""
ROUNDS_S = (30, 100, 170)
"""The approximate times at which the training jobs are stopped."""
COPY_S = 4
"""The time after a stop within which the next attempt's checkpoint is copied."""
LENGTH_S = 280
"""The length of the run."""


def draw_training_run(seed: int) -> Trial:
    """Return the run of a seed."""
    rng = random.Random(f"training {seed}")
    shape = ClusterShape(masters=1, agents=0, machines=draw_machines(seed))
    steps: list[AnyStep] = [RunJob(5 * SECOND_US, _draw_training(rng), "ann")]

    faults: list[Timed] = []
    for round_s in ROUNDS_S:
        steps += rng.sample(list(_draw_stops(rng, round_s)), k=rng.choice((1, 2)))
        faults += (draw_fault(rng, shape, round_s) for _ in range(rng.choice((0, 1, 1, 2))))

    work = tuple(sorted(steps, key=lambda step: step.at_us))
    return Trial(
        seed=seed, shape=shape, bad_us=LENGTH_S * SECOND_US, work=work, faults=tuple(faults), cancels_jobs=True
    )


def draw_machines(seed: int) -> tuple[Machine, ...]:
    """In half of the runs, some hosts refuse checkpoints for a while."""
    rng = random.Random(f"cramped {seed}")
    times_s = rng.choice(((0,), (0, 90, 160, LENGTH_S - 60)))
    return tuple(Machine(resources=resources(2), cramped_us=rng.choice(times_s) * SECOND_US) for _ in range(HOSTS))


def _draw_training(rng: random.Random) -> File:
    group: File = {"name": "t", "command": command(250), "mem": 32, "kill_grace": 2, "retries": 9}
    group |= {"cpus": rng.choice((1, 2, 2)), "instances": rng.choice((1, 2, 3)), "max_agent_losses": 0}
    group |= {"checkpoint": "out"} | rng.choice(({}, {}, {"checkpoint_wait": "1m"}))
    if group["instances"] > 1 and rng.random() < 0.6:
        group["gang"] = True
    if rng.random() < 0.3:
        group |= {"time_limit": 60, "requeues": 9}
    return {"name": "train", "role": "a", "preemptible": True, "task": [group]}


def _draw_stops(rng: random.Random, round_s: int) -> Iterator[AnyStep]:
    at_us = round_s * SECOND_US
    yield CrashTask(at_us, "train")
    yield OrderJob(at_us, "train", instructions.Requeue(()))
    yield RebootHost(at_us, rng.randrange(HOSTS), down_us=rng.choice((5, 40)) * SECOND_US)
    for number in rng.sample(range(HOSTS), k=3):
        yield DrainAgent(at_us, number, lasts_us=rng.choice((20, 60)) * SECOND_US)

    tasks = {"name": "t", "command": command(20), "instances": rng.choice((2, HOSTS)), "cpus": 2, "mem": 32}
    yield RunJob(at_us, {"name": f"urgent{round_s}", "role": "a", "priority": 1, "task": [tasks]}, "ann")


def draw_fault(rng: random.Random, shape: ClusterShape, round_s: int) -> Timed:
    master, *hosts = shape.hosts()
    at_us = round_s * SECOND_US + rng.randrange(COPY_S * SECOND_US)
    lasts_us = rng.choice((5, 40, 100)) * SECOND_US
    power_cut = Crash(rng.choice(hosts), at_us, lasts_us, machine=True)
    faults: list[Timed] = [
        power_cut,
        power_cut,
        Crash(rng.choice(hosts), at_us, SECOND_US),
        Isolate(rng.choice(hosts), at_us, lasts_us),
        Crash(master, at_us, SECOND_US),
    ]
    return rng.choice(faults)
