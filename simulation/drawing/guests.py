"""Generates a random trial in which third-party frameworks compete with a sweep that would fill the cluster, for long
enough to check their fair shares.
"""

import random

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster.workload import AnyStep, RunGuest, RunJob
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash

TASK_S = 20
"""The mean duration of a task of the sweep."""
LENGTH_S = 14 * TASK_S
"""The length of the run."""
HOST = "cpus:4;mem:1024;disk:1024;gpus:4"
"""The resources of each host."""
SIZES = ("cpus:1;mem:32", "cpus:2;mem:32", "cpus:3;mem:32", "cpus:4;mem:1024", "cpus:1;mem:600", "cpus:1;mem:32;gpus:2")
"""The choices for the resources of a third-party framework's task."""


def draw_guest_run(seed: int) -> Trial:
    """Return the run of a seed."""
    rng = random.Random(f"guests {seed}")
    shape = ClusterShape(masters=1, agents=0, machines=(Machine(resources=HOST),) * rng.choice((2, 3, 3)))
    master, *hosts = shape.hosts()

    tasks = {"name": "t", "command": ["sim-task", str(TASK_S), "0", "varies"], "instances": 1_000, "retries": 9}
    tasks |= {"cpus": 1, "mem": 250, "gpus": rng.choice((0, 1))}
    if rng.random() < 0.5:
        tasks["time_limit"] = "2m"
    steps: list[AnyStep] = [RunJob(SECOND_US, {"name": "sweep", "role": "b", "task": [tasks]}, "bo")]
    if rng.random() < 0.3:
        steps.append(RunJob(0, {"name": "web", "role": "c", "command": ["serve"], "cpus": 1, "mem": 32}, "cy"))
    if rng.random() < 0.3:
        steps.append(RunJob(5 * SECOND_US, {"name": "wide", "role": "d", "task": [tasks | {"cpus": 2}]}, "di"))
    steps += (_draw_guest(rng, f"user{number}", hosts) for number in range(rng.choice((1, 1, 2, 3))))

    crash = Crash(rng.choice((master, hosts[0])), rng.randrange(15, 40) * SECOND_US, restart_after_us=3 * SECOND_US)
    return Trial(
        seed=seed,
        shape=shape,
        bad_us=LENGTH_S * SECOND_US,
        work=tuple(sorted(steps, key=lambda step: step.at_us)),
        faults=(crash,) if rng.random() < 0.25 else (),
        cancels_jobs=True,
    )


def _draw_guest(rng: random.Random, user: str, hosts: list[str]) -> RunGuest:
    guest = RunGuest(
        at_us=rng.randrange(10 * SECOND_US),
        user=user,
        role=rng.choice((user, "b")),
        resources=rng.choice(SIZES),
        task_s=TASK_S * rng.choice((1, 2)),
        way=rng.choice(("commands", "commands", "executor", "executor", "mesos", "offer_filters", "REQUEST")),
        refuse_s=rng.choice((0, 5, 5, 5, 120)),
    )
    choosy = replace(guest, avoided_hosts=(rng.choice(hosts),))
    idle = replace(guest, idle_s=rng.choice((2 * TASK_S, LENGTH_S)), refuse_s=5)
    slow = replace(guest, way="commands", answer_s=2)
    return rng.choice((guest, guest, choosy, idle, slow))
