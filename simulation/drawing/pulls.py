"""Generates slow and failing image pulls, as a sequel to a random trial of the kind *scene*. All that comes before the
sequel stays as it was drawn.
"""

import random
from collections.abc import Iterator

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, File, command
from mesos_actor.simulation.runs.trial import Trial
from mesos_actor.simulation.world.faults import Crash

PULL_SHARE = 0.15
"""The share of the scenes that get the sequel."""
LENGTH_S = 200
"""The length of the sequel, without the outage of the image registry."""
LONG_OUTAGE_S = 700
"""The longest outage of the image registry, which outlasts the ten minutes for which a pull is retried."""
DEADLINE = "30s"
"""The deadline of the sequel's gangs, updates and tasks. Every drawn pull takes longer."""


def with_drawn_pulls(trial: Trial) -> Trial:
    """Return the trial, for some seeds followed by jobs whose images come slowly, late or never."""
    rng = random.Random(f"pulls {trial.seed}")
    if rng.random() >= PULL_SHARE:
        return trial

    outage_s = rng.choice((20, 20, 60, 60, LONG_OUTAGE_S))
    work = (*trial.work, *_draw_jobs(rng, trial.bad_us, outage_s))
    faults = trial.faults
    if rng.random() < 0.3:
        faults += (Crash("master0", trial.bad_us + rng.randrange(25, 70) * SECOND_US, 2 * SECOND_US),)
    return replace(trial, work=work, faults=faults, bad_us=trial.bad_us + (LENGTH_S + outage_s) * SECOND_US)


def _draw_jobs(rng: random.Random, from_us: int, outage_s: int) -> Iterator[AnyStep]:
    def draw_image(*troubles: str) -> File:
        return File(image=f"sim-pull:{rng.randrange(50, 90)}{rng.choice(troubles)}")

    away = f"-away-{outage_s}"
    size = File(cpus=0.25, mem=32)
    service = size | File(name="pulled", role="a", command=command(ENDLESS_S))
    yield workload.RunJob(from_us, service, "ann")

    task = size | File(name="t", command=command(5), instances=2, time_limit=DEADLINE)
    sweep = task | File(container=draw_image(away, away, "-damaged"))
    gang = task | File(container=draw_image("", "", away), gang=True, start_timeout=DEADLINE)
    yield workload.RunJob(from_us + SECOND_US, File(name="pulled-sweep", role="a", task=[sweep]), "ann")
    yield workload.RunJob(from_us + 2 * SECOND_US, File(name="pulled-gang", role="a", task=[gang]), "ann")

    yield workload.LookAround(from_us + rng.randrange(30, 60 + outage_s) * SECOND_US)

    update = File(start_within=DEADLINE, order=rng.choice(("start-first", "stop-first")))
    changes = File(container=draw_image("", "", "-damaged"), update=update)
    yield workload.OrderJob(from_us + 20 * SECOND_US, "pulled", instructions.Apply(service | changes))
