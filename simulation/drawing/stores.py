"""Generates a random trial with a replicated store on a busy cluster, and with everyday operations that overlap.

A member is ready only while a majority of the members runs, so one stop too many takes the whole store down.
"""

import random
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster.workload import (
    AnyStep,
    CancelJob,
    CrashTask,
    DrainAgent,
    MarkGone,
    MoveVolume,
    OrderJob,
    RunJob,
)
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, File, command, resources
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash, Isolate, Timed

HOSTS = 4
"""The number of hosts."""
ROUNDS_S = (40, 130)
"""The times around which several operations happen within seconds."""
LENGTH_S = 260
"""The length of the run."""


def draw_store_run(seed: int) -> Trial:
    """Return the run of a seed."""
    rng = random.Random(f"store {seed}")
    shape = ClusterShape(masters=1, agents=0, machines=(Machine(resources=resources(2)),) * HOSTS)
    store = _draw_store(rng)

    # The first job has the lowest ports until the store has its own. The sweep then takes any port that comes free.
    first = _service("first") | {"instances": HOSTS, "cpus": 0.1, "ports": 1}
    client = _service("app") | {"cpus": 0.1, "env": {"DB": "{{ service.db.address }}"}}
    tasks = {"name": "t", "command": command(30), "instances": 100, "cpus": 0.5, "mem": 32, "ports": 1, "retries": 9}
    steps: list[AnyStep] = [
        RunJob(SECOND_US, first, "ann"),
        RunJob(5 * SECOND_US, store, "ann"),
        RunJob(15 * SECOND_US, client, "ann"),
        CancelJob(18 * SECOND_US, "first"),
    ]
    if rng.random() < 0.5:
        steps.append(RunJob(25 * SECOND_US, {"name": "sweep", "role": "a", "task": [tasks]}, "ann"))

    faults: list[Timed] = []
    for round_s in ROUNDS_S:
        steps += rng.sample(list(_draw_actions(rng, store, round_s)), k=3)
        if rng.random() < 0.6:
            faults.append(_draw_fault(rng, shape, round_s))

    if rng.random() < 0.3:
        steps += _draw_router(rng)
    if rng.random() < 0.3:
        steps += _draw_loss(rng)

    work = tuple(sorted(steps, key=lambda step: step.at_us))
    return Trial(
        seed=seed, shape=shape, bad_us=LENGTH_S * SECOND_US, work=work, faults=tuple(faults), cancels_jobs=True
    )


def _service(name: str) -> File:
    return {"name": name, "role": "a", "command": command(ENDLESS_S), "mem": 32, "kill_grace": 2}


def _draw_router(rng: random.Random) -> Iterator[AnyStep]:
    """Draw a service whose template is edited while the faults strike, and at times edited back at once."""

    def router(text: str) -> File:
        template = {"path": "routes", "text": text, "on_change": "nothing"}
        return _service("router") | {"instances": 2, "cpus": 0.1, "template": [template]}

    yield RunJob(16 * SECOND_US, router("none"), "ann")
    for round_s in ROUNDS_S:
        at_us = round_s * SECOND_US + rng.randrange(4 * SECOND_US)
        yield OrderJob(at_us, "router", instructions.Apply(router(f"{round_s} {{{{ service.db | length }}}}")))
        if rng.random() < 0.5:
            yield OrderJob(at_us + rng.randrange(SECOND_US // 2), "router", instructions.Apply(router("none")))


def _draw_loss(rng: random.Random) -> Iterator[AnyStep]:
    """Draw the loss of a host with its volumes, and the owner's answer, which may not accept empty ones."""
    lost_s = rng.randrange(ROUNDS_S[0], ROUNDS_S[-1] + 30)
    yield MarkGone(lost_s * SECOND_US, rng.randrange(HOSTS))
    retry_s = lost_s + rng.choice((1, 20, 40))
    yield OrderJob(retry_s * SECOND_US, "db", instructions.Retry(empty=rng.random() < 0.5))


def _draw_store(rng: random.Random) -> File:
    members = rng.choice((3, 3, 5))
    majority = members // 2 + 1
    store = _service("db") | {"instances": members, "cpus": 0.5, "ports": ["client", "peer"]}
    store["volume"] = {"name": "data", "size": 64}
    store["env"] = {"SEED": "{{ service.0.db.address }}"}
    store["readiness_check"] = {"http": f"/quorum/{majority}", "interval": "2s"}
    store["update"] = {"start_within": "80s"}
    if rng.random() < 0.5:
        store["min_instances"] = majority
        store["update"] = {"start_within": "80s", "parallel": rng.choice((1, 3))}
    return store


def _draw_actions(rng: random.Random, store: File, round_s: int) -> Iterator[AnyStep]:
    def soon_us() -> int:
        return round_s * SECOND_US + rng.randrange(rng.choice((1, 8)) * SECOND_US)

    is_partial = random.Random(f"{store} {round_s}").random() < 0.3  # as `apply` restarts what has an old secret
    changed = store | {"command": command(ENDLESS_S + round_s), "cpus": rng.choice((0.5, 1, 3))}
    yield OrderJob(soon_us(), "db", instructions.Apply(changed))
    yield OrderJob(soon_us(), "db", instructions.Restart(("",) if is_partial else ()))
    yield CrashTask(soon_us(), "db")
    for number in rng.sample(range(3), k=2):
        yield DrainAgent(soon_us(), number, lasts_us=rng.choice((20, 60)) * SECOND_US)
        yield MoveVolume(soon_us(), f"db.data.{number}", hops=rng.randrange(1, HOSTS))

    tasks = {"name": "t", "command": command(20), "instances": HOSTS, "cpus": rng.choice((1, 2)), "mem": 32}
    yield RunJob(soon_us(), {"name": f"urgent{round_s}", "role": "a", "priority": 1, "task": [tasks]}, "ann")


def _draw_fault(rng: random.Random, shape: ClusterShape, round_s: int) -> Timed:
    master, *hosts = shape.hosts()
    at_us = round_s * SECOND_US + rng.randrange(-8 * SECOND_US, 8 * SECOND_US)
    lasts_us = rng.choice((10, 40)) * SECOND_US
    power_cut = Crash(rng.choice(hosts), at_us, lasts_us, machine=True)
    faults: list[Timed] = [
        power_cut,
        power_cut,
        Isolate(rng.choice(hosts), at_us, lasts_us),
        Crash(master, at_us, SECOND_US),
    ]
    return rng.choice(faults)
