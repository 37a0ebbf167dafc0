"""Plays drawn trainings or pipelines, in a process that may have a planted bug."""

from collections.abc import Iterable

from mesos_actor.simulation.drawing.pipelines import draw_pipeline_run
from mesos_actor.simulation.drawing.trainings import draw_training_run
from mesos_actor.simulation.runs.trial import play
from mesos_actor.simulation.world.plan import Plan


def broken_promises(seeds: Iterable[int], *, of_pipelines: bool = False) -> str:
    """Return the error of the first run that fails; empty if none does."""
    for seed in seeds:
        trial = draw_pipeline_run(seed) if of_pipelines else draw_training_run(seed)
        error = play(trial, Plan.of(trial.faults)).error
        if error is not None:
            return f"seed {seed}: {error}"
    return ""
