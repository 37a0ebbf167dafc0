"""Chooses the kind of random trial for a seed, and generates that trial."""

import random

from msgspec.structs import replace

from mesos_actor.simulation.drawing.days import draw_day
from mesos_actor.simulation.drawing.guests import draw_guest_run
from mesos_actor.simulation.drawing.interfaces import draw_interface_run
from mesos_actor.simulation.drawing.lasting_faults import draw_lasting_fault
from mesos_actor.simulation.drawing.pipelines import draw_pipeline_run
from mesos_actor.simulation.drawing.pulls import with_drawn_pulls
from mesos_actor.simulation.drawing.restores import draw_restore
from mesos_actor.simulation.drawing.scenes import draw_scene
from mesos_actor.simulation.drawing.stores import draw_store_run
from mesos_actor.simulation.drawing.storms import draw_storm
from mesos_actor.simulation.drawing.trainings import draw_training_run
from mesos_actor.simulation.runs.trial import Trial
from mesos_actor.simulation.world.plan import Plan

SEEDS_PER_INTERFACE_RUN = 6
"""The period of the seeds that give a run with Slurm's commands, a cron job, calls or Mesos' API."""
SEEDS_PER_SCENE = 3
"""The period of the seeds that give a scene."""
GUEST_SHARE = 0.12
"""The share of the busy days that give way to a run with other people's frameworks."""
STORE_SHARE = 0.15
"""The share of the remaining busy days that give way to a run with a replicated store."""
TRAINING_SHARE = 0.1
"""The share of the busy days after those that give way to a training with a checkpoint, or to a pipeline."""
RESTORE_SHARE = 0.07
"""The share of the seeds without a scene or an interface in which a backup is restored."""
LASTING_SHARE = 0.18
"""The share of the other seeds with a fault that lasts."""
STORM_SHARE = 0.3
"""The share of the remaining seeds that are storms. The rest are busy days."""
NARROW_SHARE = 0.12
"""The share of the storms and days that have narrow links."""
NARROW_BYTES_PER_S = (125_000, 375_000)
"""The choices for the rate of a narrow link: 1 or 3 Mbit/s."""


def draw_trial(seed: int) -> tuple[Trial, Plan]:
    """Return the trial of a seed, and the plan of its faults, some of which are drawn during the run.

    Example:
        trial, plan = draw_trial(seed=7)

    Args:
        seed: Determines every random choice.
    """
    if (seed + 1) % SEEDS_PER_INTERFACE_RUN == 0:
        trial = draw_interface_run(seed)
    elif random.Random(f"is restore {seed}").random() < RESTORE_SHARE and seed % SEEDS_PER_SCENE:
        trial = draw_restore(seed)
    elif seed % SEEDS_PER_SCENE == 0:
        trial = with_drawn_pulls(draw_scene(seed))
    elif random.Random(f"is lasting {seed}").random() < LASTING_SHARE:
        trial = draw_lasting_fault(seed)
    elif random.Random(f"kind {seed}").random() < STORM_SHARE:
        trial, plan = draw_storm(seed)
        return _with_drawn_rate(trial), plan
    elif random.Random(f"has guests {seed}").random() < GUEST_SHARE:
        trial = draw_guest_run(seed)
    elif random.Random(f"has a store {seed}").random() < STORE_SHARE:
        trial = draw_store_run(seed)
    elif random.Random(f"has a training {seed}").random() < TRAINING_SHARE:
        trial = random.Random(f"has steps {seed}").choice((draw_training_run, draw_pipeline_run))(seed)
    else:
        trial = _with_drawn_rate(draw_day(seed))
    return trial, Plan.of(trial.faults)


def _with_drawn_rate(trial: Trial) -> Trial:
    rng = random.Random(f"rate {trial.seed}")
    if rng.random() >= NARROW_SHARE:
        return trial
    return replace(trial, shape=replace(trial.shape, link_bytes_per_s=rng.choice(NARROW_BYTES_PER_S)))
