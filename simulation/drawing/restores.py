"""Generates a random trial with a restore from a backup: work waits, runs and ends around the backup, all masters are
lost, and an operator releases the restored jobs.

Nobody sends a request between the backup and the loss, since the judge would take that request to be still in force.
"""

import random
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.drawing.interfaces import draw_us
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, File, command, resources
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash, Isolate, Timed

AFTER_RELEASE_US = 200 * SECOND_US
"""The time for which the run continues after `release --restored`."""


def _draw_groups(rng: random.Random) -> list[File]:
    first = File(name="t", command=command(rng.choice((3, 10, 25, 90))), mem=32, instances=rng.choice((1, 2, 6)))
    match rng.choice(("plain", "short", "staged", "gang", "failing")):
        case "short":
            return [first | File(command=command(0.2), instances=100, max_running=1)]
        case "staged":
            return [first, first | File(name="then", after=[rng.choice(("t", "t:same-index"))])]
        case "gang":
            return [first | File(gang=True, instances=2)]
        case "failing":
            return [first, File(name="bad", command=["exit", "3"], mem=32, after=["t"], retries=rng.choice((0, 2)))]
        case _:
            return [first]


def _draw_jobs(rng: random.Random) -> Iterator[AnyStep]:
    if rng.random() < 0.5:
        yield workload.RunJob(SECOND_US, File(name="web", command=command(ENDLESS_S), cpus=0.5, mem=32), "bo")
    if rng.random() < 0.6:
        task = File(name="t", command=command(rng.choice((2, 20))), cpus=0.5, mem=32)
        yield workload.RunJob(SECOND_US, File(name="minutely", schedule="* * * * *", task=[task]), "bo")

    for number in range(rng.randrange(3, 7)):
        file = File(name=f"batch{number}", task=_draw_groups(rng), hold=rng.random() < 0.1)
        if number and rng.random() < 0.3:
            file["after"] = [f"batch{rng.randrange(number)}"]
        yield workload.RunJob((3 + number) * SECOND_US, file, rng.choice(("ann", "al")))


def _draw_faults(rng: random.Random, shape: ClusterShape, lost_us: int, back_us: int) -> Iterator[Timed]:
    """A host returns late, restarts or never returns. Masters restart around the release."""
    match rng.choice(("none", "late", "restarted", "dead")):
        case "late":
            yield Isolate("agent0", lost_us, draw_us(rng, 20, 150))
        case "restarted":
            yield Crash("agent0", lost_us, draw_us(rng, 1, 40), machine=rng.random() < 0.5)
        case "dead":
            yield Crash("agent0", lost_us, None, machine=True)

    for number in range(shape.masters):
        if rng.random() < 0.4:
            yield Crash(f"master{number}", back_us + draw_us(rng, 3, 60), draw_us(rng, 1, 5))


def draw_restore(seed: int) -> Trial:
    """Return the trial of a seed that has a restore."""
    rng = random.Random(f"restore {seed}")
    machine = Machine(resources=resources(rng.choice((2, 3, 4))), invited=rng.random() < 0.5)
    shape = ClusterShape(masters=rng.choice((1, 1, 3)), agents=0, machines=(machine,) * rng.choice((2, 3)))

    restore = workload.RestoreBackup(draw_us(rng, 12, 35), draw_us(rng, 5, 90), draw_us(rng, 2, 25))
    lost_us = restore.at_us + restore.after_us
    back_us = lost_us + restore.down_us
    release = workload.ReleaseRestored(back_us + draw_us(rng, 0, rng.choice((3, 120, 120))))

    faults = sorted(_draw_faults(rng, shape, lost_us, back_us), key=lambda fault: fault.at_us)
    return Trial(
        seed=seed,
        shape=shape,
        bad_us=release.at_us + AFTER_RELEASE_US,
        work=(*_draw_jobs(rng), restore, workload.LookAround(rng.randint(back_us, release.at_us)), release),
        faults=tuple(faults),
        cancels_jobs=True,
    )
